"""Generated schemas and their later versions, and how each format writes them and their records."""

import base64
import itertools
import json
import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from decimal import Decimal
from typing import Any

from sql.questions import EPOCH, TYPES, seconds_of, value_of

MICROSECOND = timedelta(microseconds=1)
# A record has the fields of each part: at the top, in the struct `nested`, and in the structs of the list `items`.
PARTS = ("top", "nested", "items")
CONNECT = {
    "int": ("int32", None), "long": ("int64", None), "double": ("double", None), "boolean": ("boolean", None),
    "string": ("string", None), "decimal": ("bytes", "org.apache.kafka.connect.data.Decimal"),
    "date": ("int32", "io.debezium.time.Date"), "timestamp": ("int64", "io.debezium.time.MicroTimestamp"),
    "time": ("int64", "io.debezium.time.MicroTime"), "duration": ("int64", "io.debezium.time.MicroDuration"),
}


@dataclass(frozen=True)
class Field:
    # It stays the same through a rename.
    number: int
    name: str
    kind: str
    # A field without a default is optional.
    default: Any = None
    aliases: tuple[str, ...] = ()


Version = dict[str, list[Field]]
# The values of one struct, by the numbers of its fields.
Values = dict[int, Any]


def connect_value(value: Any) -> Any:
    """The JSON that Connect's converters write."""
    if isinstance(value, Decimal):
        return base64.b64encode(int(value.scaleb(2)).to_bytes(5, signed=True)).decode()
    if isinstance(value, datetime):
        return (value - EPOCH) // MICROSECOND
    if isinstance(value, timedelta):
        return value // MICROSECOND
    if hasattr(value, "hour"):
        return connect_value(datetime.combine(EPOCH, value))
    return (value - EPOCH.date()).days if hasattr(value, "day") else value


class Format:
    extension = ""
    has_renames = False

    def default(self, chance: random.Random, kind: str) -> Any:
        """What an older record has in a new required field. None if the format has no such rule."""
        return value_of(chance, kind)

    def schema(self, name: str, version: Version) -> str:
        raise NotImplementedError

    def value(self, value: Any) -> Any:
        return connect_value(value)


class Avro(Format):
    extension = "avsc"
    has_renames = True

    def schema(self, name: str, version: Version) -> str:
        kinds = {"decimal": {"type": "bytes", "logicalType": "decimal", "precision": 12, "scale": 2},
                 "date": {"type": "int", "logicalType": "date"},
                 "timestamp": {"type": "long", "logicalType": "timestamp-micros"},
                 "time": {"type": "long", "logicalType": "time-micros"},
                 "duration": {"type": "long", "connect.name": CONNECT["duration"][1]}}

        def field(it: Field) -> dict[str, Any]:
            kind = kinds.get(it.kind, it.kind)
            default = connect_value(it.default)
            if isinstance(it.default, Decimal):
                default = base64.b64decode(default).decode("latin-1")
            return {"name": it.name, "aliases": it.aliases, "default": default,
                    "type": ["null", kind] if default is None else kind}

        def record(name: str, part: str, *others: dict[str, Any]) -> dict[str, Any]:
            return {"type": "record", "name": name, "fields": [*others, *map(field, version[part])]}

        items = {"type": "array", "items": record("Item", "items")}
        return json.dumps(record(name, "top", {"name": "id", "type": "int"}, {"name": "items", "type": items},
                                 {"name": "nested", "type": record("Nested", "nested")}))

    def value(self, value: Any) -> Any:
        # A decimal of 12 digits has the same text as its double.
        return float(value) if isinstance(value, Decimal) else connect_value(value)


