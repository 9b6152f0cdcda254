"""The inputs of the converters and transforms."""

import json
import struct
from typing import Any

Schema = dict[str, Any]
# A schema, or None, and a payload, as in JsonConverter's envelope.
Sample = tuple[Schema | None, Any]


def of(kind: str, **more: Any) -> Schema:
    return {"type": kind, **more}


def fields(more: Schema | None = None, /, **members: Schema) -> Schema:
    return of("struct", fields=[{**schema, "field": name} for name, schema in members.items()], **(more or {}))


def logical(kind: str, name: str, **more: Any) -> Schema:
    return of(kind, name=f"org.apache.kafka.connect.data.{name}", version=1, **more)


STRING, INT32 = of("string"), of("int32")
DECIMAL = logical("bytes", "Decimal", parameters={"scale": "2"})
DATE, TIME, TIMESTAMP = logical("int32", "Date"), logical("int32", "Time"), logical("int64", "Timestamp")
ORDER = fields(
    {"name": "shop.Order", "version": 3, "doc": "An order.", "parameters": {"origin": "test"}},
    id=INT32, text=of("string", optional=True, doc="Free text."), price=of("double", optional=True),
    flag=of("boolean", optional=True), at=TIMESTAMP, millis=of("int64", optional=True, default=86400000),
    day=of("string", optional=True), amount=DECIMAL, state=of("string", optional=True, default="new"),
    inner=fields({"optional": True, "name": "shop.Inner"}, a=INT32, b=of("string", default="b")),
    tags=of("array", items=STRING),
)
FULL = {"id": 300, "text": "12", "price": 1e10, "flag": True, "at": 1709168523400, "millis": 1709168523456,
        "day": "2024-02-29 01:02:03", "amount": "BNI=", "state": "paid", "inner": {"a": 1, "b": "x"},
        "tags": ["p", "q"]}
SPARSE: dict[str, Any] = {**dict.fromkeys(FULL), "id": -1, "at": -1, "amount": "+y4=", "tags": []}

# Transforms get each of these as the key and the value.
SHAPES: dict[str, Sample] = {
    "struct": (ORDER, FULL),
    "struct with nulls": (ORDER, SPARSE),
    "null struct": ({**ORDER, "optional": True}, None),
    "other struct": (fields(other=INT32), {"other": 1}),
    "map": (None, FULL),
    "map with nulls": (None, SPARSE),
    "other map": (None, {"other": 1}),
    "null": (None, None),
    "int64": (of("int64"), 1709168523456),
    "integer": (None, 70000),
    "double": (of("double", optional=True, default=1.5), -2.75),
    "string": (STRING, "42"),
    "date string": (None, "2024-02-29 01:02:03"),
    "boolean": (of("boolean"), True),
    "timestamp": (TIMESTAMP, 1709168523400),
    "date": (DATE, 19782),
    "bytes": (of("bytes"), "AP8="),
    "null with default": (of("int64", optional=True, default=7), None),
}

# Converters write each of these.
VALUES: dict[str, Sample] = {
    **SHAPES,
    "int8": (of("int8"), -128),
    "int16": (of("int16"), -32768),
    "int32": (INT32, 2147483647),
    "smallest int64": (of("int64"), -2**63),
    **{f"float {it}": (of("float"), it) for it in [0.1, 1e7, 1e-4, 3.4028235e38]},
    **{f"double {it}": (of("double"), it) for it in [0.0, 0.001, 1e-5, 9999999.0, 1e7, 1e21, 1.7976931348623157e308]},
    "fraction": (None, 0.5),
    "escapes": (STRING, 'q"\\/\b\f\n\r\t\x00\x1f\x7f é\u2028€😀'),
    "empty string": (STRING, ""),
    "empty bytes": (of("bytes"), ""),
    "null bytes": (of("bytes", optional=True), None),
    "null string": (of("string", optional=True), None),
    "decimal": (DECIMAL, "+y4="),
    "small decimal": (logical("bytes", "Decimal", parameters={"scale": "10"}), "AQ=="),
    "decimal with negative scale": (logical("bytes", "Decimal", parameters={"scale": "-3"}), "AIA="),
    "time": (TIME, 3723004),
    "timestamp at midnight": (TIMESTAMP, 1709164800000),
    "array": (of("array", items=of("string", optional=True)), ['a"b', None, "c\\d"]),
    "plain array": (None, [1, "a", None, [True, 2.5], {"k": "v"}]),
    "string keys": (of("map", keys=STRING, values=INT32), {"a": 1}),
    "integer keys": (of("map", keys=INT32, values=STRING), [[1, "a"]]),
    "empty struct": (fields(), {}),
    "array of structs": (of("array", items=fields(a=INT32, b=of("string", optional=True))), [{"a": 1, "b": "x"}]),
    "defaults": (fields(a={**DECIMAL, "optional": True, "default": "BNI="}, b={**DATE, "optional": True, "default": 1},
                        c=of("array", items=INT32, optional=True, default=[1])), {"a": None, "b": None, "c": None}),
}


def envelope(schema: Schema | None, payload: Any) -> bytes:
    return json.dumps({"schema": schema, "payload": payload}).encode()


TEXTS = [
    "", " ", "null", "true", "FALSE", "0", "-129", "40000", "3000000000", "12345678901234567890", "007", "+5", "1.5",
    "1.0", "1e3", "0.1234567890123", "1e400", "NaN", " 12 ", "1,2", "12abc", "word", "two words", '"quoted"',
    '"a\\u00e9\\n"', "true story", "2024-02-29", "2024-02-30", "01:02:03.004Z", "2024-02-29T01:02:03.400Z",
    "2024-02-29T01:02:03Z", "[]", "[1,2]", "[1, 300]", '["a","b"]', '[1,"a"]', "[null,1]", "[1,", "{}", '{"a":1}',
    '{"a":1,"b":"x"}', '{"a":{"b":[1.5]}}', '{"a":1,"a":2}', "{1:2}", '{"a":1} x', "{'a':1}", "é€😀",
    "123e4567-e89b-12d3-a456-426614174000", "1.2.3", "-",
]

# Converters read each of these.
BYTES: dict[str, bytes | None] = {
    "null": None,
    **{f"text {text}": text.encode() for text in TEXTS},
    **{f"envelope of {name}": envelope(*sample) for name, sample in VALUES.items()},
    "envelope with a third key": b'{"schema":null,"payload":1,"more":2}',
    "envelope without a payload": b'{"schema":null}',
    "envelope of an unknown type": envelope(of("text"), "a"),
    "envelope of a wrong type": envelope(INT32, "a"),
    "envelope of a large int8": envelope(of("int8"), 300),
    "envelope of an integer as double": envelope(of("double"), 3),
    "envelope of a required null": envelope(INT32, None),
    "envelope of a numeric decimal": envelope(DECIMAL, 12.34),
    "envelope with a missing field": envelope(fields(a=INT32, b=of("int32", default=2)), {"a": 1}),
    "envelope with a missing required field": envelope(fields(a=INT32), {}),
    "envelope with an unknown field": envelope(fields(a=INT32), {"a": 1, "b": 2}),
    **{f"binary {form}": struct.pack(f">{form}", value)
       for form, value in [("?", True), ("h", -2), ("i", -3), ("q", -4), ("f", 1.5), ("d", -0.25)]},
}
