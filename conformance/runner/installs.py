"""Installs tools and clients in the cache, which concurrent runs and their workers share."""

import contextlib
import fcntl
import hashlib
import pathlib
import subprocess
import sys
import tomllib
from collections.abc import Iterator

from suite.binary import ROOT, prebuilt_example
from suite.clients import CACHE, Client
from suite.waiting import wait_for

INSTALL_TIMEOUT_S = 1800
# Everything that uses Maven takes this lock, because its repository is not safe for concurrent use.
MAVEN = "java"


@contextlib.contextmanager
def locked(name: str) -> Iterator[None]:
    """Holds a lock across processes. The kernel releases it if its holder dies."""
    CACHE.mkdir(exist_ok=True)
    with (CACHE / f"{name}.lock").open("w") as file:
        def acquire() -> bool:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return True

        wait_for(f"another process to release {file.name}", acquire, INSTALL_TIMEOUT_S)
        yield


def install_tools(*groups: str) -> pathlib.Path:
    """Returns the Python of a virtual environment with these dependency groups of `pyproject.toml`."""
    declared = tomllib.loads((ROOT / "pyproject.toml").read_text())["dependency-groups"]
    pins = [pin for group in groups for pin in declared[group]]
    home = CACHE / f"venv-{groups[0]}"
    python, stamp = home / "bin" / "python", home / "prepared"
    digest = hashlib.sha256(f"{pins} {sys.version} {home}".encode()).hexdigest()
    with locked(home.name):
        if not (python.exists() and stamp.exists() and stamp.read_text() == digest):
            print(f"installing {', '.join(pins)}", flush=True)
            subprocess.run([sys.executable, "-m", "venv", "--clear", home], check=True, timeout=INSTALL_TIMEOUT_S)
            subprocess.run([python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-compile", *pins],
                           check=True, timeout=INSTALL_TIMEOUT_S)
            stamp.write_text(digest)
    return python


def install_client(client: Client) -> Client:
    """Downloads and builds a remoting client. Trireme's own is not built again if it was built along with $TRIREME."""
    with locked(client.language):
        if client.is_ours and (driver := prebuilt_example("conformance")):
            client.home.mkdir(exist_ok=True)
            link = client.home / "client.tmp"
            link.unlink(missing_ok=True)
            link.symlink_to(driver)
            link.replace(client.home / "client")
        else:
            client.prepare()
    return client
