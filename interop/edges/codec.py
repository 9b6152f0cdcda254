"""Encodes and decodes any message of the protocol table, as dictionaries with the table's field names.

It checks nothing, so it also writes what no client would: a null in any field, or bytes in place of a string.
"""

import io
import re
import struct
from dataclasses import dataclass, field
from typing import Any

from harness.environment import ROOT

TABLE = ROOT / "crates/protocol/schema/protocol.txt"
NUMBERS = {"bool": "B", "int8": "b", "int16": "h", "uint16": "H", "int32": "i", "int64": "q", "float64": "d"}
ZERO_UUID = bytes(16)
LAST_VERSION = 0x7FFF

Struct = dict[str, Any]


def version_range(text: str) -> range:
    """Parses `3`, `3-5`, `3+` or `none`."""
    if text == "none":
        return range(0)
    first, _, last = text.rstrip("+").partition("-")
    return range(int(first), (LAST_VERSION if text.endswith("+") else int(last or first)) + 1)


@dataclass
class Field:
    name: str
    type: str
    versions: range = range(LAST_VERSION + 1)
    nullable: range = range(0)
    tag: int | None = None
    default_text: str = ""
    fields: list["Field"] = field(default_factory=list)

    def element(self) -> "Field":
        return Field(self.name, self.type.removeprefix("[]"), fields=self.fields)

    def children(self, version: int) -> list["Field"]:
        return [child for child in self.fields if version in child.versions]

    def default(self) -> Any:
        if self.default_text == "null":
            return None
        if self.type == "bool":
            return int(self.default_text == "true")
        if self.type in NUMBERS:
            return int(self.default_text or "0", 0)
        if self.type.startswith("[]"):
            return []
        return {"string": "", "uuid": ZERO_UUID, "{}": {}}.get(self.type, b"")


@dataclass
class Message:
    key: int
    body: Field
    flexible: range


def parse_field(line: str) -> Field:
    name, kind, versions, *rest = line.split(maxsplit=3)
    parsed = Field(name, kind, version_range(versions))
    for attribute in "".join(rest).split(";"):
        match attribute.split():
            case ["null", nullable]:
                parsed.nullable = version_range(nullable)
            case ["tag", number, _]:
                parsed.tag = int(number)
            case ["default", value]:
                parsed.default_text = value
    return parsed


def read_table() -> dict[str, Message]:
    """The requests and responses, without Vltava's private fields."""
    messages = {}
    # The struct at each level of indentation. It is empty in a message that is neither a request nor a response.
    parents: list[Field] = []
    for line in TABLE.read_text().splitlines():
        if not line or line.lstrip().startswith("#") or re.search(r" private \d", line):
            continue
        if found := re.match(r"(\d+) (\w+) .*flexible (\S+)", line):
            parents = [Field(found[2], "{}")]
            messages[found[2]] = Message(int(found[1]), parents[0], version_range(found[3]))
        elif not line.startswith(" "):
            parents = []
        elif parents:
            depth = (len(line) - len(line.lstrip())) // 2
            parents[depth:] = [parse_field(line)]
            parents[depth - 1].fields.append(parents[depth])
    return messages


MESSAGES = read_table()


def varint(number: int) -> bytes:
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)


@dataclass
class Encoder:
    version: int
    is_flexible: bool

    def length(self, value: Any, layout: str) -> bytes:
        length = -1 if value is None else len(value)
        return varint(length + 1) if self.is_flexible else struct.pack(layout, length)

    def value(self, spec: Field, value: Any) -> bytes:
        if spec.type in NUMBERS:
            return struct.pack(f">{NUMBERS[spec.type]}", value)
        if spec.type == "uuid":
            return bytes(value)
        if spec.type == "{}":
            if self.version not in spec.nullable:
                return self.struct(spec, value)
            return b"\xff" if value is None else b"\1" + self.struct(spec, value)
        if spec.type.startswith("[]"):
            element = spec.element()
            return self.length(value, ">i") + b"".join(self.value(element, item) for item in value or [])

        data = value.encode() if isinstance(value, str) else value
        return self.length(data, ">h" if spec.type == "string" else ">i") + (data or b"")

    def struct(self, spec: Field, values: Struct) -> bytes:
        """A missing field has its default. Values that the version has no field for are left out."""
        plain = []
        tagged = []
        for child in spec.children(self.version):
            if child.tag is None:
                plain.append(self.value(child, values.get(child.name, child.default())))
            elif child.name in values:
                data = self.value(child, values[child.name])
                tagged.append(varint(child.tag) + varint(len(data)) + data)
        return b"".join([*plain, varint(len(tagged)), *tagged] if self.is_flexible else plain)


@dataclass
class Decoder:
    stream: io.BytesIO
    version: int
    is_flexible: bool

    def number(self, layout: str) -> Any:
        return struct.unpack(f">{layout}", self.stream.read(struct.calcsize(layout)))[0]

    def varint(self) -> int:
        byte = int(self.number("B"))
        return byte if byte < 0x80 else byte - 0x80 + (self.varint() << 7)

    def value(self, spec: Field) -> Any:
        if spec.type in NUMBERS:
            return self.number(NUMBERS[spec.type])
        if spec.type == "uuid":
            return self.stream.read(16)
        if spec.type == "{}":
            return None if self.version in spec.nullable and self.number("b") < 0 else self.struct(spec)

        length = self.varint() - 1 if self.is_flexible else self.number("h" if spec.type == "string" else "i")
        if length < 0:
            return None
        if spec.type.startswith("[]"):
            element = spec.element()
            return [self.value(element) for _ in range(length)]
        data = self.stream.read(length)
        return data.decode() if spec.type == "string" else data

    def struct(self, spec: Field) -> Struct:
        """Unknown tagged fields are skipped."""
        children = spec.children(self.version)
        values = {child.name: self.value(child) for child in children if child.tag is None}
        for _ in range(self.varint() if self.is_flexible else 0):
            tag = self.varint()
            content = Decoder(io.BytesIO(self.stream.read(self.varint())), self.version, True)
            values |= {child.name: content.value(child) for child in children if child.tag == tag}
        return values


def encode_request(api: str, version: int, correlation_id: int, request: Struct) -> bytes:
    """The frame with its length. The entry `ClientId` goes into the header."""
    message = MESSAGES[f"{api}Request"]
    is_flexible = version in message.flexible
    client_id = Encoder(version, False).value(Field("ClientId", "string"), request.get("ClientId", "edges"))
    header = struct.pack(">hhi", message.key, version, correlation_id) + client_id + (b"\0" if is_flexible else b"")
    frame = header + Encoder(version, is_flexible).struct(message.body, request)
    return struct.pack(">i", len(frame)) + frame


def decode_response(api: str, version: int, data: bytes) -> Struct:
    """`data` starts after the correlation id."""
    message = MESSAGES[f"{api}Response"]
    decoder = Decoder(io.BytesIO(data), version, version in message.flexible)
    if api != "ApiVersions":
        decoder.struct(Field("the header's tagged fields", "{}"))
    response = decoder.struct(message.body)
    if rest := decoder.stream.read():
        raise ValueError(f"{len(rest)} bytes follow the response to {api} {version}")
    return response
