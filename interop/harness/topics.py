"""Creates topics with Vltava's command line, and reads them with librdkafka."""

import subprocess
from typing import Any, NamedTuple, Self

import confluent_kafka
from confluent_kafka.admin import OffsetSpec  # type: ignore[attr-defined]

from harness.cluster import Cluster
from harness.environment import VLTAVA
from harness.expectations import expect
from harness.metadata import await_command
from harness.node import Node
from harness.server import Server
from harness.waiting import outlasting, wait_for


def command(node: Server, *arguments: str) -> str:
    """Runs a subcommand of `vltava` against a node, and returns its output once all brokers serve its change."""
    output = command_without_propagation(node, *arguments)
    if isinstance(node, Node):
        await_command(node.cluster_nodes, arguments)
    return output


def command_without_propagation(node: Server, *arguments: str) -> str:
    """Like `command`, for a test in which a running broker has stale metadata."""
    result = subprocess.run([VLTAVA, *arguments, "-b", node.address], capture_output=True, text=True, check=False)
    expect(result.returncode == 0, f"vltava {' '.join(arguments)} failed: {result.stderr}")
    return result.stdout


def create_topic(node: Server, topic: str, partitions: int = 1) -> None:
    command(node, "topics", "create", topic, "--partitions", str(partitions))


def client_settings(node: Server) -> dict[str, object]:
    return {"bootstrap.servers": node.address, "reconnect.backoff.max.ms": 200, "log_level": 2}


def consumer(node: Server, group: str = "reader", overrides: dict[str, Any] | None = None) -> Any:
    """A consumer of committed records that commits nothing by itself."""
    settings = {"group.id": group, "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 100}
    return confluent_kafka.Consumer(client_settings(node) | settings | (overrides or {}))


def position(topic: str, partition: int, offset: int = confluent_kafka.OFFSET_INVALID) -> Any:
    return confluent_kafka.TopicPartition(topic, partition, offset)


def await_leaders(nodes: Cluster, topic: str, partitions: int = 1) -> None:
    """Waits until the partitions serve ListOffsets to the cluster's own client, as after a recovery of their logs."""
    ends = {position(topic, number): OffsetSpec.latest() for number in range(partitions)}
    seconds = outlasting(5000) / 1000

    def is_served() -> bool:
        # librdkafka caches that a topic is unknown or has no leader, and ListOffsets does not refresh that entry.
        # A request for all topics does, and cannot create the topic.
        if topic not in nodes.admin.list_topics(timeout=seconds).topics:
            return False
        return all(it.exception() is None for it in nodes.admin.list_offsets(ends, request_timeout=seconds).values())

    wait_for(f"the leaders of {topic}", is_served, transient=(confluent_kafka.KafkaException,))


class Record(NamedTuple):
    partition: int
    offset: int
    key: bytes | None
    value: bytes | None


class Reader:
    """Follows the committed records of a topic from its beginning, also across restarts of the broker."""

    def __init__(self, node: Server, topic: str, partitions: int = 1, overrides: dict[str, Any] | None = None) -> None:
        self.topic = topic
        self.records: list[Record] = []
        self.next_offsets = dict.fromkeys(range(partitions), 0)
        self.consumer = consumer(node, overrides=overrides)
        self.consumer.assign([position(topic, partition, 0) for partition in range(partitions)])

    def read(self) -> list[Record]:
        """All records that have arrived so far."""
        for message in self.consumer.consume(100_000, 0):
            if not message.error():
                self.records.append(Record(message.partition(), message.offset(), message.key(), message.value()))
            elif message.error().code() == confluent_kafka.KafkaError._PARTITION_EOF:
                self.next_offsets[message.partition()] = message.offset()
        return self.records

    def read_to_end(self) -> list[Record]:
        """All records of a topic that has no writer any more."""

        def log_ends() -> dict[int, int]:
            return {it: self.consumer.get_watermark_offsets(position(self.topic, it), 30)[1]
                    for it in self.next_offsets}

        # librdkafka does not repeat the query when a leader has moved.
        ends = wait_for(f"the end offsets of {self.topic}", log_ends, transient=(confluent_kafka.KafkaException,))

        def is_at_end() -> bool:
            self.read()
            return all(self.next_offsets[partition] >= end for partition, end in ends.items())

        wait_for(f"the end of {self.topic}", is_at_end)
        return self.records

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.consumer.close()
