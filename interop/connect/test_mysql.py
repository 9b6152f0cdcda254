"""Captures real MySQL and MariaDB servers.

    SEED=7 MYSQL_KINDS=mariadb MYSQL_SCENARIOS=types,kills interop/run --long mysql
"""

from contextlib import closing

import pytest

from connect.crashes import NODE_SETTINGS
from connect.mysql_capture import ALL, SETTINGS, SHORT
from connect.mysql_servers import KINDS, MySql, Pipeline, manual
from connect.servers import Worker
from harness.environment import IS_LONG, chosen
from harness.node import SingleNode

NAMES = [scenario.__name__ for scenario in ALL]
CHOSEN = chosen("MYSQL_SCENARIOS", NAMES, long_only=[it.__name__ for it in ALL if it not in SHORT])
# Only long scenarios kill the worker. With a short session, a stall would restart the tasks, which repeat records.
SESSIONS = {} if IS_LONG else {"session.timeout.ms": 45_000, "consumer.session.timeout.ms": 45_000}


@pytest.fixture(scope="module", params=KINDS)
def servers(request, module_folder):
    kind = request.param
    with (MySql(module_folder, kind) as server,
          SingleNode(module_folder, NODE_SETTINGS | {"vltava.durability": "kafka"}, f"{kind}-node") as node,
          Worker(module_folder, node, "capture", SETTINGS | SESSIONS, f"{kind}-worker") as worker):
        server.sql(manual("sql"))
        yield server, node, worker


@pytest.mark.parametrize("scenario", [it for it in ALL if it.__name__ in CHOSEN], ids=lambda it: it.__name__)
def test_capture(servers, scenario):
    with closing(Pipeline(scenario.__name__, *servers)) as pipeline:
        try:
            scenario(pipeline)
        except Exception as error:
            error.add_note(f"the task's status: {pipeline.task()}")
            raise
