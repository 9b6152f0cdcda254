"""ruby-kafka, whose administrative requests have API versions that Apache Kafka 4 has removed."""

import os
import subprocess
from pathlib import Path

from harness.environment import CACHE
from harness.topics import command
from harness.waiting import TIMEOUT_SECONDS


def test_ruby_kafka_works_with_its_defaults(node):
    script = ["ruby", Path(__file__).with_name("defaults.rb"), node.address]
    variables = os.environ | {"GEM_HOME": str(CACHE / "ruby")}
    lines = subprocess.check_output(script, env=variables, text=True, timeout=TIMEOUT_SECONDS).splitlines()

    assert lines == ["retention.ms 86400000", *(f"consumed {number}" for number in range(20))]
    assert "orders" not in command(node, "topics", "list")
    assert "unsupported API or version" not in node.log.read_text()
