"""Compares the Python API with what Kafka Streams produced for the same input."""

import json
import os
import runpy
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

PYTHON = Path(__file__).resolve().parents[1]
SCRIPT = PYTHON / "examples/vectors.py"
VECTORS = sorted((PYTHON.parent / "crates/streams/streams/tests/vectors").glob("*.json"))
example = SimpleNamespace(**runpy.run_path(str(SCRIPT)))


def asynchronous(function):
    async def call(*arguments):
        return function(*arguments)

    return call if callable(function) else function


STYLES = {
    "functions": example.FUNCTIONS,
    "expressions": example.EXPRESSIONS,
    "async": SimpleNamespace(**{name: asynchronous(it) for name, it in vars(example.FUNCTIONS).items()}),
}


@pytest.mark.parametrize("style", STYLES)
@pytest.mark.parametrize("path", VECTORS, ids=lambda path: path.stem)
def test_results_equal_kafka_streams(path, style):
    vector = json.loads(path.read_bytes())
    count = 25 if style == "async" and vector["order"] == "exact" and not os.environ.get("LONG") else sys.maxsize
    app = example.Topologies(STYLES[style]).build(vector["topology"])
    actual = list(example.results(app, vector["input"][:count]))
    expected = [row for row in vector["expected"] if row[4] < count]
    if vector["order"] == "any":
        actual, expected = (sorted(repr(row[:4]) for row in rows) for rows in (actual, expected))
    assert actual == expected
    if style == "expressions":
        assert ("Python" in app.describe()) == (path.stem == "punctuate")


def test_command_prints_results_and_rejects_unknown_topology(tmp_path):
    assert len(VECTORS) == 43
    printed = subprocess.check_output([sys.executable, SCRIPT, VECTORS[0]])
    assert list(map(json.loads, printed.splitlines())) == json.loads(VECTORS[0].read_bytes())["expected"]
    (tmp_path / "vector.json").write_text('{"topology": "other", "input": []}')
    ended = subprocess.run([sys.executable, SCRIPT, tmp_path / "vector.json"], capture_output=True, check=False)
    assert (ended.returncode, ended.stdout, ended.stderr) == (1, b"", b"vectors: unknown topology other\n")
