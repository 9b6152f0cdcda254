"""The brokers' settings and the topics of the Streams suites."""

from typing import Any

import confluent_kafka
from confluent_kafka.cimpl import NewTopic

from harness.cluster import Cluster
from harness.metadata import await_metadata
from harness.topics import Reader, position
from harness.waiting import TIMEOUT_SECONDS, outlasting

PARTITIONS = 4
# A group removes a dead or paused instance after three seconds.
SHORT_SESSIONS = {
    "group.min.session.timeout.ms": 3000,
    "group.streams.min.session.timeout.ms": 3000,
    "group.streams.session.timeout.ms": outlasting(3000),
    "group.streams.min.heartbeat.interval.ms": 300,
    "group.streams.heartbeat.interval.ms": 300,
    "group.streams.assignment.interval.ms": 0,
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 500,
}


def create_topics(nodes: Cluster, application: str, *suffixes: str) -> None:
    topics = [NewTopic(f"{application}.{suffix}", PARTITIONS) for suffix in suffixes]
    for created in nodes.admin.create_topics(topics, request_timeout=TIMEOUT_SECONDS).values():
        # A request is repeated if the active controller changes, and then finds the topic that it has created.
        if (error := created.exception()) and error.args[0].code() != confluent_kafka.KafkaError.TOPIC_ALREADY_EXISTS:
            raise error
    await_metadata(nodes.brokers)


def group_consumer(nodes: Cluster, group: str) -> Any:
    return confluent_kafka.Consumer(nodes.client_settings | {"group.id": group, "enable.auto.commit": False})


def topic_reader(nodes: Cluster, topic: str) -> Reader:
    return Reader(nodes.brokers[0], topic, PARTITIONS, nodes.client_settings)


def group_lag(consumer: Any, topic: str) -> int:
    """The lag of the consumer's group in a topic without transaction markers."""
    committed = consumer.committed([position(topic, number) for number in range(PARTITIONS)], TIMEOUT_SECONDS)
    return sum(consumer.get_watermark_offsets(it, TIMEOUT_SECONDS)[1] - max(it.offset, 0) for it in committed)
