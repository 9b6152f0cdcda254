"""Requests to one chosen broker. Client libraries pick the broker themselves, so they cannot test forwarding."""

import socket
import struct
from dataclasses import dataclass
from typing import Any

from harness.waiting import TIMEOUT_SECONDS

NONE, REQUEST_TIMED_OUT, TOPIC_ALREADY_EXISTS = 0, 7, 36
CLUSTER_AUTHORIZATION_FAILED, ILLEGAL_SASL_STATE = 31, 34
GROUP, TRANSACTION = 0, 1
TOPIC_RESOURCE = 2
FINALIZED_FEATURES_EPOCH_TAG = 1
METADATA_TOPIC = b"__cluster_metadata"
MEMBER_ID = "AAAAAAAAAAAAAAAAAAAAAg"


@dataclass
class Partition:
    """A partition in a Metadata response."""

    leader: int
    isr: set[int]


class Response:
    """Reads the fields of a response in order."""

    def __init__(self, data: bytes) -> None:
        self.data = data
        self.position = 0

    def fields(self, layout: str) -> tuple[Any, ...]:
        values = struct.unpack_from(f">{layout}", self.data, self.position)
        self.position += struct.calcsize(f">{layout}")
        return values

    def int16(self) -> int:
        return int(self.fields("h")[0])

    def int32(self) -> int:
        return int(self.fields("i")[0])

    def varint(self) -> int:
        byte = int(self.fields("B")[0])
        return byte if byte < 0x80 else byte - 0x80 + (self.varint() << 7)

    def tagged_fields(self) -> dict[int, bytes]:
        fields = {}
        for _ in range(self.varint()):
            tag = self.varint()
            fields[tag] = self.fields(f"{self.varint()}s")[0]
        return fields

    def int32s(self) -> list[int]:
        return list(self.fields(f"{self.int32()}i"))

    def string(self) -> str:
        return bytes(self.fields(f"{max(self.int16(), 0)}s")[0]).decode()


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def int32(number: int) -> bytes:
    return struct.pack(">i", number)


def array(*items: bytes) -> bytes:
    return int32(len(items)) + b"".join(items)


NULL_ARRAY = int32(-1)
TIMEOUT = int32(TIMEOUT_SECONDS * 1000)


def call(port: int, key: int, version: int, body: bytes) -> Response:
    """Sends one request on a new connection and returns the response after its correlation id."""
    request = struct.pack(">hhi", key, version, 1) + string("interop") + body
    with socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS) as connection:
        connection.sendall(int32(len(request)) + request)
        with connection.makefile("rb") as stream:
            length = stream.read(4)
            if len(length) < 4:
                raise ConnectionError(f"port {port} closed the connection after a request with API key {key}")
            return Response(stream.read(int.from_bytes(length))[4:])


def metadata(port: int) -> tuple[set[int], dict[str, list[Partition]]]:
    """Returns the unfenced brokers and all topics, as this broker sees them."""
    response = call(port, 3, 1, NULL_ARRAY)
    brokers = set()
    for _ in range(response.int32()):
        brokers.add(response.int32())
        _host, _port, _rack = response.string(), response.int32(), response.string()
    _controller = response.int32()
    topics = {}
    for _ in range(response.int32()):
        _error, name, _is_internal = response.int16(), response.string(), response.fields("?")
        partitions = {}
        for _ in range(response.int32()):
            _error, index, leader = response.fields("hii")
            _replicas = response.int32s()
            partitions[index] = Partition(leader, set(response.int32s()))
        topics[name] = [partitions[index] for index in sorted(partitions)]
    return brokers, topics


def metadata_offset(port: int) -> int:
    """Returns the offset of the last metadata record that the broker has applied, or -1.

    Both programs report it as the epoch of the finalized features in ApiVersions, which needs no SASL login.
    """
    response = call(port, 18, 3, b"\0" + compact("interop") + compact("1") + b"\0")
    _error = response.int16()
    for _ in range(response.varint() - 1):
        _key_and_versions, _tags = response.fields("hhh"), response.tagged_fields()
    _throttle = response.int32()
    epoch = response.tagged_fields().get(FINALIZED_FEATURES_EPOCH_TAG)
    return int.from_bytes(epoch, signed=True) if epoch else -1


def brokers(port: int) -> set[int]:
    return metadata(port)[0]


def partitions(port: int, topic: str) -> list[Partition] | None:
    return metadata(port)[1].get(topic)


def leads(port: int, topic: str, partition: int) -> bool:
    """Whether the broker serves ListOffsets. Apache Kafka names itself in Metadata earlier, and until it is ready it
    can reject a producer's first batch and accept the second."""
    response = call(port, 2, 1, int32(-1) + array(string(topic) + array(struct.pack(">iq", partition, -1))))
    _count, _name = response.int32(), response.string()
    return int(response.fields("iih")[2]) == NONE


