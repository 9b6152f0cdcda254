"""Seeded schemas with values, which fastavro, protobuf and jsonschema encode and then judge.

`generated.py FORMAT COUNT` prints one line of JSON for each schema, and reads one line with what Vltava has made of it.
`crates/data/formats/tests/formats/generated.rs` is the other side. SEED selects other schemas.
"""
# mypy: disable-error-code="import-not-found, import-untyped"

import base64
import decimal
import io
import json
import math
import os
import random
import struct
import sys
from typing import Any

import fastavro
import jsonschema
from google.protobuf import (
    any_pb2,
    descriptor_pb2,
    descriptor_pool,
    duration_pb2,
    field_mask_pb2,
    json_format,
    message_factory,
    struct_pb2,
    timestamp_pb2,
    wrappers_pb2,
)

VALUES = 8
TEXTS = ["", "A", "a", "NaN", "null", "string", "map", "1.5", "1970-01-01", "1970-01-01T00:00:00Z", 'ř"\\\n\0😀']
Field = descriptor_pb2.FieldDescriptorProto


def expect(found: object, expected: object) -> None:
    if found != expected:
        raise ValueError(f"found {found!r}, expected {expected!r}")


class Case:
    """A schema and its payloads."""

    text: str
    payloads: list[bytes]

    def __init__(self, number: int) -> None:
        self.random = random.Random(f"{os.environ.get('SEED', '1')}/{number}")

    def pick(self, *choices: Any) -> Any:
        return self.random.choice(choices)

    def some(self, depth: int) -> range:
        return range(self.random.randrange(4) if depth > 0 else 0)

    def integer(self, bits: int, *, signed: bool = True) -> int:
        low = -(1 << bits - 1) if signed else 0
        return int(self.pick(0, 1, low, low + (1 << bits) - 1, low + self.random.getrandbits(bits),
                             self.random.getrandbits(self.random.randrange(bits))))

    def real(self, code: str) -> float:
        anything = struct.unpack(code, self.random.randbytes(struct.calcsize(code)))[0]
        return float(self.pick(0.0, -0.0, 1.0, 0.1, math.inf, -math.inf, math.nan, -math.nan, anything, anything))

    def judge(self, payload: bytes, result: dict[str, Any]) -> None:
        """`result` has the payload as `json`, and a converter's `copy` with its `schema` and its `losses`."""
        raise NotImplementedError


