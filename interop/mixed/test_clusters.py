"""Runs Apache Kafka and Vltava as nodes of one cluster.

    interop/run --long mixed                   also the cluster kafka-controller, and all steps of vltava-quorum
    MIXED=vltava-quorum interop/run mixed      one cluster only
    interop/run --against kafka mixed          Apache Kafka as every node, which checks the suite itself
"""

import pytest

from harness.environment import Kind, chosen
from mixed.clusters import CLUSTERS, LONG_ONLY
from mixed.nodes import MixedNode, closing_nodes
from mixed.steps import Steps


@pytest.mark.parametrize("name", chosen("MIXED", CLUSTERS, LONG_ONLY))
def test_cluster(name, folder, kafka_tools, checks):
    kinds = CLUSTERS[name].controllers
    controllers = [MixedNode(folder, name, node_id, kind, "controller") for node_id, kind in enumerate(kinds, 11)]
    brokers = [MixedNode(folder, name, 1, Kind.KAFKA, "broker"), MixedNode(folder, name, 2, Kind.VLTAVA, "broker")]
    nodes = [*controllers, *brokers]
    with closing_nodes(nodes):
        CLUSTERS[name].check(Steps(checks, kafka_tools, controllers, *brokers))
        with checks.step("no node has exited by itself"):
            assert [str(node) for node in nodes if node.process and node.process.poll() is not None] == []
