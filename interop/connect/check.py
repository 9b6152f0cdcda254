"""Compares a Vltava worker with Apache Kafka Connect and Debezium, both on one node. Run it with `interop/run connect`.

Prints `same` or `DIFFERENT` for each group of cases. `known.py` lists the differences that are intended. Everything
that each side has observed is stored as JSON beside the logs.
"""

import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import capture
import data
import rest
import routing
import takeover
from differences import report
from servers import APACHE, HERE, LOGS, ApacheWorker, CheckError, Node, Postgres, Worker
from sides import Observations, Side

# A failed task stays failed, so that its status does not depend on timing.
SETTINGS = {"vltava.connector.manifests": HERE / "probe", "vltava.task.restart.max.attempts": 0}


def compile_probe(folder: Path) -> dict[str, object]:
    """Builds the probe connectors as a plug-in, and returns the setting with which Apache's worker finds them."""
    classes = folder / "plugins/probe"
    services = classes / "META-INF/services"
    services.mkdir(parents=True)
    (services / "org.apache.kafka.connect.source.SourceConnector").write_text("Probe$Replay\n")
    (services / "org.apache.kafka.connect.sink.SinkConnector").write_text("Probe$Dump\n")
    options = ["-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", f"{APACHE}/libs/*", "-d", str(classes)]
    subprocess.run(["javac", *options, HERE / "probe/Probe.java"], check=True)
    return {"plugin.path": f"{APACHE / 'plugins'},{classes.parent}"}


@contextlib.contextmanager
def two_sides(folder: Path) -> Iterator[tuple[Side, Side]]:
    """Apache's side and Vltava's."""
    # The samples have old timestamps.
    with Node(folder, {"log.retention.ms": -1, "vltava.durability": "kafka"}) as node, Postgres() as postgres:
        apache = ApacheWorker(folder, node, "side1", compile_probe(folder))
        with apache, Worker(folder, node, "side2", SETTINGS) as vltava:
            yield Side("side1", apache, node, postgres), Side("side2", vltava, node, postgres)


def compare(part: str, sides: tuple[Side, Side], observe: Callable[[Side], Observations]) -> bool:
    with ThreadPoolExecutor() as pool:
        first, second = pool.map(observe, sides)
    for side, seen in zip(sides, [first, second], strict=True):
        (LOGS / f"{part}-{side.tag}.json").write_text(json.dumps(seen, indent=1))
    return report(part, first, second)


def hand_over(part: str, sides: tuple[Side, Side], successor: Worker, number: int) -> bool:
    """The first side changes its worker. The second, which does not, has the expected records."""
    return compare(part, sides, lambda side: takeover.observe(side, successor if side is sides[0] else None, number))


def main() -> int:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with tempfile.TemporaryDirectory(prefix="connect-") as name, two_sides(Path(name)) as sides:
        parts = {"rest": rest.observe, "data": data.observe, "routing": routing.observe,
                 "capture": capture.observe, "files": takeover.prepare}
        results = [compare(part, sides, observe) for part, observe in parts.items()]
        apache = sides[0].worker
        with contextlib.closing(Worker(Path(name), sides[0].node, "side1", SETTINGS, "successor")) as successor:
            results.append(hand_over("takeover", sides, successor, 2))
            if os.environ.get("LONG") == "true":
                results.append(hand_over("return", sides, apache, 3))
    return 0 if all(results) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except CheckError as error:
        sys.exit(f"DIFFERENT {error}")
