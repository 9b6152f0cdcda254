"""A cluster in which Apache Kafka 4, which does not know the removed API versions, is the controller and a broker."""

import logging
import struct
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import Producer
from kafka.protocol.broker_version_data import infer_broker_version_from_api_versions

from harness.cluster import Cluster
from harness.environment import Kind
from harness.node import Node, voters
from harness.protocol import NONE, TIMEOUT, array, call, metadata, string
from harness.waiting import TIMEOUT_SECONDS, wait_for

API_VERSIONS, CREATE_TOPICS, DELETE_TOPICS = 18, 19, 20
Brokers = tuple[Node, Node]


@pytest.fixture(scope="module")
def brokers(module_folder: Path) -> Iterator[Brokers]:
    """Apache Kafka and Vltava."""
    kafka = Node("forwarding-kafka", module_folder, 1, Kind.KAFKA)
    vltava = Node("forwarding-vltava", module_folder, 2, roles="broker")
    cluster = Cluster("forwarding", module_folder, [kafka, vltava])
    cluster.format(voters([kafka]))
    with cluster:
        yield kafka, vltava


def test_topic_is_created_and_deleted_in_version_0(brokers: Brokers) -> None:
    _, broker = brokers
    success = array(string("orders") + struct.pack(">h", NONE))

    def has_topic() -> bool:
        return "orders" in metadata(broker.port)[1]

    topic = string("orders") + struct.pack(">ih", 1, 2) + array() + array()
    assert call(broker.port, CREATE_TOPICS, 0, array(topic) + TIMEOUT).data == success
    wait_for("the topic", has_topic)
    assert call(broker.port, DELETE_TOPICS, 0, array(string("orders")) + TIMEOUT).data == success
    wait_for("the deletion", lambda: not has_topic())


def ranges(node: Node) -> dict[int, tuple[int, int]]:
    # An error code and the length of the array precede the entries.
    entries = call(node.port, API_VERSIONS, 0, b"").data[6:]
    return {key: (first, last) for key, first, last in struct.iter_unpack(">hhh", entries)}


def test_kafka_python_guesses_the_same_release(brokers: Brokers) -> None:
    theirs, ours = (infer_broker_version_from_api_versions(ranges(node)) for node in brokers)
    assert ours == theirs >= (4, 0)


def test_librdkafka_enables_the_same_features(brokers: Brokers, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG, "librdkafka")
    settings = {"bootstrap.servers": brokers[0].address, "debug": "feature", "enable.sparse.connections": False}
    producer = Producer(settings | {"logger": logging.getLogger("librdkafka")})
    producer.list_topics(timeout=TIMEOUT_SECONDS)

    def features(node: Node) -> set[str]:
        producer.poll(0)
        lines = (line for line in caplog.messages if f"{node.address}/{node.id}:" in line)
        return {line.rpartition(" ")[2] for line in lines if "Enabling feature" in line}

    def all_features(node: Node) -> set[str]:
        # librdkafka checks this one last.
        return wait_for(f"the features of {node}", lambda: features(node), until=lambda found: "SaslAuthReq" in found)

    theirs, ours = map(all_features, brokers)
    assert ours == theirs
