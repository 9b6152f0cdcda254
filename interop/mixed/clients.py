"""Producers and consumers on librdkafka. Record values are text."""

import contextlib
from collections.abc import Iterator, Sequence
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition

from harness.expectations import CheckError, expect_equal
from harness.node import Node
from harness.waiting import TIMEOUT_SECONDS, eventually


def settings(brokers: Sequence[Node], more: dict[str, Any]) -> dict[str, Any]:
    servers = ",".join(broker.address for broker in brokers)
    return {"bootstrap.servers": servers, "reconnect.backoff.max.ms": 200, "log_level": 2, **more}


class Writer:
    """A producer that waits for the acknowledgement of each write."""

    def __init__(self, brokers: Sequence[Node], more: dict[str, Any] | None = None) -> None:
        more = more or {"enable.idempotence": True}
        self.producer = Producer(settings(brokers, {"batch.num.messages": 20, **more}))

    def write(self, topic: str, partition: int, values: list[str]) -> None:
        errors: list[KafkaError | None] = []
        for value in values:
            self.producer.produce(topic, value.encode(), partition=partition,
                                  on_delivery=lambda error, _: errors.append(error))
        self.producer.flush(TIMEOUT_SECONDS)
        expect_equal(f"the results of writing to {topic}-{partition}", errors, [None] * len(values))


@contextlib.contextmanager
def consumer(brokers: Sequence[Node], group: str, more: dict[str, Any] | None = None) -> Iterator[Consumer]:
    common = {"group.id": group, "enable.auto.commit": False, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 50,
              "isolation.level": "read_committed"}
    client = Consumer(settings(brokers, {**common, **(more or {})}))
    try:
        yield client
    finally:
        client.close()


def value_of(message: Message) -> str:
    if message.error() is not None:
        raise CheckError(f"a consumer failed: {message.error()}")
    return (message.value() or b"").decode()


def expect_records(brokers: Sequence[Node], topic: str, partition: int, wanted: list[str]) -> None:
    """Reads a partition with read_committed. It must begin with exactly these values."""
    values: list[str] = []
    with consumer(brokers, "reader") as client:
        client.assign([TopicPartition(topic, partition, OFFSET_BEGINNING)])

        def has_all() -> bool:
            values.extend(value_of(message) for message in client.consume(1000, 0.05))
            return len(values) >= len(wanted)

        eventually(f"{len(wanted)} records can be read from {topic}-{partition}", has_all, True)
    expect_equal(f"the records of {topic}-{partition}", values, wanted)


def committed_offsets(brokers: Sequence[Node], group: str, topic: str) -> list[int]:
    """Returns the group's offsets in partitions 0 and 1."""
    with consumer(brokers, group) as client:
        found = client.committed([TopicPartition(topic, 0), TopicPartition(topic, 1)], TIMEOUT_SECONDS)
        return [partition.offset for partition in found]
