"""Runs the examples as programs against a broker, and the code of the manual."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from waiting import TIMEOUT_SECONDS

ROOT = Path(__file__).parents[2]
# The input as topic, key, value and timestamp; the output topic; its keys and values.
EXAMPLES = {
    "word_count": ([("lines", None, "Tea or tea", 0)], "word-counts", {"tea": 2, "or": 1}),
    "clicks": (
        [("clicks", None, {"page": "/", "at": at}, 0) for at in [1000, 61_000, 2000, 95_000]],
        "clicks-per-minute",
        {"/": {"minute": 0, "clicks": 2}},
    ),
    "orders": (
        [("customers", "eva", {"name": "Eva", "discount": 0.1}, 0),
         ("orders", None, {"id": 1, "customer": "eva", "price": 20}, 1),
         ("orders", None, {"id": 2, "customer": "jan", "price": "0.30"}, 2)],
        "invoices",
        {"eva": {"order": 1, "name": "Eva", "total": "18.0"}, "jan": {"order": 2, "name": None, "total": "0.30"}},
    ),
    "fraud": (
        [("payments", card, {"country": country, "cents": 5}, minute * 60_000)
         for card, country, minute in [("a", "CZ", 0), ("a", "AT", 90), ("b", "CZ", 91), ("b", "BR", 92)]],
        "alerts",
        {"b": {"cents": 10, "countries": ["CZ", "BR"]}},
    ),
}


@pytest.mark.parametrize("name", EXAMPLES)
def test_example_writes_its_results(name, kafka_broker, tmp_path):
    records, output, expected = EXAMPLES[name]
    for topic in {output, *(record[0] for record in records)}:
        kafka_broker.create_topic(topic)
    for topic, key, value, timestamp in records:
        kafka_broker.produce(topic, value if isinstance(value, str) else json.dumps(value), key, timestamp=timestamp)
    command = [sys.executable, ROOT / f"python/examples/{name}.py", kafka_broker.bootstrap_servers]
    with subprocess.Popen(command, cwd=tmp_path, env=os.environ | {"TMPDIR": str(tmp_path)}) as process:
        try:
            results = []
            while {it.key.decode(): json.loads(it.value) for it in results} != expected:
                results = kafka_broker.consume(output, len(results) + 1, timeout=TIMEOUT_SECONDS)
        finally:
            process.terminate()
    assert process.returncode == 0


def test_code_of_the_manual_passes(tmp_path):
    names = ["tutorials/streams-in-python.md", "reference/python.md"]
    pages = "".join((ROOT / "docs" / name).read_text() for name in names)
    blocks = re.findall(r"```python\n(.*?)```", pages, re.DOTALL)
    (tmp_path / "test_manual.py").write_text("\n".join(blocks))
    subprocess.run([sys.executable, "-m", "pytest", "-q", "--basetemp=tmp"], cwd=tmp_path, check=True)
