"""Captures real MySQL and MariaDB servers.

    SEED=7 MYSQL_KINDS=mariadb MYSQL_SCENARIOS=types,kills interop/run --long mysql
"""

import shutil
import subprocess
from contextlib import closing

import pytest

from connect.crashes import NODE_SETTINGS
from connect.mysql_capture import ALL, SETTINGS, SHORT
from connect.mysql_repairs import await_reads
from connect.mysql_servers import KINDS, MySql, Pipeline, manual
from connect.servers import Worker
from harness.environment import IS_LONG, VLTAVA, chosen
from harness.node import SingleNode
from harness.waiting import TIMEOUT_SECONDS, wait_for

NAMES = [scenario.__name__ for scenario in ALL]
CHOSEN = chosen("MYSQL_SCENARIOS", NAMES, long_only=[it.__name__ for it in ALL if it not in SHORT])
# Only long scenarios kill the worker. With a short session, a stall would restart the tasks, which repeat records.
SESSIONS = {} if IS_LONG else {"session.timeout.ms": 45_000, "consumer.session.timeout.ms": 45_000}
# A cluster with a store backs up the topics with these names by itself.
STATE_TOPICS = {"config.storage.topic": "connect-configs", "offset.storage.topic": "connect-offsets",
                "status.storage.topic": "connect-status"}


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


def test_tables_are_read_again_after_a_restore_of_the_cluster(servers, tmp_path):
    server = servers[0]
    url = f"file://{tmp_path}/bucket"
    with (SingleNode(tmp_path, NODE_SETTINGS | {"vltava.store.url": url}, f"{server.kind}-restored") as node,
          Worker(tmp_path, node, "capture", SETTINGS | STATE_TOPICS, f"{server.kind}-restored-worker") as worker,
          closing(Pipeline("repairing", server, node, worker)) as repairing,
          closing(Pipeline("reporting", server, node, worker)) as reporting):
        for pipeline, repairs in [(repairing, "true"), (reporting, "false")]:
            pipeline.sql("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2)")
            pipeline.stream({"auto.repair": repairs})
            pipeline.sql("INSERT INTO t VALUES (3)")
            pipeline.catch_up()

        # A controlled shutdown backs up the offsets, but not the records of a topic that is not tiered.
        worker.stop()
        node.stop()
        shutil.rmtree(node.data)
        report = subprocess.check_output([VLTAVA, "restore", url, "-c", node.properties], timeout=TIMEOUT_SECONDS)
        assert b"source connector repairing" in report, report.decode()
        repairing.sql("DELETE FROM t WHERE id = 1; INSERT INTO t VALUES (4)")
        node.start()
        worker.start()

        read = [event["after"] for event in await_reads(repairing, "t") if event["op"] == "r"]
        assert read == [{"id": 2}, {"id": 3}, {"id": 4}]
        await_reads(repairing, "zz_marks")
        reporting.shows("reporting.t (loss)")
        reporting.catch_up()
        assert reporting.events() == []

        # The stored offset remembers the loss, so the next read is the one that a lost offset causes.
        repairing.catch_up()
        repairing.stop()
        repairing.stream()
        repairing.stop()
        worker.call("DELETE", "/connectors/repairing/offsets")
        repairing.sql("DELETE FROM t WHERE id = 2")
        repairing.stream()
        events = await_reads(repairing, "t", 2)
        read = [event["after"]["id"] for event in events if event["source"]["snapshot"] == "incremental"]
        assert read == [2, 3, 4, 3, 4]
        wait_for("the end of the difference", lambda: "(loss)" not in str(repairing.task()))


# It needs a cluster of its own, so only the long form collects it. A skip would count as a failure in CI.
test_tables_are_read_again_after_a_restore_of_the_cluster.__test__ = IS_LONG
