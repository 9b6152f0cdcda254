"""A harness call returns only when every running broker serves its change."""

import pytest

from harness import metadata, protocol
from harness.cluster import cluster
from harness.node import SLOW_FAILOVER
from harness.topics import command, command_without_propagation, create_topic

PARTITIONS = 6


@pytest.fixture(scope="module")
def nodes(module_folder):
    with cluster("spread", module_folder, SLOW_FAILOVER, nodes=3) as started:
        yield started


def test_every_broker_serves_a_new_topic_and_a_new_setting(nodes):
    for broker in nodes.brokers:
        topic = f"through-{broker.id}"
        create_topic(broker, topic, PARTITIONS)
        served = [number for number in range(PARTITIONS) for it in nodes.brokers
                  if protocol.leads(it.port, topic, number)]
        assert served == list(range(PARTITIONS))
        command(broker, "configs", "alter", "--topic", topic, "--set", "retention.ms=12345678")
        assert [protocol.config(it.port, topic, "retention.ms") for it in nodes.brokers] == ["12345678"] * 3


def test_a_change_advances_the_reported_offset(nodes):
    before = protocol.metadata_offset(nodes.brokers[0].port)
    command_without_propagation(nodes.brokers[0], "topics", "create", "advancing")
    assert 0 <= before < protocol.metadata_offset(nodes.brokers[0].port)


def test_the_wait_ends_when_each_node_has_caught_up_or_is_down():
    offsets = {"ahead": [7], "behind": [3, 5, 7], "stopping": [4, 4, None], "down": [None]}
    metadata.await_offsets({name: lambda left=left: left.pop(0) for name, left in offsets.items()})
    assert not any(offsets.values())
