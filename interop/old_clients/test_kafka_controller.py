"""A broker forwards a request of a removed version to a controller of Apache Kafka 4, which does not know it."""

import struct

from harness.cluster import Cluster
from harness.environment import Kind
from harness.node import Node, voters
from harness.protocol import NONE, TIMEOUT, array, call, metadata, string
from harness.waiting import wait_for

CREATE_TOPICS, DELETE_TOPICS = 19, 20


def test_topic_is_created_and_deleted_in_version_0(folder):
    kafka = Node("forwarding-kafka", folder, 1, Kind.KAFKA)
    broker = Node("forwarding-vltava", folder, 2, roles="broker")
    cluster = Cluster("forwarding", folder, [kafka, broker])
    cluster.format(voters([kafka]))
    success = array(string("orders") + struct.pack(">h", NONE))

    def has_topic():
        return "orders" in metadata(broker.port)[1]

    with cluster:
        topic = string("orders") + struct.pack(">ih", 1, 2) + array() + array()
        assert call(broker.port, CREATE_TOPICS, 0, array(topic) + TIMEOUT).data == success
        wait_for("the topic", has_topic)
        assert call(broker.port, DELETE_TOPICS, 0, array(string("orders")) + TIMEOUT).data == success
        wait_for("the deletion", lambda: not has_topic())
