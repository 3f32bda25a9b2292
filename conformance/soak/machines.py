"""Machines for the nodes: a network namespace and a small disk each, on a bridge that has no route to the outside."""

import contextlib
import ctypes
import errno
import pathlib
import re
import shutil
import subprocess
from collections.abc import Iterator, Sequence

from servers.process import TIMEOUT_S

CLONE_NEWNS, CLONE_NEWNET = 0x20000, 0x40000000
SUBNET = "10.77.0"
# The address of everything but the nodes.
HUB = f"{SUBNET}.1"
DISK_BYTES = 96 << 20


def run(*command: object, stdin: str = "") -> str:
    """Returns the output of a command that must succeed."""
    return subprocess.check_output(list(map(str, command)), input=stdin, text=True, timeout=TIMEOUT_S)


def isolate() -> None:
    """Gives this thread and its future children their own network and mounts, which the kernel removes however the run ends."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS | CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "failed to create namespaces")
    run("mount", "--make-rprivate", "/")
    # Without an address of its own, a bridge changes it as ports come and go.
    run("ip", "-batch", "-", stdin=f"""link set lo up
        link add name hub address 02:00:00:00:00:01 type bridge
        address add {HUB}/24 dev hub
        link set hub up\n""")


class Machine(contextlib.ExitStack):
    """One node's surroundings. Closing it leaves a copy of the disk in its directory. Call `isolate` first."""

    def __init__(self, directory: pathlib.Path, number: int) -> None:
        super().__init__()
        self.address, self.disk, network = f"{SUBNET}.{number}", directory / "disk", directory / "network"
        # The prefix of a command that runs on it.
        self.enter = ["nsenter", f"--net={network}"]
        run("mount", "--mkdir", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", self.disk)
        self.callback(run, "umount", "--lazy", self.disk)
        self.callback(run, "cp", "--archive", self.disk, directory / "last-disk")
        network.touch()
        run("unshare", f"--net={network}", "true")
        self.callback(run, "umount", "--lazy", network)
        run("ip", "link", "add", "name", f"port{number}", "up", "master", "hub", "type", "veth", "peer", "name", "eth0", "netns", network)
        run(*self.enter, "ip", "-batch", "-", stdin=f"link set lo up\naddress add {self.address}/24 dev eth0\nlink set eth0 up\n")

    def used_bytes(self) -> int:
        """The space in use on its disk."""
        return shutil.disk_usage(self.disk).used

    @contextlib.contextmanager
    def cut_off(self, addresses: Sequence[str]) -> Iterator[None]:
        """Silently drops all packets to and from these addresses, and fails if there were none."""
        others = ", ".join(addresses)
        run(*self.enter, "nft", "-f", "-", stdin=f"""table ip partition {{
            chain incoming {{ type filter hook input priority 0; ip saddr {{ {others} }} counter drop; }}
            chain outgoing {{ type filter hook output priority 0; ip daddr {{ {others} }} counter drop; }}
        }}\n""")
        try:
            yield
            assert re.search("packets [1-9]", run(*self.enter, "nft", "list table ip partition")), "the partition dropped no packet"
        finally:
            run(*self.enter, "nft", "delete table ip partition")

    @contextlib.contextmanager
    def full_disk(self) -> Iterator[None]:
        """Takes all free space, as another program might."""
        try:
            self.fill()
            yield
        finally:
            (self.disk / "ballast").unlink()

    def fill(self) -> None:
        """Within `full_disk`, also takes the space that the node has freed since."""
        with (self.disk / "ballast").open("ab", buffering=0) as ballast:
            try:
                while True:
                    ballast.write(bytes(1 << 20))
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
