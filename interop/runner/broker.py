"""The common broker, which the client suites share."""

import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from harness.cluster import Cluster, replicated_topics
from harness.environment import Kind
from harness.expectations import expect
from harness.node import SLOW_FAILOVER, Node
from harness.waiting import heartbeat_interval

REMOVED_VERSION = "serving an API version that Apache Kafka 4 has removed"
SMALL_INTERNAL_TOPICS = {
    "offsets.topic.num.partitions": 5,
    "transaction.state.log.num.partitions": 5,
    "share.coordinator.state.topic.num.partitions": 5,
    "share.coordinator.state.topic.replication.factor": 1,
    "share.coordinator.state.topic.min.isr": 1,
}
# Each step of a rebalance waits for a heartbeat, and the default interval is 5 s.
# librdkafka uses the interval as the timeout of its heartbeats, so a shorter one would fail on a busy machine.
SHORT_HEARTBEATS = {f"group.{kind}.{key}": heartbeat_interval(1000) for kind in ("consumer", "streams")
                    for key in ("min.heartbeat.interval.ms", "heartbeat.interval.ms")}


@contextmanager
def common_broker(kind: Kind, binary: Path, nodes: int, settings: Mapping[str, object]) -> Iterator[Cluster]:
    """Runs nodes with empty data directories during a block. Raises `CheckError` if one exits by itself."""
    with tempfile.TemporaryDirectory(prefix="interop-") as name:
        brokers = [Node(f"broker-{number}", Path(name), number, kind) for number in range(1, nodes + 1)]
        for broker in brokers:
            broker.binary = binary
        cluster = Cluster("common", Path(name), brokers)
        cluster.format(replicated_topics(nodes), SMALL_INTERNAL_TOPICS, SHORT_HEARTBEATS, SLOW_FAILOVER, settings)
        with cluster:
            yield cluster
            cluster.expect_running()
            expect_current_versions(brokers)


def expect_current_versions(brokers: list[Node]) -> None:
    """Vltava also advertises versions that Apache Kafka 4 has removed. No current client may choose one."""
    for broker in brokers:
        lines = [line for line in broker.log.read_text(errors="replace").splitlines() if REMOVED_VERSION in line]
        expect(not lines, f"a client has chosen a removed API version: {lines[:3]}")
