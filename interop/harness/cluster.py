"""A cluster of combined nodes with a static quorum."""

import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cached_property, partial
from pathlib import Path
from typing import Any, Self

from harness import protocol
from harness.environment import Kind
from harness.metadata import await_metadata
from harness.node import Node, Settings, combined_settings, new_cluster_id
from harness.waiting import TIMEOUT_SECONDS, outlasting, wait_for

# The nodes share the disk of this machine, whose free space is no part of a test.
HEALTH = ("cluster", "health", "--ignore", "disk-low,disk-full")


class Cluster:
    """As a context manager, it starts its formatted nodes on entry and kills them on exit."""

    def __init__(self, name: str, folder: Path, brokers: Sequence[Node]) -> None:
        self.name = name
        self.folder = folder
        self.brokers = list(brokers)
        for broker in brokers:
            broker.cluster_nodes = self.brokers
        self.bootstrap = ",".join(broker.address for broker in brokers)
        self.client_settings: dict[str, Any] = {"bootstrap.servers": self.bootstrap, "log_level": 2}
        if len(brokers) > 1:
            # By default, librdkafka waits a minute for a paused broker.
            self.client_settings |= {"socket.timeout.ms": outlasting(3000),
                                     "topic.metadata.refresh.interval.ms": 1000}

    def format(self, *layers: Settings) -> None:
        cluster_id = new_cluster_id()
        for broker in self.brokers:
            broker.configure(combined_settings(self.brokers), *layers)
            # Apache Kafka starts on a directory that Vltava has formatted, which saves a JVM.
            broker.format(cluster_id=cluster_id, by=Kind.VLTAVA if broker.binary.is_file() else None)

    def start(self) -> None:
        """Starts the nodes that are down. Returns when all are unfenced, and serve the same metadata.

        A test in which a node stays down, or is used before it has joined, calls `Node.start`.
        """
        for broker in self.brokers:
            if broker.process is None:
                broker.spawn()
        for broker in self.brokers:
            broker.start()
        for broker in self.brokers:
            wait_for(f"{broker} to list all brokers", partial(self.lists_all_brokers, broker))
        await_metadata(self.brokers)

    def lists_all_brokers(self, broker: Node) -> bool:
        self.expect_running()
        return protocol.brokers(broker.port) == {it.id for it in self.brokers}

    def expect_running(self) -> None:
        for broker in self.brokers:
            broker.running()

    def is_healthy(self, broker: Node | None = None) -> bool:
        """Whether `vltava cluster health` succeeds on this broker, or on the first."""
        broker = broker or self.brokers[0]
        command = [str(broker.binary), *HEALTH, "-b", broker.address]
        return subprocess.run(command, capture_output=True, check=False).returncode == 0

    @cached_property
    def admin(self) -> Any:
        """librdkafka's admin client. It is imported late, because the runner and some suites do not install it."""
        from confluent_kafka.admin import AdminClient

        return AdminClient(self.client_settings)

    def topics(self) -> dict[str, Any]:
        return dict(self.admin.list_topics(timeout=TIMEOUT_SECONDS).topics)

    def is_in_sync(self) -> bool:
        """Whether all brokers are registered, and all replicas are in their ISRs."""
        from confluent_kafka import KafkaException

        try:
            metadata = self.admin.list_topics(timeout=outlasting(5000) / 1000)
        except KafkaException:
            return False
        partitions = [partition for topic in metadata.topics.values() for partition in topic.partitions.values()]
        return len(metadata.brokers) == len(self.brokers) and all(len(it.isrs) == len(it.replicas) for it in partitions)

    def close(self) -> None:
        for broker in self.brokers:
            broker.close()

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def replicated_topics(nodes: int) -> dict[str, object]:
    """Settings for topics that are created explicitly, with up to three replicas."""
    replicas = min(nodes, 3)
    return {"auto.create.topics.enable": "false", "default.replication.factor": replicas,
            "min.insync.replicas": max(replicas - 1, 1)}


@contextmanager
def cluster(name: str, folder: Path, settings: Mapping[str, object], nodes: int = 1,
            kind: Kind = Kind.VLTAVA) -> Iterator[Cluster]:
    """Runs a cluster with small internal topics during a block. The ids of its brokers are their indexes."""
    brokers = [Node(f"{name}-node-{number}", folder, number, kind) for number in range(nodes)]
    formatted = Cluster(name, folder, brokers)
    formatted.format(replicated_topics(nodes), {
        "group.streams.initial.rebalance.delay.ms": 0,
        "offsets.topic.num.partitions": 3,
        "transaction.state.log.num.partitions": 3,
    }, settings)
    with formatted as started:
        wait_for(f"the ISRs of {name}", started.is_in_sync)
        yield started
