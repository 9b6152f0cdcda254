"""Runs share consumers and Vltava's queue commands.

    QUEUES_SCENARIOS=kills interop/run --against kafka queues
"""

import pytest

from harness.cluster import cluster
from harness.environment import AGAINST, Kind, chosen
from harness.node import SLOW_FAILOVER
from harness.waiting import outlasting
from queues import command_line, deliveries
from queues.workers import settings
from tools.compare import Comparison

FAILOVER = SLOW_FAILOVER | {"broker.session.timeout.ms": outlasting(6000), "broker.heartbeat.interval.ms": 500}


def on_one_node(check):
    return lambda request, checks: check(request.getfixturevalue("one_node"), checks.passed)


def compare_tools(request, checks):
    nodes = request.getfixturevalue("one_node")
    with Comparison(nodes.bootstrap, request.getfixturevalue("folder"), checks) as both:
        command_line.check_tools(nodes, both)


def kill_nodes(request, checks):
    with cluster("of-3", request.getfixturevalue("folder"), settings(3) | FAILOVER, 3, AGAINST) as nodes:
        deliveries.check_kills(nodes, checks.passed)


SCENARIOS = {
    # The page uses keys that only Vltava has.
    **({"page": on_one_node(command_line.check_page)} if AGAINST is Kind.VLTAVA else {}),
    "groups": on_one_node(command_line.check_groups),
    "redrive": on_one_node(command_line.check_redrive),
    "killed-redrive": on_one_node(command_line.check_killed_redrive),
    "tools": compare_tools,
    "verifiable": on_one_node(command_line.check_verifiable),
    "clients": on_one_node(deliveries.check_clients),
    "no-bytes": on_one_node(deliveries.check_no_bytes),
    "kills": kill_nodes,
}


@pytest.fixture(scope="module")
def one_node(module_folder):
    with cluster("of-1", module_folder, settings(1), kind=AGAINST) as nodes:
        yield nodes


@pytest.mark.parametrize("scenario", chosen("QUEUES_SCENARIOS", SCENARIOS))
def test_scenario(scenario, request, checks):
    SCENARIOS[scenario](request, checks)
