"""Containers, run by crun as an engine would: process 1 of its own namespaces, without capabilities, on a read-only root."""

import dataclasses
import itertools
import json
import pathlib
import signal
import subprocess

from suite.waiting import wait_for

from .image import Image
from .network import GATEWAY, Host
from .tools import run, scratch

CRUN = ["crun", "--root", "/run/crun", "--cgroup-manager=disabled"]
CONTAINER_NUMBERS = itertools.count()
START_TIMEOUT_S = 60


@dataclasses.dataclass(frozen=True)
class Mount:
    """A file or directory of the test's, at a path in the container."""

    source: pathlib.Path
    target: str
    read_only: bool = False


def new_volume(image: Image, target: str) -> Mount:
    """A volume as Docker creates it: a copy of the image's directory, with its owner."""
    source = scratch("volume") / "data"
    run("cp", "--archive", image.root / target.lstrip("/"), source)
    return Mount(source, target)


class Container:
    """A running container. `args` is the whole command line; `user` is `UID:GID`, and defaults to the image's."""

    def __init__(self, image: Image, host: Host, args: list[str], *, hostname: str = "container", environment: dict[str, str] | None = None,
                 mounts: list[Mount] | None = None, user: str | None = None, groups: list[int] | None = None,
                 resolver_options: str = "") -> None:
        self.host = host
        self.id = f"container{next(CONTAINER_NUMBERS)}"
        bundle = scratch(hostname)
        self.log = bundle / "output.log"
        (bundle / "hosts").write_text(f"127.0.0.1 localhost\n{host.address} {hostname}\n")
        (bundle / "resolv.conf").write_text(f"nameserver {GATEWAY}\n{resolver_options}\n")
        binds = [*(Mount(bundle / name, f"/etc/{name}", read_only=True) for name in ("hosts", "resolv.conf")), *(mounts or [])]
        uid, gid = (user or image.user).split(":")
        # Unlike an engine, crun would default to root.
        self.exec_prefix = [*CRUN, "exec", f"--user={uid}:{gid}", self.id]
        variables = {**image.environment, "HOSTNAME": hostname, **(environment or {})}
        (bundle / "config.json").write_text(json.dumps({
            "ociVersion": "1.0.2",
            "hostname": hostname,
            "root": {"path": str(image.root), "readonly": True},
            "process": {
                "args": args,
                "cwd": image.working_dir,
                "env": [f"{name}={value}" for name, value in variables.items()],
                "user": {"uid": int(uid), "gid": int(gid), "additionalGids": groups or []},
                "capabilities": {},
                "noNewPrivileges": True,
            },
            "mounts": [
                {"destination": "/proc", "type": "proc", "source": "proc"},
                {"destination": "/dev", "type": "tmpfs", "source": "tmpfs", "options": ["nosuid", "mode=755"]},
                *({"destination": bind.target, "type": "bind", "source": str(bind.source),
                   "options": ["rbind", "ro" if bind.read_only else "rw"]} for bind in binds),
            ],
            "linux": {"namespaces": [*({"type": kind} for kind in ("pid", "ipc", "uts", "mount")),
                                     {"type": "network", "path": str(host.namespace)}]},
        }))
        pid_file = bundle / "pid"
        with self.log.open("wb") as log:
            self.process = subprocess.Popen([*CRUN, "run", "--no-new-keyring", "--bundle", bundle, "--pid-file", pid_file, self.id],
                                            stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        wait_for(f"{hostname} to start", lambda: pid_file.exists() or not self.is_running(), START_TIMEOUT_S)

    def is_running(self) -> bool:
        """Whether process 1 is alive."""
        return self.process.poll() is None

    def signal(self, number: signal.Signals) -> None:
        """Sends a signal to process 1, unless it has exited."""
        subprocess.run([*CRUN, "kill", self.id, str(number.value)], capture_output=True, timeout=START_TIMEOUT_S, check=False)

    def wait(self, timeout_s: float) -> int:
        """Waits for the exit status, which is 128 + N after signal N; raises subprocess.TimeoutExpired."""
        return self.process.wait(timeout_s)

    def kill(self) -> None:
        """Like `docker kill`."""
        self.signal(signal.SIGKILL)
        self.wait(START_TIMEOUT_S)

    def stop(self, grace_s: float) -> int:
        """Like `docker stop`: SIGTERM, and SIGKILL after the grace period. Returns the exit status."""
        self.signal(signal.SIGTERM)
        try:
            return self.wait(grace_s)
        except subprocess.TimeoutExpired:
            self.kill()
            return self.process.returncode

    def exec(self, *args: str, timeout_s: float = 150) -> subprocess.CompletedProcess[str]:
        """Like `docker exec`."""
        return subprocess.run([*self.exec_prefix, *args], input="", capture_output=True, text=True, timeout=timeout_s, check=False)

    def output_of(self, *args: str) -> str:
        """Like `exec`, but returns the standard output, and raises RuntimeError if the command fails."""
        return run(*self.exec_prefix, *args)

    def logs(self) -> str:
        """Like `docker logs`."""
        return self.log.read_text(errors="replace")
