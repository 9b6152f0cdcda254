"""A share group that runs during a migration, with librdkafka's share consumer.

Every record must be delivered, and none may return after the broker confirmed its acceptance or rejection. Some records
are released once, so the stored state has gaps and delivery counts. With share.version 2, each confirmed rejection
must have a dead letter, unless Apache Kafka has logged that it dropped one.
"""

import itertools
import threading
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from confluent_kafka import AcknowledgeType, Consumer, KafkaException, Producer, ShareConsumer, TopicPartition

from harness.expectations import CheckError, expect_equal
from harness.metadata import await_metadata
from harness.node import Node
from harness.waiting import TIMEOUT_SECONDS, eventually, outlasting
from mixed.members import vltava

GROUP, TOPIC, DEAD_LETTERS = "workers", "jobs", "dlq.jobs"
PARTITIONS = 3
RELEASE_EVERY, REJECT_EVERY = 5, 7
ROUND_SECONDS = 0.1
COMMIT_SECONDS = outlasting(10_000) // 1000
DROPPED = b"Failed to write to DLQ, proceeding to ARCHIVED"
# A partition and an offset.
Position = tuple[int, int]


class ShareLoad:
    def __init__(self, brokers: Sequence[Node], has_dead_letters: bool) -> None:
        servers = ",".join(broker.address for broker in brokers)
        self.brokers, self.servers, self.has_dead_letters = brokers, servers, has_dead_letters
        self.client: dict[str, Any] = {"bootstrap.servers": servers, "log_level": 0, "reconnect.backoff.max.ms": 500}
        # These two hold values, because librdkafka reports no offset for a batch that a later response confirms.
        self.produced: set[bytes] = set()
        self.finished: set[bytes] = set()
        self.delivered: set[Position] = set()
        # The broker confirmed the final acknowledgement.
        self.confirmed: set[Position] = set()
        self.create(TOPIC, PARTITIONS)
        self.configure("share.auto.offset.reset=earliest")
        if has_dead_letters:
            self.create(DEAD_LETTERS, 1, "--config", "errors.deadletterqueue.group.enable=true")
            self.configure(f"errors.deadletterqueue.topic.name={DEAD_LETTERS}")
        self.stopped = threading.Event()
        self.pool = ThreadPoolExecutor(1)
        self.worker = self.pool.submit(self.work)

    def admin(self, *words: object) -> None:
        vltava(*words, "--bootstrap-server", self.servers, "--timeout-ms", TIMEOUT_SECONDS * 1000)
        await_metadata(self.brokers)

    def create(self, topic: str, partitions: int, *flags: str) -> None:
        self.admin("topics", "create", topic, "--partitions", partitions, *flags)

    def configure(self, setting: str) -> None:
        self.admin("configs", "alter", "--group", GROUP, "--set", setting)

    def work(self) -> None:
        producer = Producer({**self.client, "enable.idempotence": True})
        with ShareConsumer({**self.client, "group.id": GROUP, "share.acknowledgement.mode": "explicit"}) as consumer:
            consumer.subscribe([TOPIC])
            values = (f"job-{number}" for number in itertools.count())
            while not self.stopped.wait(ROUND_SECONDS):
                for partition in range(PARTITIONS):
                    producer.produce(TOPIC, next(values), partition=partition, on_delivery=self.on_delivery)
                producer.poll(0)
                try:
                    self.consume(consumer)
                except KafkaException as error:
                    if error.args[0].fatal():
                        raise

    def on_delivery(self, error: object, message: Any) -> None:
        if error is None:
            self.produced.add(message.value())

    def consume(self, consumer: Any) -> None:
        final = set()
        for message in consumer.poll(ROUND_SECONDS):
            expect_equal("the error of a record", message.error(), None)
            position = (message.partition(), message.offset())
            if position in self.confirmed:
                raise CheckError(f"the share group got {position} again after a confirmed acknowledgement")
            if message.offset() % RELEASE_EVERY == 0 and position not in self.delivered:
                consumer.acknowledge(message, AcknowledgeType.RELEASE)
            else:
                is_rejected = message.offset() % REJECT_EVERY == 0
                consumer.acknowledge(message, AcknowledgeType.REJECT if is_rejected else AcknowledgeType.ACCEPT)
                final.add(position)
                self.finished.add(message.value())
            self.delivered.add(position)
        committed = {it.partition for it, error in consumer.commit_sync(COMMIT_SECONDS).items() if error is None}
        self.confirmed |= {position for position in final if position[0] in committed}

    def expect_progress(self) -> None:
        """Waits for all records so far, and for a new confirmed acknowledgement in every partition."""
        produced, confirmed = self.produced.copy(), self.confirmed.copy()

        def progress() -> tuple[int, set[bytes]]:
            if self.worker.done():
                self.worker.result()
            advanced = {partition for partition, _ in self.confirmed.copy() - confirmed}
            return len(advanced), produced - self.finished.copy()

        eventually("the share group's advancing partitions and missing records", progress, (PARTITIONS, set()))

    def expect_dead_letters(self) -> None:
        """Checks the rejections so far."""
        missing = {position for position in self.confirmed.copy() if position[1] % REJECT_EVERY == 0}
        consumer = Consumer({**self.client, "group.id": "unused", "enable.auto.commit": False})
        consumer.assign([TopicPartition(DEAD_LETTERS, 0, 0)])

        def remaining() -> set[Position]:
            for message in consumer.consume(1000, ROUND_SECONDS):
                headers: dict[str, Any] = dict(message.headers() or [])
                if headers:
                    missing.discard((int(headers["__dlq.errors.partition"]), int(headers["__dlq.errors.offset"])))
            dropped = sum(broker.log.read_bytes().count(DROPPED) for broker in self.brokers)
            return missing if len(missing) > dropped else set()

        try:
            eventually("the rejected records without a dead letter", remaining, set())
        finally:
            consumer.close()

    def finish(self) -> str:
        self.expect_progress()
        if self.has_dead_letters:
            self.expect_dead_letters()
        self.close()
        self.worker.result()
        return f"the share group acknowledged {len(self.finished)} records"

    def close(self) -> None:
        self.stopped.set()
        self.pool.shutdown()
