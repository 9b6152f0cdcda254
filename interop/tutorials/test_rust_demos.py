"""The Streams demos in Rust run on the topics of `vltava dev demo`."""

import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.environment import ROOT, VLTAVA
from harness.ports import reserve_address
from harness.temporary import temporary_node
from harness.waiting import TIMEOUT_SECONDS, wait_for

OUTPUTS = {"logs": "logs-counts", "transform": "transform-items", "analytics": "analytics-totals",
           "alerts": "alerts-raised", "sessions": "sessions-visits", "fraud": "fraud-suspects"}


@pytest.fixture(scope="module")
def program() -> str:
    if built := os.environ.get("DEMOS_PROGRAM"):
        return built
    subprocess.run(["cargo", "build", "--quiet", "--locked", "--workspace", "--example", "demos"], cwd=ROOT, check=True)
    return str(ROOT / "target/debug/examples/demos")


@pytest.fixture(scope="module")
def variables() -> Iterator[dict[str, str]]:
    """Those of a node that the demo has filled, and then left."""
    with temporary_node() as node:
        with subprocess.Popen([VLTAVA, "dev", "demo"], env=os.environ | node, stdout=subprocess.PIPE) as demo:
            assert demo.stdout.readline().startswith(b"Writing example data")
            demo.terminate()
            demo.communicate()
        yield os.environ | node


def timestamps(topic: str, variables: dict[str, str]) -> list[int]:
    done = subprocess.run([VLTAVA, "consume", topic, "--format", r"%T\n"], env=variables, capture_output=True,
                          timeout=TIMEOUT_SECONDS, check=False)
    return [int(line) for line in done.stdout.split()]


@pytest.mark.parametrize("name", OUTPUTS)
def test_demo_processes_the_records(name: str, program: str, variables: dict[str, str], folder: Path) -> None:
    # A demo also generates input of its own, whose results have later timestamps.
    end = max(timestamps("iot-readings", variables))
    keys = [f"bootstrap.servers={variables['VLTAVA_BROKERS']}", f"application.server={reserve_address()}",
            f"state.dir={folder}", "statestore.cache.max.bytes=0"]
    with subprocess.Popen([program, name, *keys], stdout=subprocess.DEVNULL) as demo:
        try:
            wait_for("a result", lambda: any(it <= end for it in timestamps(OUTPUTS[name], variables)))
        finally:
            demo.send_signal(signal.SIGINT)
    assert demo.returncode == 0
