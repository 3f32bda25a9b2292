"""Paths, the binary under test, and the external tools."""

import os
import pathlib
import shutil
import subprocess
import tempfile
import tomllib

ROOT = pathlib.Path(__file__).resolve().parents[3]
VERSION: str = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
COMMAND_TIMEOUT_S = 300
# `deploy/tests/run` sets it for the processes that it has put in private namespaces.
ISOLATED_VARIABLE = "DEPLOY_TESTS_ISOLATED"

# The binary of the last release.
RELEASED_VARIABLE = "TRIREME_RELEASED"
# Command, and the Debian package that has it.
DEBIAN_TOOLS = {
    "buildah": "buildah", "crun": "crun", "dnsmasq": "dnsmasq-base", "dpkg-shlibdeps": "dpkg-dev", "haproxy": "haproxy",
    "ip": "iproute2", "nft": "nftables", "openssl": "openssl", "promtool": "prometheus", "systemd-analyze": "systemd",
}
CONDA_TOOLS = ["docker-compose", "etcd", "helm", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl"]
CONDA_PACKAGES = ["docker-compose=5.5", "etcd=3.4", "kubernetes-client=1.34", "kubernetes-helm=4.2", "kubernetes-server=1.34"]


def install() -> None:
    """Installs the missing tools, and puts them on the PATH."""
    prefix = pathlib.Path(os.environ.get("XDG_CACHE_HOME", pathlib.Path.home() / ".cache")) / "trireme" / "deploy-tools"
    os.environ["PATH"] = f"{prefix / 'bin'}:{os.environ['PATH']}"
    if packages := [package for command, package in DEBIAN_TOOLS.items() if not shutil.which(command)]:
        subprocess.run(["apt-get", "update", "-qq"], check=True)
        subprocess.run(["apt-get", "install", "-y", "-qq", "--no-install-recommends", *packages], check=True,
                       env={**os.environ, "DEBIAN_FRONTEND": "noninteractive"}, stdout=subprocess.DEVNULL)
    if not all((prefix / "bin" / command).exists() for command in CONDA_TOOLS) and shutil.which("micromamba"):
        subprocess.run(["micromamba", "create", "--quiet", "--yes", "--prefix", prefix, "-c", "conda-forge", *CONDA_PACKAGES], check=True)
    if missing := [command for command in CONDA_TOOLS if not shutil.which(command)]:
        raise SystemExit(f"not on the PATH: {', '.join(missing)}; install them, or micromamba, which fetches them from conda-forge")


def trireme() -> pathlib.Path:
    """The binary under test."""
    return pathlib.Path(os.environ["TRIREME"])


def scratch(name: str) -> pathlib.Path:
    """A new directory. `deploy/tests/run` removes it, unless a test fails."""
    path = pathlib.Path(tempfile.mkdtemp(prefix=f"{name}-"))
    path.chmod(0o755)
    return path


def run(*command: object, stdin: str = "", cwd: pathlib.Path | None = None, env: dict[str, str] | None = None,
        timeout_s: float = COMMAND_TIMEOUT_S) -> str:
    """Runs a command and returns its standard output; raises RuntimeError with all output if it fails."""
    words = [str(word) for word in command]
    result = subprocess.run(words, input=stdin, capture_output=True, text=True, cwd=cwd, env={**os.environ, **(env or {})},
                            timeout=timeout_s, check=False)
    if result.returncode:
        raise RuntimeError(f"`{' '.join(words)}` exited with status {result.returncode}:\n{result.stdout}{result.stderr}")
    return result.stdout
