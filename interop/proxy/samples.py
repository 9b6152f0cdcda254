"""Schemas, and seeded generators of their records in the JSON that a caller sends."""

import json
import random
from collections.abc import Callable
from typing import Any

from proxy.callers import encode

AVRO = json.dumps({"type": "record", "name": "Order", "namespace": "shop", "fields": [
    {"name": "id", "type": "long"},
    {"name": "note", "type": ["null", "string", {"type": "record", "name": "Gift", "fields": [
        {"name": "to", "type": "string"}]}], "default": None},
    {"name": "price", "type": "double"},
    {"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]}},
    {"name": "tags", "type": {"type": "array", "items": "int"}},
    {"name": "extra", "type": {"type": "map", "values": "boolean"}},
    {"name": "raw", "type": "bytes"},
    {"name": "day", "type": {"type": "int", "logicalType": "date"}},
    {"name": "total", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}},
]})
JSON_SCHEMA = json.dumps({"type": "object", "required": ["id"], "properties": {
    "id": {"type": "integer"}, "note": {"type": ["string", "null"]}, "tags": {"type": "array"}}})
PROTOBUF = """syntax = "proto3";
message Order {
  int64 order_id = 1;
  string note = 2;
  double price = 3;
  State state = 4;
  repeated int32 tags = 5;
  map<string, bool> extra = 6;
  bytes raw = 7;
  Gift gift = 8;
  enum State { NEW = 0; PAID = 1; }
  message Gift { string to = 1; }
}
"""


def text(chance: random.Random) -> str:
    return "".join(chance.choices('abcXY 019"\\/\n\t\x01\x7f<&é€\u2028', k=chance.randint(0, 6)))


def data(chance: random.Random) -> bytes:
    return chance.randbytes(chance.randint(0, 6))


def integer(chance: random.Random, bits: int) -> int:
    return chance.choice([-1, 1]) * chance.getrandbits(chance.randint(1, bits))


def any_json(chance: random.Random, depth: int = 2) -> Any:
    """Its numbers are exact as doubles or longs, so that no proxy has a reason to round them."""
    kind = chance.randrange(7 if depth else 5)
    if kind == 5:
        return [any_json(chance, depth - 1) for _ in range(chance.randint(0, 3))]
    if kind == 6:
        return {text(chance): any_json(chance, depth - 1) for _ in range(chance.randint(0, 3))}
    return [None, chance.random() < 0.5, integer(chance, 63), integer(chance, 20) / 8, text(chance)][kind]


def avro(chance: random.Random) -> Any:
    return {"id": integer(chance, 63),
            "note": chance.choice([None, {"string": text(chance)}, {"shop.Gift": {"to": text(chance)}}]),
            "price": integer(chance, 20) / 8, "state": chance.choice(["NEW", "PAID"]),
            "tags": [integer(chance, 31) for _ in range(chance.randint(0, 2))],
            "extra": {text(chance): True} if chance.random() < 0.5 else {},
            "raw": data(chance).decode("latin-1"), "day": chance.randrange(30000), "total": chr(chance.randint(1, 127))}


def json_schema(chance: random.Random) -> Any:
    return {"note": chance.choice([None, text(chance)]), "id": integer(chance, 63), "tags": [any_json(chance, 1)]}


def protobuf(chance: random.Random) -> Any:
    fields = {chance.choice(["order_id", "orderId"]): chance.choice([int, str])(integer(chance, 63)),
              "note": text(chance), "price": integer(chance, 20) / 8, "state": chance.choice(["NEW", "PAID", 1]),
              "tags": [integer(chance, 31) for _ in range(chance.randint(0, 2))], "extra": {text(chance): True},
              "raw": encode(data(chance)), "gift": {"to": text(chance)}}
    return {name: value for name, value in fields.items() if chance.random() < 0.7}


SCHEMAS = {"avro": AVRO, "jsonschema": JSON_SCHEMA, "protobuf": PROTOBUF}
GENERATORS: dict[str, Callable[[random.Random], Any]] = {
    "binary": lambda chance: encode(data(chance)),
    "json": any_json,
    "avro": avro,
    "jsonschema": json_schema,
    "protobuf": protobuf,
}
