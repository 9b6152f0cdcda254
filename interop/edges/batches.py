"""A record batch as a struct, so that its fields get edge values like those of a request."""

import struct
from typing import Any

from edges.codec import Field, Struct, varint

HEADER = Field("Headers", "[]{}", fields=[Field("Key", "string"), Field("Value", "bytes")])
RECORD = Field("Records", "[]{}", fields=[Field("Attributes", "int8"), Field("TimestampDelta", "int64"),
                                          Field("OffsetDelta", "int32"), Field("Key", "bytes"),
                                          Field("Value", "bytes"), HEADER])
BEFORE_CRC = {"BaseOffset": "int64", "PartitionLeaderEpoch": "int32", "Magic": "int8"}
AFTER_CRC = {"Attributes": "int16", "LastOffsetDelta": "int32", "BaseTimestamp": "int64", "MaxTimestamp": "int64",
             "ProducerId": "int64", "ProducerEpoch": "int16", "BaseSequence": "int32", "Count": "int32"}
BATCH_FIELDS = [*(Field(name, kind) for name, kind in (BEFORE_CRC | AFTER_CRC).items()), RECORD]
# The base offset, the length, the leader epoch, the magic byte and the CRC.
PREFIX = struct.Struct(">qiibI")
CHECKED = struct.Struct(">hiqqqhii")
# The length counts the bytes after itself.
LENGTH_END = 12
TRANSACTIONAL = 0x10
CONTROL = 0x20


def crc_of_byte(value: int) -> int:
    for _ in range(8):
        value = value >> 1 ^ (0x82F63B78 if value & 1 else 0)
    return value


CRC_TABLE = [crc_of_byte(byte) for byte in range(256)]


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc = CRC_TABLE[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def zigzag(number: int) -> bytes:
    return varint(number << 1 ^ number >> 63)


def sized(value: str | bytes | None) -> bytes:
    data = value.encode() if isinstance(value, str) else value
    return zigzag(-1) if data is None else zigzag(len(data)) + data


def batch(timestamp: int, **changes: Any) -> Struct:
    """Two records, one millisecond apart."""
    records = [{"Attributes": 0, "TimestampDelta": index, "OffsetDelta": index, "Key": b"key", "Value": b"value",
                "Headers": [{"Key": "name", "Value": b"content"}]} for index in range(2)]
    return {"BaseOffset": 0, "PartitionLeaderEpoch": -1, "Magic": 2, "Attributes": 0, "LastOffsetDelta": 1,
            "BaseTimestamp": timestamp, "MaxTimestamp": timestamp + 1, "ProducerId": -1, "ProducerEpoch": -1,
            "BaseSequence": -1, "Count": 2, "Records": records, **changes}


def encode_record(record: Struct) -> bytes:
    headers = record["Headers"]
    parts = [struct.pack(">b", record["Attributes"]), zigzag(record["TimestampDelta"]), zigzag(record["OffsetDelta"]),
             sized(record["Key"]), sized(record["Value"]), zigzag(-1 if headers is None else len(headers))]
    parts += [sized(header["Key"]) + sized(header["Value"]) for header in headers or []]
    return sized(b"".join(parts))


def encode_batch(values: Struct) -> bytes:
    """The length and the CRC are always right."""
    checked = CHECKED.pack(*(values[name] for name in AFTER_CRC))
    checked += b"".join(map(encode_record, values["Records"] or []))
    length = PREFIX.size - LENGTH_END + len(checked)
    prefix = PREFIX.pack(values["BaseOffset"], length, values["PartitionLeaderEpoch"], values["Magic"], crc32c(checked))
    return prefix + checked


def decode_batches(data: bytes) -> list[Struct]:
    """The complete batches, with their records as bytes. Clients ignore an incomplete one at the end."""
    batches = []
    while len(data) >= PREFIX.size:
        offset, length, epoch, magic, crc = PREFIX.unpack_from(data)
        if len(data) < LENGTH_END + length:
            break
        checked = data[PREFIX.size:LENGTH_END + length]
        values: Struct = dict(zip(AFTER_CRC, CHECKED.unpack_from(checked), strict=True))
        values |= {"BaseOffset": offset, "PartitionLeaderEpoch": epoch, "Magic": magic,
                   "IsCrcRight": crc == crc32c(checked), "Content": checked[CHECKED.size:]}
        batches.append(values)
        data = data[LENGTH_END + length:]
    return batches
