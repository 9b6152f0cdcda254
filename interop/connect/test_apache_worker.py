"""Compares a Vltava worker with Apache Kafka Connect and Debezium, both on one node.

`known.py` lists the differences that are intended. Everything that each side has observed is stored as JSON beside the
logs.
"""

import contextlib
import json
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from connect import capture, data, rest, routing, takeover
from connect.differences import compare_observations
from connect.servers import APACHE, ApacheWorker, Postgres, Worker
from connect.sides import Side
from harness.environment import INTEROP, IS_LONG, LOGS
from harness.node import SingleNode

PROBE = INTEROP / "connect/probe"
# The defaults are 3 to 10 s. When one expires on a busy machine, a request fails or a task repeats its records.
TIMEOUTS = {f"{name}.timeout.ms": 60000
            for name in ["session", "worker.sync", "task.shutdown.graceful", "offset.flush"]}
# A failed task stays failed, so that its status does not depend on timing.
SETTINGS = {**TIMEOUTS, "vltava.connector.manifests": PROBE, "vltava.task.restart.max.attempts": 0}


def compile_probe(folder: Path) -> dict[str, object]:
    """Builds the probe connectors as a plug-in, and returns the setting with which Apache's worker finds them."""
    classes = folder / "plugins/probe"
    services = classes / "META-INF/services"
    services.mkdir(parents=True)
    (services / "org.apache.kafka.connect.source.SourceConnector").write_text("Probe$Replay\n")
    (services / "org.apache.kafka.connect.sink.SinkConnector").write_text("Probe$Dump\n")
    options = ["-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", f"{APACHE}/libs/*", "-d", str(classes)]
    subprocess.run(["javac", *options, PROBE / "Probe.java"], check=True)
    return {"plugin.path": f"{APACHE / 'plugins'},{classes.parent}"}


@pytest.fixture(scope="module")
def sides(module_folder):
    """Apache's side and Vltava's."""
    folder = module_folder
    # The samples have old timestamps.
    with SingleNode(folder, {"log.retention.ms": -1, "vltava.durability": "kafka"}) as node, Postgres() as postgres:
        apache = ApacheWorker(folder, node, "side1", TIMEOUTS | compile_probe(folder))
        with apache, Worker(folder, node, "side2", SETTINGS) as vltava:
            yield Side("side1", apache, node, postgres), Side("side2", vltava, node, postgres)


def compare(checks, part, sides, observe):
    with ThreadPoolExecutor() as pool:
        first, second = pool.map(observe, sides)
    for side, seen in zip(sides, [first, second], strict=True):
        (LOGS / f"{part}-{side.tag}.json").write_text(json.dumps(seen, indent=1))
    compare_observations(checks, part, first, second)


def hand_over(checks, part, sides, successor, number):
    """The first side changes its worker. The second, which does not, has the expected records."""
    compare(checks, part, sides, lambda side: takeover.observe(side, successor if side is sides[0] else None, number))


def test_rest_api(sides, checks):
    compare(checks, "rest", sides, rest.observe)


def test_converters_and_transforms(sides, checks):
    compare(checks, "data", sides, data.observe)


def test_routing(sides, checks):
    compare(checks, "routing", sides, routing.observe)


def test_capture_and_takeover(sides, checks, module_folder):
    compare(checks, "capture", sides, capture.observe)
    compare(checks, "files", sides, takeover.prepare)
    apache = sides[0].worker
    with contextlib.closing(Worker(module_folder, sides[0].node, "side1", SETTINGS, "successor")) as successor:
        hand_over(checks, "takeover", sides, successor, 2)
        if IS_LONG:
            hand_over(checks, "return", sides, apache, 3)
