"""Generated values as plain JSON, and from Confluent's serializers for Avro, Protobuf and JSON Schema."""
# mypy: disable-error-code="import-untyped"

import itertools
import json
import random
from collections.abc import Callable, Iterator
from datetime import datetime
from typing import Any

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, timestamp_pb2

from tables.expected import Branch, Sample
from tables.shapes import SYMBOLS, Shape, Type

ODD_NAMES = ["a.b", "with space", "čaj", "1st", "select", "a-b", "😀", 'quo"te']
JSON_TYPES = {"boolean": "boolean", "long": "integer", "finite": "number", "string": "string"}
AVRO_TYPES: dict[str, Any] = {
    **{it: it for it in ("boolean", "int", "long", "float", "double", "string", "bytes")},
    "fixed": {"type": "fixed", "size": 5},
    "enum": {"type": "enum", "symbols": SYMBOLS},
    "uuid": {"type": "string", "logicalType": "uuid"},
    "cents": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
    "decimal": {"type": "bytes", "logicalType": "decimal", "precision": 38, "scale": 10},
    "date": {"type": "int", "logicalType": "date"},
    "time": {"type": "long", "logicalType": "time-micros"},
    "millis": {"type": "long", "logicalType": "timestamp-millis"},
    "micros": {"type": "long", "logicalType": "timestamp-micros"},
    "local": {"type": "long", "logicalType": "local-timestamp-micros"},
    "union": ["long", "string"],
}
PROTOBUF_TYPES = {
    **{kind: {"type": f"TYPE_{name}"} for kind, name in {
        "boolean": "BOOL", "int": "SINT32", "long": "SINT64", "uint": "FIXED32", "ulong": "UINT64", "float": "FLOAT",
        "double": "DOUBLE", "string": "STRING", "bytes": "BYTES"}.items()},
    "enum": {"type": "TYPE_ENUM", "type_name": ".p.Symbol"},
    "micros": {"type": "TYPE_MESSAGE", "type_name": ".google.protobuf.Timestamp"},
}

Encoder = Callable[[dict[str, Any]], Any]


def plain(value: Any, keeps_nulls: bool = True) -> Any:
    """A value as the serializers take it."""
    if isinstance(value, dict):
        return {name: plain(it, keeps_nulls) for name, it in value.items() if keeps_nulls or it is not None}
    if isinstance(value, list):
        return [plain(it, keeps_nulls) for it in value]
    return value.value if isinstance(value, Branch) else value


def avro_schema(of: Type, names: Iterator[int]) -> Any:
    schema = AVRO_TYPES.get(of.kind)
    if of.kind == "struct":
        fields = [{"name": name, "type": avro_schema(it, names)} for name, it in of.members.items()]
        schema = {"type": "record", "fields": fields}
    elif of.kind == "list":
        schema = {"type": "array", "items": avro_schema(of.item, names)}
    elif of.kind == "map":
        schema = {"type": "map", "values": avro_schema(of.item, names)}
    if isinstance(schema, dict) and schema["type"] in ("record", "enum", "fixed"):
        schema = schema | {"name": f"N{next(names)}"}
    return ["null", *(schema if isinstance(schema, list) else [schema])] if of.is_optional else schema


def json_schema(of: Type) -> dict[str, Any]:
    schema: dict[str, Any] = {"type": JSON_TYPES.get(of.kind, "array" if of.kind == "list" else "object")}
    if of.kind == "struct":
        schema["properties"] = {name: json_schema(it) for name, it in of.members.items()}
    elif of.members:
        schema["items" if of.kind == "list" else "additionalProperties"] = json_schema(of.item)
    return {"oneOf": [{"type": "null"}, schema]} if of.is_optional else schema