def find_coordinator(port: int, key_type: int, key: str) -> int:
    """Returns the node id, or -1 after an error."""
    response = call(port, 10, 1, string(key) + bytes([key_type]))
    _throttle, error, _message = response.int32(), response.int16(), response.string()
    return response.int32() if error == NONE else -1


def coordinates(port: int, group: str) -> bool:
    """Whether the broker has loaded the group's offsets. The error code ends an OffsetFetch response."""
    return int.from_bytes(call(port, 9, 2, string(group) + array()).data[-2:]) == NONE


def describe_quorum(port: int) -> tuple[int, int, int]:
    """Returns the error code, the active controller's id and its high watermark. Both are -1 after an error."""
    # DescribeQuorum has flexible versions only: lengths are one more than the count, and 0 ends the tagged fields.
    topic = bytes([len(METADATA_TOPIC) + 1]) + METADATA_TOPIC + b"\2" + int32(0) + b"\0\0"
    response = call(port, 55, 0, b"\0\2" + topic + b"\0")
    if (error := response.fields("xh")[0]) != NONE:
        return error, -1, -1
    _index, error, leader, _epoch, high_watermark = response.fields(f"xx{len(METADATA_TOPIC)}xxihiiq")
    return (NONE, leader, high_watermark) if error == NONE else (error, -1, -1)


def quorum_leader(port: int) -> int:
    """Returns the node id of the active controller, or -1 after an error."""
    return describe_quorum(port)[1]


def topic_error(response: Response) -> int:
    """Returns the error code of the only topic in a response that has a throttle time and an array of topics."""
    _throttle, _count, _name = response.int32(), response.int32(), response.string()
    return response.int16()


def create_topic(port: int, name: str, assignments: list[list[int]]) -> int:
    """Creates one partition for each list of replicas."""
    partitions = [int32(index) + array(*map(int32, replicas)) for index, replicas in enumerate(assignments)]
    topic = string(name) + struct.pack(">ih", -1, -1) + array(*partitions) + array()
    return topic_error(call(port, 19, 4, array(topic) + TIMEOUT + b"\0"))


def create_partitions(port: int, name: str, count: int) -> int:
    return topic_error(call(port, 37, 1, array(string(name) + int32(count) + NULL_ARRAY) + TIMEOUT + b"\0"))


def delete_topic(port: int, name: str) -> int:
    return topic_error(call(port, 20, 3, array(string(name)) + TIMEOUT))


def delete_records(port: int, topic: str, offset: int) -> int:
    """Moves the log start offset of partition 0 on the leader, without waiting for the followers."""
    response = call(port, 21, 1, array(string(topic) + array(struct.pack(">iq", 0, offset))) + int32(1))
    _throttle, _count, _name = response.int32(), response.int32(), response.string()
    return int(response.fields("iiqh")[3])


def set_config(port: int, topic: str, key: str, value: str) -> int:
    resource = bytes([TOPIC_RESOURCE]) + string(topic) + array(string(key) + b"\0" + string(value))
    return int(call(port, 44, 0, array(resource) + b"\0").fields("iih")[2])


def config(port: int, topic: str, key: str) -> str | None:
    """Returns the value of a topic's setting, or None after an error."""
    response = call(port, 32, 1, array(bytes([TOPIC_RESOURCE]) + string(topic) + array(string(key))) + b"\0")
    if response.fields("iih")[2] != NONE:
        return None
    _message, _type, _topic = response.string(), response.fields("b"), response.string()
    _count, _key = response.int32(), response.string()
    return response.string()


def elect_preferred_leaders(port: int) -> int:
    """Returns the top-level error code of a preferred election in all partitions."""
    return int(call(port, 43, 1, b"\0" + NULL_ARRAY + TIMEOUT).fields("ih")[1])


def compact(text: str) -> bytes:
    return bytes([len(text) + 1]) + text.encode()


def join_share_group(port: int, group: str, topic: str) -> int:
    """Sends the first ShareGroupHeartbeat of a member, and returns its error code."""
    find_coordinator(port, GROUP, group)
    member = compact(group) + compact(MEMBER_ID) + int32(0)
    return int(call(port, 76, 1, b"\0" + member + b"\0\2" + compact(topic) + b"\0").fields("xih")[1])


def join_streams_group(port: int, group: str, topic: str) -> int:
    """Sends the first StreamsGroupHeartbeat of a member whose topology reads one topic, and returns its error code."""
    member = compact(group) + compact(MEMBER_ID) + int32(0) + int32(0) + b"\0\0" + TIMEOUT
    # Five empty arrays follow the source topics.
    topology = b"\1" + int32(0) + b"\2" + compact("0") + b"\2" + compact(topic) + b"\1" * 5 + b"\0\0"
    # No tasks, a process id, no endpoint, no tags, no offsets, and no shutdown.
    rest = b"\1\1\1" + compact("process") + b"\xff\1\0\0\0"
    return int(call(port, 88, 0, b"\0" + member + topology + rest + b"\0").fields("xih")[1])
