"""A broker, a controller or both. Vltava and Apache Kafka run it from the same files."""

import contextlib
import secrets
import shutil
import signal
import struct
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from harness.environment import VLTAVA, Kind
from harness.expectations import expect, expect_equal
from harness.java import kafka_java
from harness.kafka_tools import KafkaTools
from harness.ports import reserve_address
from harness.server import Server, write_properties
from harness.waiting import MAX_DELAY_MS, TIMEOUT_SECONDS, outlasting

CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
STORAGE_TOOL = "kafka.tools.StorageTool"
# The base offset and the length at the start of a record batch.
BATCH_PREFIX = struct.Struct(">qi")
# For clusters that do not test the failover from a silent node. By default, a stall of 0.8 s fences a broker or elects
# a new controller, and a repeated CreateTopics can then fail with TOPIC_ALREADY_EXISTS. Kills are noticed at once.
SLOW_FAILOVER = {"vltava.failure.detection.timeout.ms": outlasting(4000),
                 "vltava.fitness.timeout.ms": outlasting(10000),
                 "controller.quorum.fetch.timeout.ms": outlasting(5000)}

# Keys and values, or the lines of a server.properties. The value None removes a key.
Settings = Mapping[str, object] | str


def new_cluster_id() -> str:
    # The last of 22 base64 digits has only two bits of the UUID.
    return secrets.token_hex(11)[:21] + "A"


def as_mapping(settings: Settings) -> Mapping[str, object]:
    if not isinstance(settings, str):
        return settings
    return dict(line.split("=", 1) for line in settings.splitlines() if line and not line.startswith("#"))


class Node(Server):
    """Call `configure` and `format` before the first start. `kind` may change while the node is stopped."""

    def __init__(self, name: str, folder: Path, node_id: int = 1, kind: Kind = Kind.VLTAVA,
                 roles: str = "broker,controller") -> None:
        super().__init__(name, folder)
        self.id = node_id
        self.kind = kind
        self.roles = roles
        self.is_broker = "broker" in roles
        self.is_controller = "controller" in roles
        self.controller = reserve_address()
        self.data = folder / f"{name}-data"
        self.properties = folder / f"{name}.properties"
        self.binary = VLTAVA
        self.jvm = kafka_java("-Xmx512m")
        # The nodes that a change through this one must reach. `Cluster` sets them.
        self.cluster_nodes: Sequence[Node] = [self]

    def listeners(self) -> list[str]:
        listeners = [f"PLAINTEXT://{self.address}"] if self.is_broker else []
        return listeners + ([f"CONTROLLER://{self.controller}"] if self.is_controller else [])

    def configure(self, *layers: Settings) -> None:
        """Writes the node's server.properties. A later layer overrides an earlier one."""
        settings: dict[str, object] = {
            "process.roles": self.roles,
            "node.id": self.id,
            "controller.listener.names": "CONTROLLER",
            "listeners": ",".join(self.listeners()),
            "log.dirs": self.data,
            # Its default port is fixed. Apache Kafka ignores the key.
            "vltava.metrics.listener": "",
        }
        for layer in layers:
            settings.update(as_mapping(layer))
        write_properties(self.properties, {key: value for key, value in settings.items() if value is not None})

    def format(self, *flags: str, cluster_id: str = CLUSTER_ID, by: Kind | None = None,
               tools: KafkaTools | None = None) -> None:
        """Formats an empty data directory with the node's own program, or `by` the other. `tools` saves a JVM."""
        shutil.rmtree(self.data, ignore_errors=True)
        words = ["format", "-t", cluster_id, "-c", str(self.properties), *flags]
        is_kafka = (by or self.kind) is Kind.KAFKA
        if is_kafka and tools:
            tools.output(STORAGE_TOOL, *words)
            return
        program = [*self.jvm, STORAGE_TOOL] if is_kafka else [str(self.binary)]
        done = subprocess.run([*program, *words], cwd=self.folder, capture_output=True, text=True, check=False,
                              timeout=TIMEOUT_SECONDS)
        expect(done.returncode == 0, f"cannot format {self}: {done.stdout}{done.stderr}")

    def command_line(self) -> list[str]:
        """The program of the node's current kind, unless `command` has been set."""
        program = [*self.jvm, "kafka.Kafka"] if self.kind is Kind.KAFKA else [str(self.binary), "serve"]
        return self.command or [*program, str(self.properties)]

    def stop(self) -> None:
        """Sends SIGTERM and expects a clean exit. A JVM reports that as 128 plus the signal number."""
        process = self.running()
        super().stop()
        clean = 128 + signal.SIGTERM if self.kind is Kind.KAFKA else 0
        expect_equal(f"the exit code of {self}", process.returncode, clean)

    def segments(self, partition: str) -> list[Path]:
        return sorted((self.data / partition).glob("*.log"))

    def batches(self, partition: str) -> list[bytes]:
        """The record batches in a replica's files, without Vltava's zero padding. The last may be incomplete."""
        batches = []
        for segment in self.segments(partition):
            # Retention or truncation may have deleted the segment.
            with contextlib.suppress(FileNotFoundError):
                data = segment.read_bytes()
                start = 0
                while start + BATCH_PREFIX.size <= len(data):
                    _, length = BATCH_PREFIX.unpack_from(data, start)
                    if length <= 0:
                        break
                    end = start + BATCH_PREFIX.size + length
                    batches.append(data[start:end])
                    start = end
        return batches


def voters(controllers: Sequence[Node]) -> dict[str, object]:
    """The setting of a static quorum."""
    return {"controller.quorum.voters": ",".join(f"{node.id}@{node.controller}" for node in controllers)}


def combined_settings(nodes: Sequence[Node]) -> dict[str, object]:
    """Settings for combined nodes with a static quorum, whose internal topics fit their number."""
    replicas = min(len(nodes), 3)
    return {
        **voters(nodes),
        "offsets.topic.replication.factor": replicas,
        "transaction.state.log.replication.factor": replicas,
        "transaction.state.log.min.isr": max(replicas - 1, 1),
        "group.initial.rebalance.delay.ms": 0,
        "transaction.abort.timed.out.transaction.cleanup.interval.ms": 500,
        # A busy machine must not fence a broker.
        "broker.session.timeout.ms": 90000,
        # With the default timeouts, injected stalls cause one failover after another.
        **(SLOW_FAILOVER if MAX_DELAY_MS and len(nodes) > 1 else {}),
    }


class SingleNode(Node):
    """A formatted Vltava node that is a cluster of its own. It creates topics on demand."""

    def __init__(self, folder: Path, settings: Mapping[str, object] | None = None, name: str = "node") -> None:
        super().__init__(name, folder)
        small = {"offsets.topic.num.partitions": 2, "transaction.state.log.num.partitions": 2}
        self.configure(combined_settings([self]), small, settings or {})
        self.format(cluster_id=new_cluster_id())
