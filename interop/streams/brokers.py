"""The clusters of the Streams suites, of combined Vltava or Apache Kafka nodes."""

import secrets
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import confluent_kafka
from confluent_kafka.admin import AdminClient, OffsetSpec  # type: ignore[attr-defined]
from confluent_kafka.cimpl import NewTopic
from servers import QUICK_JVM, TIMEOUT_SECONDS, VLTAVA, Server, wait_for, write_properties
from topics import Reader, position

INTEROP = Path(__file__).resolve().parent.parent
KAFKA_LIBS = INTEROP / ".cache/kafka-4.4.0/libs"
PARTITIONS = 4
# A group removes a dead or paused instance after three seconds.
SHORT_SESSIONS = {
    "group.min.session.timeout.ms": 3000,
    "group.streams.min.session.timeout.ms": 3000,
    "group.streams.session.timeout.ms": 3000,
    "group.streams.min.heartbeat.interval.ms": 300,
    "group.streams.heartbeat.interval.ms": 300,
    "group.streams.assignment.interval.ms": 0,
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 500,
}


class Broker(Server):
    def __init__(self, name: str, folder: Path) -> None:
        super().__init__(name, folder)
        self.controller = f"127.0.0.1:{self.reserve_port()}"

    def format(self, cluster_id: str, settings: Mapping[str, object], is_apache: bool) -> None:
        file = write_properties(self.folder / f"{self.name}.properties", {
            "process.roles": "broker,controller",
            "controller.listener.names": "CONTROLLER",
            "listeners": f"PLAINTEXT://{self.address},CONTROLLER://{self.controller}",
            "log.dirs": self.folder / f"{self.name}-data",
            "auto.create.topics.enable": "false",
            "group.initial.rebalance.delay.ms": 0,
            "group.streams.initial.rebalance.delay.ms": 0,
            "offsets.topic.num.partitions": 3,
            "transaction.state.log.num.partitions": 3,
            # A busy machine must not fence its only broker.
            "broker.session.timeout.ms": 90000,
            "vltava.metrics.listener": "",
            **settings,
        })
        # Apache Kafka starts on a directory that Vltava has formatted, which saves a JVM.
        subprocess.run([VLTAVA, "format", "-t", cluster_id, "-c", file], check=True, stdout=subprocess.DEVNULL)
        logging = f"-Dlog4j2.configurationFile={INTEROP / 'kafka/log4j2.xml'}"
        kafka = ["java", *QUICK_JVM, logging, "-cp", f"{KAFKA_LIBS}/*", "kafka.Kafka"]
        self.command = [*(kafka if is_apache else [str(VLTAVA), "serve"]), str(file)]


class Cluster:
    """Running brokers. Their ids are their indexes."""

    def __init__(self, name: str, folder: Path, brokers: list[Broker]) -> None:
        self.name, self.folder, self.brokers = name, folder, brokers
        self.bootstrap = ",".join(broker.address for broker in brokers)
        self.client_settings: dict[str, Any] = {"bootstrap.servers": self.bootstrap, "log_level": 2}
        if len(brokers) > 1:
            # By default, librdkafka waits a minute for a paused broker.
            self.client_settings |= {"socket.timeout.ms": 3000, "topic.metadata.refresh.interval.ms": 1000}
        self.admin = AdminClient(self.client_settings)

    def create_topics(self, application: str, *suffixes: str) -> None:
        topics = [NewTopic(f"{application}.{suffix}", PARTITIONS) for suffix in suffixes]
        for created in self.admin.create_topics(topics, request_timeout=TIMEOUT_SECONDS).values():
            created.result()
        # Until a partition is ready, Apache Kafka can reject a producer's first batch and accept a later one.
        # librdkafka then reports both as written.
        for suffix in suffixes:
            wait_for("the leaders", partial(self.has_leaders, f"{application}.{suffix}"))

    def has_leaders(self, topic: str) -> bool:
        """Whether every partition responds to ListOffsets."""
        ends = {position(topic, partition): OffsetSpec.latest() for partition in range(PARTITIONS)}
        return all(it.exception() is None for it in self.admin.list_offsets(ends, request_timeout=5).values())

    def topics(self) -> dict[str, Any]:
        return dict(self.admin.list_topics(timeout=TIMEOUT_SECONDS).topics)

    def is_in_sync(self) -> bool:
        """Whether all brokers are registered, and all replicas are in their ISRs."""
        try:
            metadata = self.admin.list_topics(timeout=5)
        except confluent_kafka.KafkaException:
            return False
        partitions = [partition for topic in metadata.topics.values() for partition in topic.partitions.values()]
        return len(metadata.brokers) == len(self.brokers) and all(len(it.isrs) == len(it.replicas) for it in partitions)

    def consumer(self, group: str) -> Any:
        return confluent_kafka.Consumer(self.client_settings | {"group.id": group, "enable.auto.commit": False})

    def reader(self, topic: str) -> Reader:
        return Reader(self.brokers[0], topic, PARTITIONS, self.client_settings)

    def lag(self, consumer: Any, topic: str) -> int:
        """The lag of the consumer's group in a topic without transaction markers."""
        committed = consumer.committed([position(topic, number) for number in range(PARTITIONS)], TIMEOUT_SECONDS)
        return sum(consumer.get_watermark_offsets(it, TIMEOUT_SECONDS)[1] - max(it.offset, 0) for it in committed)


@contextmanager
def cluster(name: str, folder: Path, settings: Mapping[str, object], nodes: int = 1,
            is_apache: bool = False) -> Iterator[Cluster]:
    """Starts a cluster whose topics have a replica on each node, and kills it after the block."""
    cluster_id, min_isr = secrets.token_hex(11)[:21] + "A", max(nodes - 1, 1)
    with ExitStack() as stack:
        brokers = [Broker(f"{name}-node-{number}", folder) for number in range(nodes)]
        for number, broker in enumerate(brokers):
            stack.callback(broker.close)
            broker.format(cluster_id, {
                "node.id": number,
                "controller.quorum.voters": ",".join(f"{index}@{it.controller}" for index, it in enumerate(brokers)),
                "default.replication.factor": nodes,
                "offsets.topic.replication.factor": nodes,
                "transaction.state.log.replication.factor": nodes,
                "min.insync.replicas": min_isr,
                "transaction.state.log.min.isr": min_isr,
                **settings,
            }, is_apache)
            broker.spawn()
        for broker in brokers:
            broker.start()
        started = Cluster(name, folder, brokers)
        wait_for(f"the brokers of {name}", started.is_in_sync)
        yield started
