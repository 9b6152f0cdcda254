"""The Streams library counts the values of one topic exactly once. All values differ, so each count must be 1."""

import random
from collections import Counter

from crossing.readers.base import Reader, label
from crossing.servers import SESSION_MS
from crossing.topics import Topic
from crossing.violations import WrongRecords
from harness.server import Server
from harness.waiting import outlasting
from streams.programs import Instance, example

SETTINGS = {"processing.guarantee": "exactly_once_v2", "group.protocol": "streams", "commit.interval.ms": 1000,
            "transaction.timeout.ms": 2 * SESSION_MS, "request.timeout.ms": outlasting(10000),
            # The program cannot decode a tombstone.
            "deserialization.exception.handler": "continue"}
ONE = (1).to_bytes(8, "big").decode()


class StreamsApplication(Reader):
    def prepare(self, chance: random.Random) -> Server:
        self.topics = [chance.choice(self.topics)]
        application = self.topics[0].name.removesuffix(".input")
        self.output = f"{application}.output"
        self.servers.change(f"topics create {self.output}", done_if="already exists")
        # On a cluster with a store, a condition asks for this decision about the internal topics.
        backup = {"topic.diskless.enable": chance.choice(["true", "false"])}
        self.servers.note(f"  {self.name} reads {self.topics[0].name} with {backup}")
        return Instance(self.servers.main, example(), "word-count", application, self.name, SETTINGS | backup)

    def collect(self) -> None:
        results = self.servers.read(self.output)
        counts = Counter(it.key for it in results)
        if repeated := {it.key for it in results if it.value != ONE or counts[it.key] > 1}:
            raise WrongRecords(*(f"{self.name} has counted {label(it)} more than once" for it in sorted(repeated)))
        self.received = set(counts)

    def needs_fixed(self, topic: Topic) -> bool:
        # As in Kafka Streams, the internal topics have the input's number of partitions.
        return topic in self.topics