def protobuf_type(of: Type, file: Any) -> dict[str, str]:
    """Adds a struct's messages to the file. Returns the type of a field."""
    if of.kind != "struct":
        return PROTOBUF_TYPES[of.kind]
    message = file.message_type.add(name=f"M{len(file.message_type)}")
    for number, (name, member) in enumerate(of.members.items(), 1):
        if member.kind == "map":
            entry = message.nested_type.add(name=f"{name.title()}Entry", options={"map_entry": True})
            entry.field.add(name="key", number=1, label="LABEL_OPTIONAL", type="TYPE_STRING")
            entry.field.add(name="value", number=2, label="LABEL_OPTIONAL", **protobuf_type(member.item, file))
            kind = {"type": "TYPE_MESSAGE", "type_name": f".p.{message.name}.{entry.name}"}
        else:
            kind = protobuf_type(member.item if member.kind == "list" else member, file)
        label = "LABEL_REPEATED" if member.kind in ("list", "map") else "LABEL_OPTIONAL"
        field = message.field.add(name=name, number=number, label=label, **kind)
        if member.is_optional:
            field.proto3_optional = True
            field.oneof_index = len(message.oneof_decl)
            message.oneof_decl.add(name=f"_{name}")
    return {"type": "TYPE_MESSAGE", "type_name": f".p.{message.name}"}


def with_timestamps(value: Any) -> Any:
    """Replaces each time by the fields of a Timestamp. A message's constructor takes no `datetime` in a map."""
    if isinstance(value, dict):
        return {name: with_timestamps(it) for name, it in value.items()}
    if isinstance(value, list):
        return [with_timestamps(it) for it in value]
    if not isinstance(value, datetime):
        return value
    timestamp = timestamp_pb2.Timestamp()
    timestamp.FromDatetime(value)
    return {"seconds": timestamp.seconds, "nanos": timestamp.nanos}


def protobuf_class(root: Type) -> Any:
    pool = descriptor_pool.DescriptorPool()
    imported = pool.AddSerializedFile(timestamp_pb2.DESCRIPTOR.serialized_pb).name
    file = descriptor_pb2.FileDescriptorProto(name="a.proto", package="p", syntax="proto3", dependency=[imported])
    file.enum_type.add(name="Symbol", value=[{"name": it, "number": number} for number, it in enumerate(SYMBOLS)])
    protobuf_type(root, file)
    pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("p.M0"))


class Source:
    """The values of one topic. `kind` is one of `KINDS`."""

    KINDS = ("json", "avro", "protobuf", "json-schema")

    def __init__(self, kind: str, topic: str, chance: random.Random, registry_url: str = "") -> None:
        self.kind = kind
        self.chance = chance
        self.context = SerializationContext(topic, MessageField.VALUE)
        self.registry = SchemaRegistryClient({"url": registry_url}) if registry_url else None
        scalars = {"avro": AVRO_TYPES, "protobuf": PROTOBUF_TYPES}.get(kind, JSON_TYPES)
        containers = ["struct", "list"] if kind == "json" else ["struct", "list", "map"]
        self.shape = Shape(chance, list(scalars), containers, ODD_NAMES if "json" in kind else (), kind == "protobuf")
        self.encode = self.new_encoder()

    def new_encoder(self) -> Encoder:
        root = self.shape.root
        serializer: Any
        if self.kind == "json":
            return lambda it: json.dumps(plain(it, self.chance.random() < 0.5), ensure_ascii=False).encode()
        if self.kind == "protobuf":
            message = protobuf_class(root)
            serializer = ProtobufSerializer(message, self.registry)
            return lambda it: serializer(message(**with_timestamps(plain(it, keeps_nulls=False))), self.context)
        if self.kind == "avro":
            serializer = AvroSerializer(self.registry, json.dumps(avro_schema(root, itertools.count())))
        else:
            schema = json_schema(root) | {"title": "Root"}
            serializer = JSONSerializer(json.dumps(schema), self.registry, conf={"validate": False})
        return lambda it: serializer(plain(it), self.context)

    def evolve(self) -> None:
        self.shape.evolve()
        self.encode = self.new_encoder()

    def sample(self, is_full: bool = False) -> Sample:
        fields = self.shape.value(self.shape.root, is_full)
        return Sample(self.encode(fields), fields)