class Avro(Case):
    def __init__(self, number: int) -> None:
        super().__init__(number)
        self.named: dict[str, Any] = {}
        self.schema = self.type(3, "record")
        self.text, self.payloads = json.dumps(self.schema), []
        for _ in range(VALUES):
            fastavro.schemaless_writer(out := io.BytesIO(), self.schema, self.value(self.schema, 5))
            self.payloads.append(out.getvalue())

    @staticmethod
    def label(schema: Any) -> str:
        return schema if isinstance(schema, str) else str(schema.get("name", schema["type"]))

    def type(self, depth: int, kind: str = "") -> Any:
        leaves = ["boolean", "int", "long", "float", "double", "bytes", "string", "enum", "fixed"]
        kind = kind or self.pick(*leaves, *["array", "map", "record", "record"] * depth)
        schema: dict[str, Any] = {"type": kind}
        if kind in {"record", "enum", "fixed"}:
            schema["name"] = f"{self.pick('a', 'b')}.N{len(self.named)}"
            self.named[schema["name"]] = schema
        match kind:
            case "record":
                names = self.random.sample(["id", "string", "map"], self.pick(1, 1, 2, 3))
                schema["fields"] = [{"name": name, "type": self.member(depth - 1)} for name in names]
                if self.random.randrange(30) == 0:
                    schema["fields"].append({"name": "next", "type": {"type": "array", "items": schema["name"]}})
            case "array" | "map":
                schema["items" if kind == "array" else "values"] = self.member(depth - 1)
            case "enum":
                schema["symbols"] = ["A", "NaN", "null"]
            case "fixed":
                schema["size"] = 16
        times = [f"{local}timestamp-{unit}" for local in ("", "local-") for unit in ("millis", "micros", "nanos")]
        logical = {"int": ["date", "time-millis"], "long": ["time-micros", *times], "bytes": ["decimal"],
                   "fixed": ["decimal", "uuid"]}
        if kind in logical and self.pick(True, False):
            schema["logicalType"] = self.pick(*logical[kind])
        if schema.get("logicalType") == "decimal":
            schema |= {"precision": 38, "scale": self.pick(0, 2, 38)}
        return schema if len(schema) > 1 else kind

    def member(self, depth: int) -> Any:
        if self.pick(True, False):
            return self.type(depth)
        branches = [self.type(depth) for _ in range(self.pick(1, 2, 3, 5))] + self.pick([], ["null"])
        self.random.shuffle(branches)
        return list({self.label(branch): branch for branch in branches}.values())

    def value(self, schema: Any, depth: int) -> Any:
        if isinstance(schema, list):
            branch = self.pick(*schema)
            return self.label(branch), self.value(branch, depth)
        node = self.named.get(schema, {"type": schema}) if isinstance(schema, str) else schema
        if "scale" in node:
            number = self.integer(self.pick(8, 64, 120))
            return number.to_bytes(node.get("size", max(number, ~number).bit_length() // 8 + 1), signed=True)
        makers: dict[str, Any] = {
            "null": lambda: None, "boolean": lambda: self.pick(True, False),
            "int": lambda: self.integer(32), "long": lambda: self.integer(64),
            "float": lambda: self.real("f"), "double": lambda: self.real("d"),
            "string": lambda: self.pick(*TEXTS), "enum": lambda: self.pick(*node["symbols"]),
            "bytes": lambda: self.pick(self.pick(*TEXTS).encode(), self.random.randbytes(16)),
            "fixed": lambda: self.random.randbytes(16),
            "array": lambda: [self.value(node["items"], depth - 1) for _ in self.some(depth)],
            "map": lambda: {self.pick(*TEXTS): self.value(node["values"], depth - 1) for _ in self.some(depth)},
            "record": lambda: {field["name"]: self.value(field["type"], depth - 1) for field in node["fields"]},
        }
        return makers[node["type"]]()

    def judge(self, payload: bytes, result: dict[str, Any]) -> None:
        if "copy" in result:
            rows = list(fastavro.reader(io.BytesIO(base64.b64decode(result["container"]))))
            expect(repr(rows), repr([fastavro.schemaless_reader(io.BytesIO(payload), self.schema)]))
            expect(result["losses"], [])


class Protobuf(Case):
    IMPORTS = (any_pb2, duration_pb2, field_mask_pb2, struct_pb2, timestamp_pb2, wrappers_pb2)
    KNOWN = ("Any", "Duration", "FieldMask", "Struct", "Timestamp", "DoubleValue", "UInt64Value", "BytesValue")
    KEYS = ("BOOL", "STRING",
            *(f"{it}{bits}" for it in ("INT", "UINT", "SINT", "FIXED", "SFIXED") for bits in (32, 64)))

    def __init__(self, number: int) -> None:
        super().__init__(number)
        self.pool = descriptor_pool.DescriptorPool()
        self.file = descriptor_pb2.FileDescriptorProto(name="a.proto", package="p")
        self.file.syntax = self.pick("proto2", "proto3")
        for module in self.IMPORTS:
            self.file.dependency.append(self.pool.AddSerializedFile(module.DESCRIPTOR.serialized_pb).name)
        self.file.enum_type.add(name="E", value=[{"name": "A", "number": 0}, {"name": "B", "number": -1}])
        self.kind = self.message(2)
        self.pool.Add(self.file)
        self.text = base64.b64encode(self.file.SerializeToString()).decode()
        self.payloads = [self.fill(self.new(), 3).SerializeToString() for _ in range(VALUES)]

    def new(self) -> Any:
        return message_factory.GetMessageClass(self.pool.FindMessageTypeByName(self.kind[1:]))()

    def type(self, depth: int) -> dict[str, str]:
        match self.pick("key", "key", "other", "other", "enum", "known", *["message"] * depth):
            case "key":
                return {"type": f"TYPE_{self.pick(*self.KEYS)}"}
            case "other":
                return {"type": f"TYPE_{self.pick('FLOAT', 'DOUBLE', 'BYTES', 'STRING')}"}
            case "enum":
                return {"type": "TYPE_ENUM", "type_name": ".p.E"}
            case "known":
                return {"type": "TYPE_MESSAGE", "type_name": f".google.protobuf.{self.pick(*self.KNOWN)}"}
        return {"type": "TYPE_MESSAGE", "type_name": self.message(depth - 1)}

    def message(self, depth: int) -> str:
        message = self.file.message_type.add(name=f"M{len(self.file.message_type)}")
        members = self.pick(0, 2)
        if members:
            message.oneof_decl.add(name="choice")
        for index, number in enumerate(self.random.sample([1, 2, 3, 4, 15, 16, 2048], self.pick(2, 4, 6))):
            field = message.field.add(name=f"f{number}", number=number, label="LABEL_OPTIONAL", **self.type(depth))
            match "member" if index < members else self.pick("plain", "plain", "optional", "list", "map"):
                case "member":
                    field.oneof_index = 0
                case "optional" if self.file.syntax == "proto3":
                    field.proto3_optional, field.oneof_index = True, len(message.oneof_decl)
                    message.oneof_decl.add(name=f"_{field.name}")
                case "list":
                    field.label = Field.LABEL_REPEATED
                case "map":
                    entry = message.nested_type.add(name=f"F{number}Entry", options={"map_entry": True})
                    entry.field.add(name="key", number=1, label="LABEL_OPTIONAL", type=f"TYPE_{self.pick(*self.KEYS)}")
                    entry.field.add(name="value", number=2, label="LABEL_OPTIONAL", **self.type(depth))
                    field.label, field.type = Field.LABEL_REPEATED, Field.TYPE_MESSAGE
                    field.type_name = f".p.{message.name}.{entry.name}"
        return f".p.{message.name}"

    def scalar(self, field: Any) -> Any:
        name = Field.Type.Name(field.type).removeprefix("TYPE_")
        if name[-1].isdigit():
            return self.integer(int(name[-2:]), signed=name[0] in "IS")
        return {"BOOL": self.pick(True, False), "STRING": self.pick(*TEXTS),
                "BYTES": self.pick(b"", b"\0", b"\xff\xfe"),
                "FLOAT": self.real("f"), "DOUBLE": self.real("d"),
                "ENUM": self.pick(0, -1, 7 if self.file.syntax == "proto3" else 0)}[name]

    def fill(self, message: Any, depth: int) -> Any:
        message.SetInParent()
        nanos = self.pick(0, 1, 1000, 500_000_000, 999_000_000)
        match message.DESCRIPTOR.name:
            case "Any":
                if depth > 0:
                    message.Pack(self.fill(self.pick(self.new(), duration_pb2.Duration()), depth - 2))
            case "Timestamp":
                message.seconds, message.nanos = self.pick(0, -1, -62135596800, 253402300799), nanos
            case "Duration":
                sign = self.pick(1, -1)
                message.seconds, message.nanos = sign * self.pick(0, 1, 315576000000), sign * nanos
            case "FieldMask":
                message.paths.extend(self.pick("a", "a_b.c") for _ in self.some(1))
            case "Struct":
                message.update({self.pick(*TEXTS): self.pick(None, -0.0, "NaN", [], {}, [True]) for _ in self.some(1)})
            case name:
                for field in message.DESCRIPTOR.fields:
                    if self.random.randrange(4):
                        self.set(message, field, depth)
                if name[0] == "M" and self.random.randrange(30) == 0:
                    message.MergeFromString(b"\x48\x01")  # The unknown field 9.
        return message

    def set(self, message: Any, field: Any, depth: int) -> None:
        target = getattr(message, field.name)
        for _ in self.some(depth) if field.is_repeated else range(1):
            if field.message_type and field.message_type.GetOptions().map_entry:
                key, value = field.message_type.fields
                if value.message_type:
                    self.fill(target[self.scalar(key)], depth - 1)
                else:
                    target[self.scalar(key)] = self.scalar(value)
            elif field.message_type:
                self.fill(target.add() if field.is_repeated else target, depth - 1)
            elif field.is_repeated:
                target.append(self.scalar(field))
            else:
                setattr(message, field.name, self.scalar(field))

    def judge(self, payload: bytes, result: dict[str, Any]) -> None:
        def printed(message: Any) -> str:
            return str(json_format.MessageToJson(message, sort_keys=True, indent=None, descriptor_pool=self.pool))

        original = self.new().FromString(payload)
        if not any(extension in result["json"] for extension in ("NaN:", "@unknown", "@trailing")):
            expect(printed(json_format.Parse(result["json"], self.new(), descriptor_pool=self.pool)), printed(original))
        if "copy" in result and not {"DroppedField", "TruncatedTime"} & set(result["losses"]):
            copy = self.new().FromString(base64.b64decode(result["copy"]))
            expect(copy.SerializeToString(deterministic=True), original.SerializeToString(deterministic=True))


class Json(Case):
    def __init__(self, number: int) -> None:
        super().__init__(number)
        self.schema = self.type(3, "object")
        self.text, self.payloads = json.dumps(self.schema), [self.value(self.schema).encode() for _ in range(VALUES)]

    def type(self, depth: int, kind: str = "") -> dict[str, Any]:
        kind = kind or self.pick("integer", "number", "string", "boolean", *["object", "array", "map", "any"] * depth)
        match kind:
            case "object":
                names = self.random.sample(TEXTS, self.pick(1, 2, 4))
                return {"type": kind, "properties": {name: self.type(depth - 1) for name in names},
                        "required": names[1:]}
            case "array":
                return {"type": kind, "items": self.type(depth - 1)}
            case "map":
                return {"type": "object", "additionalProperties": self.type(depth - 1)}
            case "any":
                kinds = self.random.sample(["null", "integer", "number", "string", "boolean", "array", "object"], 3)
                return {"anyOf": [self.type(depth, it) for it in kinds]}
        return {"type": kind}

    def value(self, schema: dict[str, Any]) -> str:
        match schema.get("type"):
            case None:
                return self.value(self.pick(*schema["anyOf"]))
            case "array":
                return f"[{','.join(self.value(schema['items']) for _ in self.some(1))}]"
            case "object":
                members = schema.get("properties") or {
                    self.pick(*TEXTS): schema["additionalProperties"] for _ in self.some(1)}
                names = [name for name in members if name in schema.get("required", []) or self.pick(True, False)]
                return "{" + ",".join(f"{json.dumps(name)}:{self.value(members[name])}" for name in names) + "}"
            case "number":
                return str(self.pick("-0.0", "1.10", "1E+3", "5e-324", "0.1234567890123456789", self.random.random()))
        return json.dumps({"null": None, "integer": self.integer(64), "string": self.pick(*TEXTS),
                           "boolean": self.pick(True, False)}[schema["type"]])

    def judge(self, payload: bytes, result: dict[str, Any]) -> None:
        def exact(text: bytes) -> Any:
            """Connect has one value for a missing property and a null."""
            return json.loads(text, parse_float=decimal.Decimal,
                              object_pairs_hook=lambda pairs: {key: it for key, it in pairs if it is not None})

        jsonschema.Draft7Validator(self.schema).validate(json.loads(result["json"]))
        copy = base64.b64decode(result["copy"])
        jsonschema.Draft7Validator(json.loads(result["schema"])).validate(json.loads(copy))
        expect(result["losses"], [] if exact(copy) == exact(payload) else ["Rounded"])


FORMATS: dict[str, type[Case]] = {"AVRO": Avro, "PROTOBUF": Protobuf, "JSON": Json}


def main() -> int:
    # Python's dates cannot hold the extreme values, so logical types are compared as their numbers and bytes.
    fastavro.read.LOGICAL_READERS.clear()
    fastavro.write.LOGICAL_WRITERS.clear()
    failures = 0
    for number in range(int(sys.argv[2])):
        case = FORMATS[sys.argv[1]](number)
        print(json.dumps([case.text, [base64.b64encode(payload).decode() for payload in case.payloads]]), flush=True)
        for payload, result in zip(case.payloads, json.loads(input()), strict=True):
            try:
                expect(result.get("error"), None)
                case.judge(payload, result)
            except (ValueError, jsonschema.ValidationError, json_format.Error) as error:
                print(f"{sys.argv[1]} schema {number}: {str(error)[:600]!r}", file=sys.stderr)
                failures += 1
                break
    return min(failures, 1)


if __name__ == "__main__":
    sys.exit(main())
