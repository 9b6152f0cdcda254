"""A node with a registry, `vltava sql` on it, and DuckDB as the judge of its answers."""

import json
import os
import subprocess
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from decimal import Decimal
from pathlib import Path
from typing import Any, NamedTuple

from confluent_kafka import Producer

from harness.environment import VLTAVA
from harness.expectations import expect
from harness.node import SingleNode
from harness.ports import reserve_address
from harness.topics import client_settings, create_topic
from harness.waiting import TIMEOUT_SECONDS

SEED = int(os.environ.get("SEED", "1"))
# Old enough to be in the past, and the topics keep their records for ever.
START_MS = 1_767_225_600_000
NODE_SETTINGS = {"log.retention.ms": -1, "group.min.session.timeout.ms": 1000, "log.cleaner.backoff.ms": 200,
                 "transaction.state.log.num.partitions": 1, "offsets.topic.num.partitions": 1}

Row = tuple[Any, ...]


class Record(NamedTuple):
    key: str | bytes | None
    value: str | bytes | None
    timestamp_ms: int = START_MS
    partition: int = 0


def to_json(members: Mapping[str, object]) -> str:
    """JSON in which a `Decimal` is a number with exactly its digits."""
    parts = (f"{json.dumps(name)}:{value if isinstance(value, Decimal) else json.dumps(value)}"
             for name, value in members.items())
    return "{" + ",".join(parts) + "}"


def parse_rows(lines: Iterable[str | bytes]) -> list[Row]:
    return [tuple(json.loads(line, parse_float=Decimal).values()) for line in lines]


def comparable(rows: Iterable[Sequence[Any]]) -> Counter[Row]:
    """Numbers are equal only if their decimal digits are."""
    return Counter(tuple(Decimal(repr(it)) if isinstance(it, float) else it for it in row) for row in rows)


class Sql:
    def __init__(self, node: SingleNode, registry: str) -> None:
        self.node = node
        self.registry = registry
        self.producer = Producer(dict(client_settings(node)))

    def fill(self, topic: str, records: Iterable[Record], partitions: int = 1) -> None:
        create_topic(self.node, topic, partitions)
        self.send(topic, records)

    def send(self, topic: str, records: Iterable[Record], producer: Any = None) -> None:
        producer = self.producer if producer is None else producer
        errors: list[object] = []
        for record in records:
            producer.produce(topic, record.value, record.key, record.partition, timestamp=record.timestamp_ms,
                             on_delivery=lambda error, _: errors.append(error))
            if len(producer) > 50_000:
                producer.flush(TIMEOUT_SECONDS)
        expect(producer.flush(TIMEOUT_SECONDS) == 0 and not any(errors), f"{topic} has rejected a record")

    def command(self, *arguments: str) -> list[str]:
        return [str(VLTAVA), "sql", *arguments, "-b", self.node.address, "--registry", self.registry]

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(self.command(*arguments), capture_output=True, text=True, check=False,
                              timeout=TIMEOUT_SECONDS)

    def rows(self, *arguments: str) -> list[Row]:
        done = self.run(*arguments, "--json")
        expect(done.returncode == 0, f"{arguments} failed: {done.stderr}")
        return parse_rows(done.stdout.splitlines())

    def error(self, *arguments: str) -> str:
        done = self.run(*arguments)
        expect(done.returncode in (1, 2), f"{arguments} ended with {done.returncode}: {done.stdout}{done.stderr}")
        return done.stderr


@contextmanager
def running(folder: Path, settings: Mapping[str, int] | None = None) -> Iterator[Sql]:
    registry = reserve_address()
    with SingleNode(folder, {**NODE_SETTINGS, **(settings or {}), "vltava.registry.listener": registry}) as node:
        yield Sql(node, f"http://{registry}")
