"""What the mirror scenarios share: Vltava's commands, and the batches in a broker's files."""

import json
import struct
import subprocess
from pathlib import Path
from typing import Any

from brokers import Broker, Cluster
from confluent_kafka import TopicPartition
from confluent_kafka.admin import OffsetSpec  # type: ignore[attr-defined]
from servers import TIMEOUT_SECONDS, VLTAVA, CheckError, wait_for, write_properties


def expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        raise CheckError(f"{what}: expected {wanted!r:.400}, found {found!r:.400}")


def expect_in(part: str, text: str) -> None:
    if part not in text:
        raise CheckError(f"{part!r} is missing in {text!r:.1500}")


def run(folder: Path, *words: object, code: int = 0, lines: str = "") -> str:
    """Returns the standard output, and after a failure also the standard error."""
    done = subprocess.run([str(word) for word in words], cwd=folder, input=lines, capture_output=True, text=True,
                          timeout=TIMEOUT_SECONDS, check=False)
    if done.returncode != code:
        raise CheckError(f"{words} ended with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout + (done.stderr if code else "")


def vltava(nodes: Cluster, words: str, code: int = 0, lines: str = "") -> str:
    return run(nodes.folder, VLTAVA, *words.split(), "-b", nodes.bootstrap, code=code, lines=lines)


def client_file(nodes: Cluster, name: str) -> None:
    write_properties(nodes.folder / f"{name}.properties",
                     {"bootstrap.servers": nodes.bootstrap})


def describe(nodes: Cluster, mirror: str) -> dict[str, Any]:
    """The mirror's topics by name."""
    described = json.loads(vltava(nodes, f"mirrors describe {mirror} --json"))["mirrors"][0]
    return {topic["name"]: topic for topic in described["topics"]}


def await_end(nodes: Cluster, mirror: str, topic: str, end: int) -> None:
    wait_for(f"offset {end} of {topic}", lambda: describe(nodes, mirror)[topic]["partitions"][0]["end_offset"] == end)


def await_leaders(nodes: Cluster, topic: str, partitions: int = 1) -> None:
    """Waits until the partitions serve ListOffsets. A broker listens, and lists a new topic, before that."""
    ends = {TopicPartition(topic, number): OffsetSpec.latest() for number in range(partitions)}
    wait_for(f"the leaders of {topic}",
             lambda: all(it.exception() is None for it in nodes.admin.list_offsets(ends, request_timeout=5).values()))


def batches(broker: Broker, partition: str) -> dict[int, bytes]:
    """The complete batches of a replica by base offset, without the zero padding that Vltava may append."""
    found = {}
    for segment in sorted((broker.folder / f"{broker.name}-data" / partition).glob("*.log")):
        data, position = segment.read_bytes(), 0
        while position + 12 <= len(data) and (header := struct.unpack_from(">qi", data, position))[1] > 0:
            if position + 12 + header[1] > len(data):
                break
            found[header[0]] = data[position:position + 12 + header[1]]
            position += 12 + header[1]
    return found
