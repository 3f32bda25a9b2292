"""Prints the protobuf definitions of the installed SDK as JSON, for `harness/definitions.py`."""

import json
from typing import Any

from google.protobuf import duration_pb2, timestamp_pb2
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.descriptor_pb2 import FieldDescriptorProto
from rocketmq.grpc_protocol import definition_pb2, service_pb2

FILES = [module.DESCRIPTOR for module in (definition_pb2, service_pb2, duration_pb2, timestamp_pb2)]


def type_of(field: FieldDescriptor) -> str:
    if field.message_type and field.message_type.GetOptions().map_entry:
        return ", ".join(type_of(part) for part in field.message_type.fields)
    if field.message_type:
        return f"message {field.message_type.name}"
    if field.enum_type:
        return f"enum {field.enum_type.name}"
    return str(FieldDescriptorProto.Type.Name(field.type)).removeprefix("TYPE_").lower()


def label_of(field: FieldDescriptor) -> str:
    if field.is_repeated:
        return "map" if field.message_type and field.message_type.GetOptions().map_entry else "repeated"
    # `optional` is implemented as a oneof whose name starts with an underscore.
    if field.containing_oneof and not field.containing_oneof.name.startswith("_"):
        return f"oneof {field.containing_oneof.name}"
    return "optional" if field.has_presence else "singular"


def main() -> None:
    definitions: dict[str, Any] = {}
    for file in FILES:
        for name, message in file.message_types_by_name.items():
            definitions[name] = {field.name: [field.number, label_of(field), type_of(field)] for field in message.fields}
        nested = [enum for message in file.message_types_by_name.values() for enum in message.enum_types]
        for enum in [*file.enum_types_by_name.values(), *nested]:
            definitions[enum.name] = {value.name: [value.number] for value in enum.values}
    print(json.dumps(definitions))


if __name__ == "__main__":
    main()
