"""A cluster with a table service: writes samples to its topics, and checks their tables with both engines."""

import json
import os
import random
import subprocess
import time
from collections.abc import Iterable, Sequence
from typing import Any

import confluent_kafka

from harness.cluster import HEALTH, Cluster
from harness.environment import VLTAVA
from harness.expectations import expect
from harness.topics import await_leaders, position
from harness.waiting import TIMEOUT_SECONDS, wait_for
from mirrors.support import vltava
from registry.registries import call
from tables.engines import Engines
from tables.expected import TOMBSTONE, Record, Sample, Slack, differences, instant, last_by_key
from tables.formats import Source

SEED = os.environ.get("SEED", "1")
KEYS = 12
# Timestamps span this, so that a commit has files of several days.
MAX_AGE_MS = 2 * 86_400_000
HEADERS: list[list[tuple[str, bytes | None]]] = [[], [], [("a", b"\xff"), ("a", None), ("", b"")]]
ENABLED = "vltava.table.enable=true"


class Topic:
    def __init__(self, name: str, partitions: int, is_upsert: bool) -> None:
        self.name = name
        self.partitions = partitions
        self.is_upsert = is_upsert
        self.chance = random.Random(f"{SEED} {name}")
        self.samples: dict[bytes | None, Sample] = {None: TOMBSTONE}
        # Records that the topic has lost, and that its table keeps.
        self.earlier: list[Record] = []


