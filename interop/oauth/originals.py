"""Apache Kafka's client and Strimzi's validator, in one JVM."""

import subprocess
from collections.abc import Sequence

from harness.environment import CACHE
from harness.expectations import expect
from harness.java import client_java

STRIMZI = CACHE / "strimzi-oauth-0.18.1"
STRIMZI_JARS = STRIMZI / "libs/*"


def run_java(lines: Sequence[Sequence[str]], *options: str) -> list[str]:
    """The result of each line; `Originals.java` describes them."""
    command = [*client_java(*options, classes=[STRIMZI, STRIMZI_JARS]), "Originals"]
    text = "".join("\t".join(words) + "\n" for words in lines)
    done = subprocess.run(command, input=text, capture_output=True, text=True, check=False, timeout=300)
    results = done.stdout.splitlines()
    expect(len(results) == len(lines) and "failed" not in results, f"{done.stdout[-500:]}{done.stderr[:4000]}")
    return results
