"""What the runner knows about an SDK: its features, and how to install and start its program."""

import dataclasses
import enum
import hashlib
import inspect
import pathlib
import sys
from collections.abc import Callable, Mapping, Sequence

from suite import install
from suite.clients import CACHE

PROGRAMS = pathlib.Path(__file__).resolve().parent.parent / "programs"

Command = Sequence[str | pathlib.Path]


class Feature(enum.Enum):
    """Something that not every SDK has. A case that needs an absent feature is reported as absent."""

    BATCH = "batch sends"
    RECALL = "recall"
    PRIORITY = "priority"
    TRANSACTIONS = "transactions"
    PUSH = "a push consumer"
    SQL = "SQL92 filters"
    CHANGE_INVISIBLE = "a call to change the invisible time"
    ENDPOINT_LIST = "a list of endpoints"
    LITE = "lite topics"
    LITE_SIMPLE = "a lite simple consumer"
    LITE_START = "start offsets for lite topics"
    LITE_SUSPEND = "a way to suspend a lite topic"


LITE_FEATURES = frozenset({Feature.LITE, Feature.LITE_SIMPLE, Feature.LITE_START, Feature.LITE_SUSPEND})


@dataclasses.dataclass(frozen=True)
class Sdk:
    """One SDK in one version."""

    # Names it on the command line.
    name: str
    # Names it in tables, as in "Java 5.2.2".
    title: str
    features: frozenset[Feature]
    # Downloads the SDK and builds the program in `home`.
    install: Callable[["Sdk"], None]
    # The program's command line, given a scratch directory.
    command: Callable[["Sdk", pathlib.Path], Command]
    environment: Mapping[str, str] = dataclasses.field(default_factory=dict)
    # Its directory in `programs/`, if that differs from its name.
    directory: str = ""
    # Cases that a bug in the SDK keeps from passing with any server, each with its cause. They are reported as absent.
    defects: Mapping[str, str] = dataclasses.field(default_factory=dict)

    @property
    def source(self) -> pathlib.Path:
        """The directory of its program's source."""
        return PROGRAMS / (self.directory or self.name)

    @property
    def home(self) -> pathlib.Path:
        """The directory that it is installed in."""
        return CACHE / f"grpc-{self.name}"

    def run(self, command: Command, directory: pathlib.Path | None = None, **environment: str) -> None:
        """Runs one step of the installation, in `home` by default, and retries it if it fails."""
        install.run(self.title, command, self.home / "install.log", directory or self.home, **environment)

    def prepare(self) -> None:
        """Installs it, unless neither its program nor its `install` has changed since the last time."""
        digest = hashlib.sha256(f"{sys.version} {self.home} {self.title} {inspect.getsource(self.install)}".encode())
        for path in sorted(self.source.rglob("*")):
            if path.is_file() and "__pycache__" not in path.parts:
                digest.update(path.read_bytes())
        stamp = self.home / "prepared"
        if stamp.exists() and stamp.read_text() == digest.hexdigest():
            return
        stamp.unlink(missing_ok=True)
        self.home.mkdir(parents=True, exist_ok=True)
        self.install(self)
        stamp.write_text(digest.hexdigest())
