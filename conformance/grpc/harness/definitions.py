"""Compares the broker's protobuf messages, which are not generated, with the descriptors of the Python SDK."""

import json
import pathlib
import re
import subprocess
from collections.abc import Iterator
from typing import NamedTuple

from .sdks.python import PYTHON, interpreter

MESSAGES = pathlib.Path(__file__).resolve().parents[3] / "crates" / "grpc" / "src" / "messages"

ITEM = re.compile(r"prost::(Message|Oneof|Enumeration)\b.*?^pub (?:struct|enum) (\w+) \{(.*?)^\}", re.DOTALL | re.MULTILINE)
DERIVE = re.compile(r"#\[derive\([^\]]*prost::")
ATTRIBUTE = re.compile(r"#\[prost\((.*?)\)\]\s*(?:pub (?:r#)?(\w+): (.*)|(\w+)\((.*)\)),$", re.MULTILINE)
OPTION = re.compile(r'(\w+)(?: = "([^"]*)")?')
VARIANT = re.compile(r"^ +(\w+) = ([\d_]+),$", re.MULTILINE)

# Our names that differ from RocketMQ's by more than case and underscores.
RENAMED = {
    "TransactionSource.Client": "SOURCE_CLIENT",
    "TransactionSource.ServerCheck": "SOURCE_SERVER_CHECK",
    "RetryPolicy.Exponential": "exponential_backoff",
    "RetryPolicy.Customized": "customized_backoff",
    "TelemetryCommand.RecoverOrphanedTransaction": "recover_orphaned_transaction_command",
    "TelemetryCommand.PrintThreadStackTrace": "print_thread_stack_trace_command",
    "TelemetryCommand.VerifyMessage": "verify_message_command",
    "TelemetryCommand.ReconnectEndpoints": "reconnect_endpoints_command",
    "TelemetryCommand.NotifyUnsubscribeLite": "notify_unsubscribe_lite_command",
}


class Member(NamedTuple):
    """A field of a message, or a value of an enum."""

    number: int
    label: str = ""
    type: str = ""

    def __str__(self) -> str:
        return f"{self.label} {self.type} = {self.number}" if self.type else str(self.number)


# Messages and enums by name, each with its members by name.
Definitions = dict[str, dict[str, Member]]


def read_source() -> str:
    """The Rust source of the messages."""
    return "\n".join(path.read_text(encoding="utf-8") for path in sorted(MESSAGES.glob("*.rs")))


def read_descriptors() -> Definitions:
    """The definitions of the Python SDK, which must be installed."""
    script = [interpreter(PYTHON), PYTHON.source / "descriptors.py"]
    printed = subprocess.run(script, check=True, stdout=subprocess.PIPE, env={"HOME": str(PYTHON.home)}, timeout=60).stdout
    return {name: {member: Member(*parts) for member, parts in members.items()} for name, members in json.loads(printed).items()}


def parse(source: str) -> Definitions:
    """The definitions in Rust source. Raises ValueError if there is one that it cannot read."""
    items = ITEM.findall(source)
    if not items or len(items) != len(DERIVE.findall(source)):
        raise ValueError(f"could read only {len(items)} of {len(DERIVE.findall(source))} prost types")
    oneofs = {name: body for kind, name, body in items if kind == "Oneof"}
    messages = {name: dict(fields(body, oneofs)) for kind, name, body in items if kind == "Message"}
    enums = {name: {value: Member(int(n)) for value, n in VARIANT.findall(body)} for kind, name, body in items if kind == "Enumeration"}
    return messages | enums


def fields(body: str, oneofs: dict[str, str]) -> Iterator[tuple[str, Member]]:
    """The fields of a struct or the variants of a oneof."""
    for attribute, field, field_type, variant, variant_type in ATTRIBUTE.findall(body):
        options = dict(OPTION.findall(attribute))
        if "oneof" not in options:
            yield field or variant, Member(int(options["tag"]), label_of(options), type_of(options, field_type or variant_type))
            continue
        # prost decodes only the variants whose tags the struct lists.
        tags = [int(tag) for tag in options["tags"].split(",")]
        for name, member in fields(oneofs[options["oneof"]], {}):
            if member.number in tags:
                yield name, member._replace(label=f"oneof {field}")


def label_of(options: dict[str, str]) -> str:
    if "btree_map" in options:
        return "map"
    return next((label for label in ("optional", "repeated") if label in options), "singular")


def type_of(options: dict[str, str], rust_type: str) -> str:
    kind, argument = next(iter(options.items()))
    if kind == "message":
        return f"message {rust_type.rstrip('>').rpartition('<')[2]}"
    return {"enumeration": f"enum {argument}", "btree_map": argument}.get(kind, kind)


def folded(name: str) -> str:
    """A name without the differences between Rust's and protobuf's naming conventions."""
    return "unspecified" if name.endswith("_UNSPECIFIED") else name.replace("_", "").lower()


def differences(ours: Definitions, theirs: Definitions) -> list[str]:
    """How our messages and enums differ from RocketMQ's. Whole types that the broker does not use may be absent."""
    their_types = {folded(name): members for name, members in theirs.items()}
    found: list[str] = []
    for name, members in ours.items():
        if folded(name) in their_types:
            found += compare(name, members, their_types[folded(name)])
        else:
            found.append(f"{name} is unknown to the SDK")
    return found


def compare(type_name: str, ours: dict[str, Member], theirs: dict[str, Member]) -> Iterator[str]:
    unmatched = {folded(name): (name, member) for name, member in theirs.items()}
    for name, member in ours.items():
        path = f"{type_name}.{name}"
        _, expected = unmatched.pop(folded(RENAMED.get(path, name)), (None, None))
        if expected is None:
            yield f"{path} is unknown to the SDK"
        elif str(member).lower() != str(expected).lower():
            yield f"{path} is `{member}`, but the SDK has `{expected}`"
    yield from (f"{type_name}.{name} is missing" for name, _ in unmatched.values())
