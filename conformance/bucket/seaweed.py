"""SeaweedFS as an S3 server, with one bucket and an identity for each level of access."""

import functools
import json
import os
import pathlib
import shutil
import subprocess
import urllib.request

from servers.process import TIMEOUT_S, Processes
from suite.waiting import wait_for

BUCKET, DOMAIN, SECRET = "archive", "s3.test", "three-banks-of-oars"
# No administrator, whose writes would create a misspelled bucket.
KEYS = {"writer": ("Read", "Write", "List"), "rotated": ("Read", "Write", "List"), "reader": ("Read", "List"), "blind": ("Read", "Write")}
INSTALL_TIMEOUT_S = 600
START_TIMEOUT_S = 120


def install() -> str:
    """Returns the server's program, from the PATH or from conda-forge."""
    prefix = pathlib.Path(os.environ.get("XDG_CACHE_HOME", pathlib.Path.home() / ".cache")) / "trireme" / "seaweedfs"
    if found := shutil.which("weed", path=f"{prefix / 'bin'}:{os.environ['PATH']}"):
        return found
    subprocess.run(["micromamba", "create", "--quiet", "--yes", "--prefix", prefix, "-c", "conda-forge", "seaweedfs=4.18"],
                   check=True, timeout=INSTALL_TIMEOUT_S)
    return str(prefix / "bin" / "weed")


class Seaweed(Processes):
    """The server. Tests reach the objects through its filer, which needs no signature."""

    def __init__(self, directory: pathlib.Path, first_port: int = 23400) -> None:
        super().__init__(directory)
        self.port = first_port

    def start(self) -> None:
        """Returns once the bucket takes writes."""
        identities = [{"name": key, "credentials": [{"accessKey": key, "secretKey": SECRET}],
                       "actions": [f"{action}:{BUCKET}" for action in actions]} for key, actions in KEYS.items()]
        identities.append({"name": "anonymous", "actions": ["Write:probe"]})
        config = self.write("identities.json", json.dumps({"identities": identities}))
        ports = [f"-{role}.{kind}" for kind in ("port", "port.grpc") for role in ("s3", "filer", "master", "volume")]
        self.spawn("weed", [install(), "server", f"-dir={self.directory}", "-ip=127.0.0.1", "-master.telemetry=false",
                            "-master.volumeSizeLimitMB=64", "-volume.max=100", "-s3", "-s3.port.iceberg=0", f"-s3.config={config}",
                            f"-s3.domainName={DOMAIN}", *(f"{flag}={self.port + index}" for index, flag in enumerate(ports))],
                   cwd=self.directory)
        for bucket in (BUCKET, "probe"):
            wait_for("the filer", functools.partial(self.call, "PUT", "ready", b"ready", bucket), START_TIMEOUT_S)
        # The S3 port holds up writes for a while after it opens.
        write = urllib.request.Request(f"http://127.0.0.1:{self.port}/probe/ready", b"ready", method="PUT")
        wait_for("a write through S3", lambda: urllib.request.urlopen(write, timeout=TIMEOUT_S), START_TIMEOUT_S)

    def call(self, method: str, name: str, body: bytes | None = None, bucket: str = BUCKET) -> bytes:
        """Reads, writes or deletes an object."""
        request = urllib.request.Request(f"http://127.0.0.1:{self.port + 1}/buckets/{bucket}/{name}", body,
                                         {"Accept": "application/json", "Content-Type": "application/octet-stream"}, method=method)
        with urllib.request.urlopen(request, timeout=TIMEOUT_S) as response:
            return bytes(response.read())

    def children(self, directory: str) -> list[str]:
        """The full names in a directory, in order."""
        entries = json.loads(self.call("GET", f"{directory}/?limit=100000"))["Entries"] or []
        return sorted(entry["FullPath"].removeprefix(f"/buckets/{BUCKET}/") for entry in entries)