class Lake:
    """`url` is that of a table service."""

    def __init__(self, nodes: Cluster, url: str, engines: Engines) -> None:
        self.nodes = nodes
        self.url = url
        self.engines = engines
        self.settings = nodes.client_settings | {"reconnect.backoff.max.ms": 200, "log_level": 0}
        self.producer: Any = confluent_kafka.Producer(self.settings | {"enable.idempotence": True})

    def vltava(self, words: str) -> str:
        return vltava(self.nodes, words)

    def create(self, name: str, partitions: int = 2, is_upsert: bool = False,
               configs: Sequence[str] = (ENABLED,)) -> Topic:
        words = [*configs, *(["cleanup.policy=compact"] if is_upsert else [])]
        self.vltava(f"topics create {name} --partitions {partitions} {' '.join(f'--config {it}' for it in words)}")
        await_leaders(self.nodes, name, partitions)
        return Topic(name, partitions, is_upsert)

    def send(self, topic: Topic, samples: Iterable[Sample], partition: int | None = None, producer: Any = None,
             is_lasting: bool = False) -> None:
        """Writes the samples with random keys, headers and timestamps. No later record replaces a lasting one."""
        producer = producer if producer is not None else self.producer
        errors: list[object] = []
        for sample in samples:
            topic.samples[sample.value] = sample
            target = topic.chance.randrange(topic.partitions) if partition is None else partition
            # A key stays in its partition, because the random timestamps would not order its records.
            name = b"k%d-%d" % (target, topic.chance.randrange(KEYS))
            name += b"-lasting-%d" % len(topic.samples) if is_lasting else b""
            key = topic.chance.choice([name, *([] if topic.is_upsert else [None])])
            producer.produce(topic.name, sample.value, key, target,
                             timestamp=int(time.time() * 1000) - topic.chance.randrange(MAX_AGE_MS),
                             headers=topic.chance.choice(HEADERS), on_delivery=lambda error, _: errors.append(error))
        expect(producer.flush(TIMEOUT_SECONDS) == 0 and not any(errors), f"cannot write to {topic.name}: {errors}")

    def fill(self, topic: Topic, source: Source, count: int, producer: Any = None) -> None:
        """Each partition first gets a value that shows the types of all fields, because JSON's are inferred.

        Compaction must not remove that value before the table has read it.
        """
        for partition in range(topic.partitions):
            self.send(topic, [source.sample(is_full=True)], partition, producer, is_lasting=True)
        samples = [TOMBSTONE if topic.chance.random() < 0.15 else source.sample() for _ in range(count)]
        self.send(topic, samples, producer=producer)

    def log(self, topic: Topic) -> list[Record]:
        """The committed records, as librdkafka reads them."""
        own = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 20}
        consumer = confluent_kafka.Consumer(self.settings | own)
        waiting = set(range(topic.partitions))
        records = []

        def is_at_end() -> bool:
            message: Any
            for message in consumer.consume(10_000, 0.02):
                if not message.error():
                    records.append(Record(message.partition(), message.offset(), instant(message.timestamp()[1]),
                                          message.key(), message.value(), message.headers() or []))
                elif message.error().code() == confluent_kafka.KafkaError._PARTITION_EOF:
                    waiting.discard(message.partition())
            return not waiting

        try:
            consumer.assign([position(topic.name, it, confluent_kafka.OFFSET_BEGINNING) for it in waiting])
            wait_for(f"the end of {topic.name}", is_at_end)
        finally:
            consumer.close()
        return records

    def describe(self, name: str, url: str = "") -> dict[str, Any]:
        """The service's report on a table, or its error."""
        return dict(call(f"{url or self.url}/tables/{name}")[1])

    def await_records(self, topic: Topic, url: str = "") -> list[Record]:
        """Waits until the service reports that the table has the topic's records, and returns them."""
        records = self.log(topic)
        ends = {it.partition: it.offset + 1 for it in records}

        def is_done(table: dict[str, Any]) -> bool:
            offsets = {it["partition"]: it for it in table.get("partitions", [])}
            # After a restore, a table's offset is beyond the end until it has noticed the truncation.
            return all(it in offsets and end <= (offsets[it]["offset"] or 0) <= (offsets[it]["end"] or 0)
                       for it, end in ends.items())

        wait_for(f"the offsets {ends} in {topic.name}", lambda: self.describe(topic.name, url), until=is_done)
        return records

    def verify(self, *topics: Topic) -> None:
        """Both engines must read exactly the committed records, or the last of each key."""
        for topic in topics:
            records = [*topic.earlier, *self.await_records(topic)]
            expect(records, f"{topic.name} has no records")
            wanted = last_by_key(records) if topic.is_upsert else records
            for engine, rows, slack in [("PyIceberg", self.engines.pyiceberg_rows(topic.name), Slack.EMPTY_FOR_NULL),
                                        ("DuckDB", self.engines.duckdb_rows(topic.name), Slack.NONE)]:
                found = list(differences(wanted, topic.samples, rows, slack))
                heading = f"{engine} finds {len(found)} faults in {topic.name} with SEED={SEED}"
                expect(not found, "\n".join([heading, *found[:4]]))

    def conditions(self, topic: Topic) -> dict[str, dict[str, Any]]:
        """By name, the conditions that `cluster health` reports for a topic's table."""
        command = [str(VLTAVA), *HEALTH, "--json", "-b", self.nodes.bootstrap]
        report = json.loads(subprocess.run(command, capture_output=True, check=False).stdout or "{}")
        conditions = [it for finding in report.get("findings", []) for it in finding.get("conditions", [])]
        return {it["name"]: it for it in conditions
                if it["name"].startswith("table-") and it["subject"].get("topic") == topic.name}

    def await_condition(self, topic: Topic, name: str) -> dict[str, Any]:
        return wait_for(name, lambda: self.conditions(topic), until=lambda found: name in found, max_delay=1)[name]

    def await_no_condition(self, topic: Topic) -> None:
        wait_for("the end of the conditions", lambda: self.conditions(topic), until=lambda it: not it, max_delay=1)

    def apply_remedy(self, topic: Topic, name: str, verb: str) -> None:
        """Runs the command `vltava tables VERB` that a condition prints."""
        pieces = self.await_condition(topic, name)["remedy"].split("`")
        [command] = [it for it in pieces if it.startswith(f"vltava tables {verb}")]
        subprocess.run([VLTAVA, *command.split()[1:]], stdin=subprocess.DEVNULL, check=True)
        self.await_no_condition(topic)
