"""A consumer group of librdkafka that reads all topics and commits after each poll."""

import json
import random
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from crossing.readers.base import Deliveries, Reader
from crossing.servers import HEARTBEAT_MS, SESSION_MS, client_settings
from crossing.topics import Topic
from harness.environment import INTEROP
from harness.server import Server

PROTOCOLS: list[dict[str, object]] = [
    {"group.protocol": "consumer"},
    {"group.protocol": "classic", "session.timeout.ms": SESSION_MS, "heartbeat.interval.ms": HEARTBEAT_MS},
]


def member(reader: Reader, kind: str, settings: dict[str, object]) -> Server:
    """A process of `crossing.member`, in the group that is named after the reader."""
    process = Server(reader.name, reader.servers.folder)
    settings = client_settings(reader.servers.main) | {"group.id": reader.name} | settings
    process.command = [sys.executable, "-I", str(INTEROP / "crossing/member.py"), kind, json.dumps(settings),
                       *(it.name for it in reader.topics)]
    return process


class ConsumerGroup(Reader):
    def prepare(self, chance: random.Random) -> Server:
        protocol = chance.choice(PROTOCOLS)
        self.servers.note(f"  {self.name} uses the {protocol['group.protocol']} protocol")
        process = member(self, "consumer", {"enable.auto.commit": False, "auto.offset.reset": "earliest"} | protocol)
        self.deliveries = Deliveries(process)
        return process

    def collect(self) -> None:
        self.received.update(self.deliveries.read())

    @contextmanager
    def during_recreation(self, topic: Topic) -> Iterator[None]:
        # librdkafka keeps its position in a topic that has a new id.
        self.process.stop()
        yield
        self.process.spawn()
