"""The processes of a mixed cluster and their files. Apache Kafka and Vltava get the same settings."""

import contextlib
import os
import struct
from collections.abc import Iterator, Sequence
from pathlib import Path

from harness.environment import AGAINST, INTEROP, IS_LONG, Kind
from harness.java import kafka_java
from harness.kafka_tools import KafkaTools
from harness.node import SLOW_FAILOVER, Node
from harness.server import log_tail
from harness.waiting import heartbeat_interval, outlasting

LOG_LINES = 12
METADATA_PARTITION = "__cluster_metadata-0"
SETTINGS = f"""\
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
auto.create.topics.enable=false
auto.leader.rebalance.enable=false
default.replication.factor=2
offsets.topic.num.partitions=4
offsets.topic.replication.factor=2
transaction.state.log.num.partitions=4
transaction.state.log.replication.factor=2
transaction.state.log.min.isr=1
group.initial.rebalance.delay.ms=0
group.consumer.min.heartbeat.interval.ms=200
group.consumer.heartbeat.interval.ms={heartbeat_interval(200)}
group.consumer.assignment.interval.ms=0
# A leader removes a paused follower from the ISR after 4 to 6 s, before the controller fences it.
replica.lag.time.max.ms={outlasting(4000)}
broker.session.timeout.ms={2 * outlasting(4000)}
broker.heartbeat.interval.ms={heartbeat_interval(500)}
replica.fetch.wait.max.ms=200
replica.fetch.backoff.ms=100
# A paused follower can still get the response to one fetch.
replica.fetch.max.bytes=4096
metadata.log.max.record.bytes.between.snapshots=4096
log.cleaner.dedupe.buffer.size=4194304
"""


def is_full(variable: str) -> bool:
    """Whether clusters run all their steps: with --long, or if this environment variable names them."""
    return IS_LONG or variable in os.environ


class MixedNode(Node):
    """A node that logs elections and replication. With `--against kafka`, Apache Kafka runs every node."""

    def __init__(self, folder: Path, cluster_name: str, node_id: int, kind: Kind, roles: str) -> None:
        super().__init__(f"{cluster_name}-{node_id}", folder, node_id, roles=roles)
        self.jvm = kafka_java("-Xms128m", "-Xmx384m", logging=INTEROP / "mixed/log4j2.xml")
        self.become(kind)

    def __str__(self) -> str:
        return f"{self.kind.value} {self.roles} {self.id}"

    def become(self, kind: Kind) -> None:
        """Chooses the program for the next start."""
        self.kind = Kind.KAFKA if AGAINST is Kind.KAFKA else kind

    def prepare(self, tools: KafkaTools, quorum: str, flags: list[str]) -> None:
        """Formats an empty directory with the node's own program. `quorum` is the line that names the controllers."""
        self.configure(quorum, SLOW_FAILOVER, SETTINGS, {"advertised.listeners": ",".join(self.listeners())})
        self.format(*flags, tools=tools)

    def has_snapshot(self) -> bool:
        """Whether the metadata log has a snapshot other than the one that formatting writes at offset 0."""
        return any(int(file.name.split("-")[0]) > 0 for file in (self.data / METADATA_PARTITION).glob("*.checkpoint"))

    def started_from_snapshot(self) -> bool:
        """Whether the metadata log begins after offset 0. In a new directory only a downloaded snapshot causes that."""
        batches = self.batches(METADATA_PARTITION)
        return self.has_snapshot() and bool(batches) and struct.unpack_from(">q", batches[0])[0] > 0


@contextlib.contextmanager
def closing_nodes(nodes: Sequence[Node]) -> Iterator[None]:
    """Kills the nodes after a block, which may add to them. If it fails, the ends of their logs are printed first."""
    try:
        yield
    except Exception:
        for node in nodes:
            print(f"  {node}, {node.log}:\n{log_tail(node.log, LOG_LINES)}")
        raise
    finally:
        for node in nodes:
            node.close()
