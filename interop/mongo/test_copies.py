"""Runs the scenarios of `mongo_copies.py`, in their order, on one replica set and one worker."""

import pytest

from connect.servers import Worker
from harness.environment import IS_LONG
from harness.node import SingleNode, as_mapping
from harness.server import write_properties
from mongo.mongo_copies import CHECKS, SETTINGS, copy_equals_the_source_under_kills, interrupted_copy_reports_deletes
from mongo.mongo_edges import stalled_write_does_not_replace_a_newer_document
from mongo.mongo_rig import Rig
from mongo.mongo_server import replica_set

# Only these need short sessions. In the others, a stall would restart tasks, which repeat records and lose warnings.
KILL_THE_WORKER = [copy_equals_the_source_under_kills, interrupted_copy_reports_deletes,
                   stalled_write_does_not_replace_a_newer_document]
LONG_SESSIONS = {"session.timeout.ms": 45_000, "consumer.session.timeout.ms": 45_000}


@pytest.fixture(scope="module")
def servers(module_folder):
    with (SingleNode(module_folder, {"group.min.session.timeout.ms": 1000}) as node,
          replica_set(module_folder, "mongod", 3 if IS_LONG else 1, oplog_megabytes=8) as mongo,
          Worker(module_folder, node, "mongo", SETTINGS | LONG_SESSIONS) as worker):
        yield node, mongo, worker


def reconfigure(worker, changes):
    """Restarts the worker if its keys differ from these."""
    keys = as_mapping(worker.properties.read_text())
    if any(keys[name] != str(value) for name, value in changes.items()):
        worker.stop()
        write_properties(worker.properties, keys | changes)
        worker.start()


@pytest.fixture
def rig(servers, scenario):
    node, mongo, worker = servers
    reconfigure(worker, SETTINGS if scenario in KILL_THE_WORKER else LONG_SESSIONS)
    yield Rig(node, mongo, worker)
    # A scenario that failed may have left the worker killed.
    worker.start()
    for connector in worker.call("GET", "/connectors"):
        worker.call("DELETE", f"/connectors/{connector}")


@pytest.mark.parametrize("scenario", CHECKS, ids=lambda it: it.__name__)
def test_scenario(scenario, rig):
    scenario(rig)