class Protobuf(Format):
    extension = "proto"
    has_renames = True

    def default(self, chance: random.Random, kind: str) -> Any:
        return {"int": 0, "long": 0, "double": 0.0, "boolean": False, "string": ""}.get(kind)

    def schema(self, name: str, version: Version) -> str:
        kinds = {"int": "int32", "long": "int64", "boolean": "bool", "decimal": "confluent.type.Decimal",
                 "date": "google.type.Date", "timestamp": "google.protobuf.Timestamp", "time": "google.type.TimeOfDay",
                 "duration": "google.protobuf.Duration"}
        files = ["confluent/type/decimal", "google/type/date", "google/type/timeofday", "google/protobuf/timestamp",
                 "google/protobuf/duration"]
        top, nested, items = ("".join(
            f"{'optional ' * (it.default is None)}{kinds.get(it.kind, it.kind)} {it.name} = {it.number};\n"
            for it in version[part]) for part in PARTS)
        imports = "".join(f'import "{it}.proto";\n' for it in files)
        return (f'syntax = "proto3";\n{imports}message {name} {{ int32 id = 1; Nested nested = 2;\n'
                f"repeated Item items = 3;\n{top}message Nested {{ {nested} }} message Item {{ {items} }} }}")

    def value(self, value: Any) -> Any:
        if isinstance(value, Decimal):
            return {"value": connect_value(value), "scale": 2}
        if isinstance(value, datetime):
            return f"{value.isoformat()}Z"
        if isinstance(value, timedelta):
            return f"{seconds_of(value)}s"
        if hasattr(value, "hour"):
            return {"hours": value.hour, "minutes": value.minute, "seconds": value.second,
                    "nanos": value.microsecond * 1000}
        return {"year": value.year, "month": value.month, "day": value.day} if hasattr(value, "day") else value


class JsonSchema(Format):
    extension = "schema.json"

    def default(self, chance: random.Random, kind: str) -> Any:
        return None

    def schema(self, name: str, version: Version) -> str:
        def field(it: Field) -> dict[str, Any]:
            kind, title = CONNECT[it.kind]
            json_type = {"int32": "integer", "int64": "integer", "double": "number", "bytes": "string"}.get(kind, kind)
            schema = {"type": json_type, "connect.type": kind, "connect.parameters": {"scale": "2"}}
            return {"oneOf": [{"type": "null"}, schema | ({"title": title} if title else {})]}

        def struct(part: str, **others: object) -> dict[str, Any]:
            return {"type": "object", "properties": others | {it.name: field(it) for it in version[part]}}

        items = {"type": "array", "items": struct("items")}
        return json.dumps(struct("top", id={"type": "integer"}, nested=struct("nested"), items=items) | {"title": name})


class Envelope(Format):
    def schema(self, name: str, version: Version) -> str:
        def field(it: Field) -> dict[str, Any]:
            kind, type_name = CONNECT[it.kind]
            schema = {"field": it.name, "type": kind, "optional": it.default is None, "name": type_name,
                      "parameters": {"scale": "2"}, "default": connect_value(it.default)}
            return {key: value for key, value in schema.items() if value is not None}

        def struct(part: str, *others: dict[str, Any]) -> dict[str, Any]:
            return {"type": "struct", "fields": [*others, *map(field, version[part])]}

        return json.dumps(struct("top", {"field": "id", "type": "int32"}, struct("nested") | {"field": "nested"},
                                 {"field": "items", "type": "array", "items": struct("items")}) | {"name": name})


FORMATS = {"avro": Avro(), "protobuf": Protobuf(), "json-schema": JsonSchema(), "envelope": Envelope()}


def versions(chance: random.Random, form: Format, numbers: Iterator[int], count: int) -> list[Version]:
    """The first has each type in each part. A later one adds, drops, renames and widens some fields."""
    def new_field(kind: str) -> Field:
        number = next(numbers)
        return Field(number, f"{kind}_{number}", kind, chance.choice([None, form.default(chance, kind)]))

    def evolved(fields: Sequence[Field]) -> Iterator[Field]:
        for field in fields:
            change = chance.choice(["drop", "rename", "widen", "keep", "keep", "keep"])
            if change == "rename" and form.has_renames:
                yield replace(field, name=f"{field.name}_new", aliases=(*field.aliases, field.name))
            elif change == "widen" and field.kind == "int":
                yield replace(field, kind="long")
            elif change != "drop":
                yield field
        yield from map(new_field, chance.sample(TYPES, 4))

    first = {part: [new_field(kind) for kind in TYPES] for part in PARTS}
    return list(itertools.accumulate(range(count - 1), initial=first,
                                     func=lambda last, _: {part: list(evolved(last[part])) for part in PARTS}))


def values_of(chance: random.Random, fields: Sequence[Field]) -> Values:
    return {it.number: None if it.default is None and chance.random() < 0.2 else value_of(chance, it.kind)
            for it in fields}


def resolved(values: Values, newest: Sequence[Field]) -> Values:
    """The rule of evolution: a field that the record lacks has the default of the newest schema of its own type."""
    return {it.number: it.default for it in newest} | values
