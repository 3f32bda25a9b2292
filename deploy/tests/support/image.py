"""The container image, built or loaded with buildah and unpacked for running."""

import dataclasses
import functools
import json
import pathlib

from .tools import COMMAND_TIMEOUT_S, ROOT, run, scratch, trireme


@dataclasses.dataclass(frozen=True)
class Image:
    """An unpacked image and its configuration."""

    root: pathlib.Path
    entrypoint: list[str]
    command: list[str]
    environment: dict[str, str]
    user: str
    working_dir: str
    volumes: list[str]
    labels: dict[str, str]


class Store:
    """An empty image store."""

    def __init__(self) -> None:
        self.directory = scratch("images")

    def buildah(self, *args: object, timeout_s: float = COMMAND_TIMEOUT_S) -> str:
        """Runs buildah on this store."""
        return run("buildah", "--root", self.directory / "root", "--runroot", self.directory / "run", "--storage-driver", "vfs", *args,
                   timeout_s=timeout_s)

    def unpack(self, reference: str) -> Image:
        """Unpacks an image of this store, or an archive such as `oci-archive:FILE`."""
        container = self.buildah("from", "--quiet", reference).strip()
        config = json.loads(self.buildah("inspect", container))["OCIv1"]["config"]
        return Image(
            root=pathlib.Path(self.buildah("mount", container).strip()),
            entrypoint=config["Entrypoint"],
            command=config["Cmd"],
            environment=dict(pair.split("=", 1) for pair in config["Env"]),
            user=config["User"],
            working_dir=config["WorkingDir"],
            volumes=list(config["Volumes"]),
            labels=config["Labels"])


@functools.cache
def build_image() -> Image:
    """Builds the Dockerfile around the binary under test, once."""
    store = Store()
    staged = store.directory / "staged"
    run(ROOT / "deploy/image/stage", trireme(), staged)
    store.buildah("build", "--isolation", "chroot", "--pull-never", "--build-context", f"staged={staged}", "--tag", "trireme",
                  "--file", ROOT / "Dockerfile", scratch("context"))
    return store.unpack("localhost/trireme")
