"""Runs the scenarios of `mongo_copies.py`, in their order, on one replica set and one worker."""

import pytest

from connect.servers import Worker
from harness.environment import IS_LONG
from harness.node import SingleNode
from mongo.mongo_copies import CHECKS, SETTINGS
from mongo.mongo_rig import Rig
from mongo.mongo_server import replica_set


@pytest.fixture(scope="module")
def servers(module_folder):
    with (SingleNode(module_folder, {"group.min.session.timeout.ms": 1000}) as node,
          replica_set(module_folder, "mongod", 3 if IS_LONG else 1, oplog_megabytes=8) as mongo,
          Worker(module_folder, node, "mongo", SETTINGS) as worker):
        yield node, mongo, worker


@pytest.fixture
def rig(servers):
    node, mongo, worker = servers
    yield Rig(node, mongo, worker)
    # A scenario that failed may have left the worker killed.
    worker.start()
    for connector in worker.call("GET", "/connectors"):
        worker.call("DELETE", f"/connectors/{connector}")


@pytest.mark.parametrize("scenario", CHECKS, ids=lambda it: it.__name__)
def test_scenario(scenario, rig):
    scenario(rig)
