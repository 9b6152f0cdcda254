"""One side of the comparison: a worker, with names of its own on the common node."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, NamedTuple

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition

from connect.servers import Postgres, Worker
from harness.expectations import CheckError
from harness.node import Node
from harness.waiting import TIMEOUT_SECONDS, wait_for

# What one side has observed, by the name of the case. The values are JSON.
Observations = dict[str, Any]


class Record(NamedTuple):
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, Any]]
    timestamp: int
    topic: str = ""


@dataclass
class Observer:
    # Starts the names of this side's connectors, topics, files, slots and database.
    tag: str
    worker: Worker
    node: Node

    def text(self, data: bytes | None) -> str | None:
        """Bytes as text that does not depend on the side."""
        return None if data is None else data.decode(errors="backslashreplace").replace(self.tag, "side")

    def show(self, record: Record) -> dict[str, Any]:
        return {"topic": record.topic.replace(self.tag, "side"), "key": self.text(record.key),
                "value": self.text(record.value), "headers": [[key, self.text(value)] for key, value in record.headers]}

    def write(self, topic: str, records: Iterable[Record]) -> None:
        producer = Producer({"bootstrap.servers": self.node.address, "enable.idempotence": True})
        for record in records:
            producer.produce(topic, record.value, record.key, headers=record.headers, timestamp=record.timestamp)
        if producer.flush(TIMEOUT_SECONDS):
            raise CheckError(f"cannot write to {topic}")

    def read(self, prefix: str) -> list[Record]:
        """All records of the topics whose names start with `prefix`. Each topic has one partition."""
        consumer = Consumer({"bootstrap.servers": self.node.address, "group.id": "reader", "enable.auto.commit": False,
                             "enable.partition.eof": True, "fetch.wait.max.ms": 20})
        try:
            topics = {name for name in consumer.list_topics(timeout=TIMEOUT_SECONDS).topics if name.startswith(prefix)}
            consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING) for topic in topics])
            records = []
            while topics:
                message = consumer.poll(TIMEOUT_SECONDS)
                error = message and message.error()
                if message is None or (error and error.code() != KafkaError._PARTITION_EOF):
                    raise CheckError(f"cannot read {topics}: {error}")
                if error:
                    topics.discard(str(message.topic()))
                else:
                    headers: Any = message.headers() or []
                    records.append(Record(message.key(), message.value(), headers, message.timestamp()[1],
                                          str(message.topic())))
            return records
        finally:
            consumer.close()

    def wait_for_offset(self, connector: str, offset: dict[str, int]) -> None:
        """Waits until a connector has stored this offset."""
        self.wait_until_stored(connector, str(offset), lambda stored: offset.items() <= stored.items())

    def wait_for_lsn(self, connector: str, lsn: int) -> None:
        """Waits until Kafka has the records of all changes before this LSN. A later one must have a record.

        A later record in another topic does not show that, because a producer keeps the order only within a partition.
        """
        self.wait_until_stored(connector, f"the LSN {lsn}", lambda stored: stored.get("lsn", 0) >= lsn)

    def wait_until_stored(self, connector: str, what: str, matches: Callable[[dict[str, Any]], bool]) -> None:
        def is_stored() -> bool:
            self.check_has_not_failed(connector)
            stored = self.worker.call("GET", f"/connectors/{connector}/offsets")["offsets"]
            return any(matches(entry["offset"] or {}) for entry in stored)

        wait_for(f"{connector} to store {what}", is_stored)

    def check_has_not_failed(self, connector: str) -> None:
        if "FAILED" in self.worker.states(connector):
            raise CheckError(f"{connector} failed: {self.worker.call('GET', f'/connectors/{connector}/status')}")


@dataclass
class Side(Observer):
    postgres: Postgres
