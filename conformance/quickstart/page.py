"""The quick start as it is written: a heading a language, files with their names, and commands."""

import dataclasses
import pathlib
import re

from suite.binary import ROOT

HEADING = re.compile(r"^## (.+)$", re.MULTILINE)
BLOCK = re.compile(r"^```(\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
# The name of a file stands in the line above its block.
FILE_NAME = re.compile(r"`([^`]+)`:\n+$")


@dataclasses.dataclass
class Section:
    """One language."""

    name: str
    files: dict[str, str]
    terminals: list[str]

    @property
    def topic(self) -> str:
        """The topic that its programs use."""
        return f"Hello{self.name.split()[0]}"

    def with_address(self, printed: str, actual: str) -> "Section":
        """A copy in which the address `actual` replaces the one that the page prints."""
        files = {name: text.replace(printed, actual) for name, text in self.files.items()}
        return Section(self.name, files, [commands.replace(printed, actual) for commands in self.terminals])

    def write(self, home: pathlib.Path) -> None:
        """Writes its files."""
        home.mkdir(parents=True)
        for name, text in self.files.items():
            path = home / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text, encoding="utf-8")


@dataclasses.dataclass(frozen=True)
class Page:
    """The quick start for one protocol."""

    protocol: str
    file: str
    # The address that its programs connect to, and the key in `up.json` of the one that replaces it.
    address: str
    address_key: str

    def sections(self) -> list[Section]:
        """Its languages."""
        return sections((ROOT / "docs" / self.file).read_text(encoding="utf-8"))


PAGES = [
    Page("remoting", "quickstart.md", "127.0.0.1:9876", "namesrv"),
    Page("grpc", "quickstart-grpc.md", "127.0.0.1:8081", "grpc"),
]


def sections(page: str) -> list[Section]:
    """The languages of a page; raises ValueError for a block that is neither a file nor commands."""
    _, *parts = HEADING.split(page)
    return [section(name, text) for name, text in zip(parts[::2], parts[1::2], strict=True)]


def section(name: str, text: str) -> Section:
    """One language, from its text."""
    found = Section(name, {}, [])
    for block in BLOCK.finditer(text):
        language, content = block.groups()
        if language == "sh":
            found.terminals.append(content)
            continue
        file_name = FILE_NAME.search(text[: block.start()])
        if not file_name:
            raise ValueError(f"{name}: no line above names the file of\n{content}")
        found.files[file_name[1]] = content
    return found
