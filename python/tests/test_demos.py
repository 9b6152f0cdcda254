"""The demos in Python run on the topics of `vltava dev demo`."""

import contextlib
import json
import os
import select
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from waiting import TIMEOUT_SECONDS

ROOT = Path(__file__).parents[2]
BUILD = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"), "debug")
# What each demo's first result contains.
RESULTS = {"logs": "[logs]", "analytics": "cents", "alerts": "db-1", "sessions": "user-", "fraud": "holder",
           "iot": "fridge-3"}


@contextlib.contextmanager
def running(*command: object, **options: Any) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen([str(word) for word in command], stdout=subprocess.PIPE, text=True, **options) as process:
        try:
            yield process
        finally:
            process.terminate()
            # A process whose output is closed would fail instead of stopping.
            process.communicate(timeout=TIMEOUT_SECONDS)


def next_line(process: subprocess.Popen[str]) -> str:
    assert select.select([process.stdout], [], [], TIMEOUT_SECONDS)[0], f"{process.args} prints nothing"
    return process.stdout.readline()


@pytest.fixture(scope="module")
def node() -> Iterator[tuple[str, str]]:
    """The addresses of a node and its registry, while the demo writes to them."""
    vltava = BUILD / "vltava"
    if not vltava.exists():
        pytest.skip("needs the debug build of vltava")
    with running(vltava, "serve", "--temporary") as server:
        addresses = json.loads(next_line(server))
        servers, registry = addresses["bootstrap_servers"], addresses["schema_registry_url"]
        with running(vltava, "dev", "demo", "-b", servers, "--registry", registry) as demo:
            assert next_line(demo).startswith("Writing example data")
            yield servers, registry


@pytest.mark.parametrize("name", RESULTS)
def test_python_demo_prints_results(name: str, node: tuple[str, str], tmp_path: Path) -> None:
    command = [sys.executable, "-u", ROOT / "python/examples/demos.py", name, *node]
    with running(*command, cwd=tmp_path, env=os.environ | {"TMPDIR": str(tmp_path)}) as process:
        assert RESULTS[name] in next_line(process)
    assert process.returncode == 0
