"""What the mirror scenarios share: Vltava's commands, and the batches in a broker's files."""

import json
import subprocess
from pathlib import Path
from typing import Any

from harness.cluster import Cluster
from harness.environment import VLTAVA
from harness.expectations import CheckError
from harness.metadata import await_command
from harness.node import BATCH_PREFIX, Node
from harness.server import write_properties
from harness.waiting import TIMEOUT_SECONDS, wait_for


def run(folder: Path, *words: object, code: int = 0, lines: str = "") -> str:
    """Returns the standard output, and after a failure also the standard error."""
    done = subprocess.run([str(word) for word in words], cwd=folder, input=lines, capture_output=True, text=True,
                          timeout=TIMEOUT_SECONDS, check=False)
    if done.returncode != code:
        raise CheckError(f"{words} ended with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout + (done.stderr if code else "")


def vltava(nodes: Cluster, words: str, code: int = 0, lines: str = "") -> str:
    output = run(nodes.folder, VLTAVA, *words.split(), "-b", nodes.bootstrap, code=code, lines=lines)
    if code == 0:
        await_command(nodes.brokers, words.split())
    return output


def client_file(nodes: Cluster, name: str) -> None:
    write_properties(nodes.folder / f"{name}.properties",
                     {"bootstrap.servers": nodes.bootstrap})


def describe(nodes: Cluster, mirror: str) -> dict[str, Any]:
    """The mirror's topics by name."""
    described = json.loads(vltava(nodes, f"mirrors describe {mirror} --json"))["mirrors"][0]
    return {topic["name"]: topic for topic in described["topics"]}


def await_end(nodes: Cluster, mirror: str, topic: str, end: int) -> None:
    wait_for(f"offset {end} of {topic}", lambda: describe(nodes, mirror)[topic]["partitions"][0]["end_offset"] == end)


def batches(broker: Node, partition: str) -> dict[int, bytes]:
    """The complete batches of a replica, by base offset."""
    found = {}
    for batch in broker.batches(partition):
        offset, length = BATCH_PREFIX.unpack_from(batch)
        if len(batch) == BATCH_PREFIX.size + length:
            found[offset] = batch
    return found
