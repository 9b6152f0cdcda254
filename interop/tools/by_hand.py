"""Batches that no client library would send."""

import socket
import struct

from harness.waiting import TIMEOUT_SECONDS


def crc32c(data):
    code = 0xFFFFFFFF
    for byte in data:
        code ^= byte
        for _ in range(8):
            code = code >> 1 ^ (0x82F63B78 if code & 1 else 0)
    return code ^ 0xFFFFFFFF


def write_by_hand(servers, topic, written_ms, transactional=False, sequence=0):
    """Writes a record to partition 0, of a producer that no coordinator knows. Returns the error's code and the offset."""
    attributes, producer = 0x10 * transactional, 4711
    # No key, an empty value, no headers.
    record = b"\x0c\x00\x00\x00\x01\x00\x00"
    checked = struct.pack(">hiqqqhii", attributes, 0, written_ms, written_ms, producer, 0, sequence, 1) + record
    batch = struct.pack(">iBI", 0, 2, crc32c(checked)) + checked
    batch = struct.pack(">qi", 0, len(batch)) + batch
    name = topic.encode()
    # Produce, version 8: a client and a transactional id, acks=all, one topic, one partition.
    request = struct.pack(">hhih5sh5shii", 0, 8, 1, 5, b"stray", 5, b"stray", -1, 10_000, 1)
    request += struct.pack(f">h{len(name)}siii", len(name), name, 1, 0, len(batch)) + batch
    host, port = servers.rsplit(":", 1)
    with socket.create_connection((host, int(port)), timeout=TIMEOUT_SECONDS) as connection, connection.makefile("rb") as answers:
        connection.sendall(struct.pack(">i", len(request)) + request)
        answer = answers.read(*struct.unpack(">i", answers.read(4)))
    # In front of the error stand the request's number, the topic, and the partition's number.
    return struct.unpack_from(">hq", answer, 4 + 4 + 2 + len(name) + 4 + 4)
