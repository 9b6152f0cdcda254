"""Three brokers of either program, which advertise the relay's addresses to the clients under test."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from harness import protocol
from harness.cluster import Cluster
from harness.environment import Kind
from harness.expectations import expect_equal
from harness.metadata import await_metadata
from harness.node import Node, Settings, voters
from harness.ports import reserve_port
from harness.waiting import wait_for
from unusual.plans import BUSY, QUIET, WIDE

BROKER_IDS = range(3)
WIDE_BROKER = 1
# Vltava waits for an fsync only if a partition has one replica, as those of the wide topic have.
CONTROL_TOPICS = {"control-replicated": [list(BROKER_IDS)], "control-single": [[WIDE_BROKER]]}
# Vltava can pause a fetch of 100 partitions or more.
WIDE_PARTITIONS = 100
SASL_SESSION_MS = 5000
OPEN_LISTENER = "OPEN"
SASL_LISTENER = "EXPIRING"
RELAYED_LISTENERS = (OPEN_LISTENER, SASL_LISTENER)

SETTINGS = {
    "listener.security.protocol.map":
        f"PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,{OPEN_LISTENER}:PLAINTEXT,{SASL_LISTENER}:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN",
    "listener.name.expiring.plain.sasl.jaas.config":
        'org.apache.kafka.common.security.plain.PlainLoginModule required user_client="secret";',
    "connections.max.reauth.ms": SASL_SESSION_MS,
    "auto.create.topics.enable": "false",
    # With two replicas, there is a broker that a partition can move to.
    "offsets.topic.replication.factor": 2,
    "offsets.topic.num.partitions": 3,
    "transaction.state.log.replication.factor": 2,
    "transaction.state.log.num.partitions": 3,
    "transaction.state.log.min.isr": 1,
    "group.consumer.min.heartbeat.interval.ms": 1000,
    "group.consumer.min.session.timeout.ms": 30000,
    "group.consumer.session.timeout.ms": 30000,
    # No broker fails in this suite, so a stall must not look like a failure.
    "vltava.failure.detection.timeout.ms": 60000,
    "vltava.fitness.timeout.ms": 60000,
    "controller.quorum.fetch.timeout.ms": 60000,
    "log.cleaner.dedupe.buffer.size": 4194304,
    "num.network.threads": 1,
}


class RelayedBroker(Node):
    """The first one is also the only controller. The harness and the other brokers connect directly."""

    def __init__(self, name: str, folder: Path, node_id: int, kind: Kind) -> None:
        super().__init__(name, folder, node_id, kind, "broker" if node_id else "broker,controller")
        self.listener_ports = {listener: reserve_port() for listener in RELAYED_LISTENERS}
        self.relay_ports = {listener: reserve_port() for listener in RELAYED_LISTENERS}

    def listeners(self) -> list[str]:
        return [*super().listeners(), *endpoints(self.listener_ports)]

    def configure(self, *layers: Settings) -> None:
        advertised = [f"PLAINTEXT://{self.address}", *endpoints(self.relay_ports)]
        super().configure(*layers, {"advertised.listeners": ",".join(advertised)})


def endpoints(ports: Mapping[str, int]) -> list[str]:
    return [f"{listener}://127.0.0.1:{port}" for listener, port in ports.items()]


def create_topics(brokers: list[RelayedBroker]) -> None:
    port = brokers[0].port
    pairs = [[leader, (leader + 1) % len(BROKER_IDS)] for leader in BROKER_IDS]
    topics = {BUSY: pairs, QUIET: pairs, WIDE: [[WIDE_BROKER]] * WIDE_PARTITIONS, **CONTROL_TOPICS}
    for topic, assignments in topics.items():
        expect_equal(f"the error code for {topic}", protocol.create_topic(port, topic, assignments), protocol.NONE)
    for key_type in (protocol.GROUP, protocol.TRANSACTION):
        wait_for("an internal topic", partial(protocol.find_coordinator, port, key_type, "any"),
                 until=lambda coordinator: coordinator >= 0)
    await_metadata(brokers)


@contextmanager
def started(name: str, folder: Path, kind: Kind, settings: Mapping[str, object]) -> Iterator[list[RelayedBroker]]:
    """Runs the brokers with their topics during a block."""
    brokers = [RelayedBroker(f"{name}-node-{number}", folder, number, kind) for number in BROKER_IDS]
    cluster = Cluster(name, folder, brokers)
    cluster.format(voters(brokers[:1]), SETTINGS, settings)
    with cluster:
        create_topics(brokers)
        yield brokers
        cluster.expect_running()
