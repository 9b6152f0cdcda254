"""Measures the table service beside Apache Iceberg's sink connector and Arrow, and prints a Markdown table.

    bench/tables [BINARY]
    TABLES_SPEED_SCALE=0.01 bench/tables

Each writer turns the same backlog of JSON records into zstd Parquet files twice. The first run warms it up, and the
second counts. CPU time and memory are those of the writer's process, from /proc. DuckDB counts each table's rows.
"""
# mypy: disable-error-code="import-not-found"

import io
import json
import operator
import os
import random
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import confluent_kafka
import pyarrow.json
import pyarrow.parquet

from connect.servers import ApacheWorker
from connect.speed import APACHE_JVM, cpu_seconds, megabytes
from harness.environment import CACHE
from harness.expectations import expect_equal
from harness.node import Node, SingleNode
from harness.topics import client_settings, create_topic
from harness.waiting import wait_for
from registry.registries import call
from tables.engines import Engines, open_duckdb
from tables.writers import Writer

SCALE = float(os.environ.get("TABLES_SPEED_SCALE") or 1)
RECORDS = int(1_000_000 * SCALE)
# In an upsert table, three of four records replace a row.
KEYS = RECORDS // 4
PARTITIONS = 3
COMMIT_INTERVAL_MS = 3000
# The whole backlog arrives within this interval, as it would within the default one.
LONG_INTERVAL_MS = max(int(15_000 * SCALE), 1000)
LATENCY_INTERVAL_MS = 1000
LATENCY_SAMPLES = 10
TIMEOUT_SECONDS = 300
ORDER = (b'{"id":%d,"customer":"customer-%d","status":"%s","amount":%d.%02d,"quantity":%d,"is_gift":%s,'
         b'"created":%d,"address":{"city":"city-%d","zip":"%05d"},"note":"%016x"}')


class Usage(NamedTuple):
    microseconds: float
    megabytes: float


def orders() -> list[tuple[bytes, bytes]]:
    chance = random.Random(1)
    keys = list(range(KEYS)) * (RECORDS // KEYS)
    chance.shuffle(keys)
    return [(b"order-%d" % key,
             ORDER % (key, key % 9973, (b"open", b"paid", b"shipped")[number % 3], number % 997, number % 100,
                      number % 7, (b"false", b"true")[number % 2], 1_790_000_000_000 + number, key % 500, key % 99_991,
                      chance.getrandbits(64)))
            for number, key in enumerate(keys)]


def fill(node: Node, records: list[tuple[bytes, bytes]]) -> None:
    create_topic(node, "orders", PARTITIONS)
    producer = confluent_kafka.Producer(client_settings(node) | {"queue.buffering.max.messages": 0, "linger.ms": 50})
    for key, value in records:
        producer.produce("orders", value, key)
    expect_equal("the unsent records", producer.flush(TIMEOUT_SECONDS), 0)


def arrow_microseconds(lines: bytes, folder: Path) -> float:
    started = time.process_time()
    table = pyarrow.json.read_json(io.BytesIO(lines), pyarrow.json.ReadOptions(use_threads=False))
    pyarrow.parquet.write_table(table, folder / "arrow.parquet", compression="zstd")
    expect_equal("Arrow's rows", table.num_rows, RECORDS)
    return (time.process_time() - started) / RECORDS * 1e6


@contextmanager
def service(node: Node, settings: Mapping[str, object]) -> Iterator[Writer]:
    """A new service with an empty store, and with the defaults for maintenance."""
    with tempfile.TemporaryDirectory(dir=node.folder) as name:
        folder = Path(name)
        writer = Writer("speed-writer", folder, node.address, {})
        own = {key: writer.settings[key] for key in ("listeners", "bootstrap.servers", "state.dir")}
        writer.settings = own | {"group.id": folder.name, "store.url": (folder / "lake").as_uri(), **settings}
        with writer:
            yield writer


def measure_service(node: Node, mode: str, interval_ms: int) -> Usage:
    with service(node, {"topics": "orders", "table.mode": mode, "table.commit.interval.ms": interval_ms}) as writer:
        def committed() -> int:
            return sum(it["offset"] or 0 for it in call(f"{writer.url}/tables/orders")[1].get("partitions", []))

        wait_for(f"the {mode} table", committed, TIMEOUT_SECONDS, until=lambda it: it == RECORDS)
        usage = Usage(cpu_seconds(writer) / RECORDS * 1e6, megabytes(writer, "VmHWM"))
        with Engines(writer.url) as engines:
            [(rows,)] = engines.database.execute("SELECT count(id) FROM lake.kafka.orders").fetchall()
        expect_equal(f"the rows of the {mode} table", rows, KEYS if mode == "upsert" else RECORDS)
        return usage


def sink_rows(table: Path) -> int:
    version = (table / "metadata/version-hint.text").read_text()
    snapshots = json.loads((table / f"metadata/v{version}.metadata.json").read_text()).get("snapshots", [])
    return max((int(it["summary"]["total-records"]) for it in snapshots), default=0)


def measure_sink(node: Node) -> Usage:
    settings = {"plugin.path": CACHE / "iceberg-sink", "value.converter.schemas.enable": "false",
                "key.converter": "org.apache.kafka.connect.storage.StringConverter"}
    create_topic(node, "control-iceberg")
    with ApacheWorker(node.folder, node, "sink", settings, "speed-sink", APACHE_JVM) as worker:
        for name in ("first", "second"):
            table = node.folder / "warehouse/kafka" / name
            started = cpu_seconds(worker)
            worker.create(name, {
                "connector.class": "org.apache.iceberg.connect.IcebergSinkConnector", "topics": "orders",
                "iceberg.tables": f"kafka.{name}", "iceberg.tables.auto-create-enabled": "true",
                "iceberg.tables.evolve-schema-enabled": "true", "iceberg.catalog.type": "hadoop",
                "iceberg.catalog.warehouse": (node.folder / "warehouse").as_uri(),
                "iceberg.control.commit.interval-ms": COMMIT_INTERVAL_MS})
            wait_for("the sink's table", partial(sink_rows, table), TIMEOUT_SECONDS, until=lambda it: it >= RECORDS,
                     transient=(OSError, ValueError))
            usage = Usage((cpu_seconds(worker) - started) / RECORDS * 1e6, megabytes(worker, "VmHWM"))
            worker.call("DELETE", f"/connectors/{name}")
    with open_duckdb() as database:
        [(rows,)] = database.execute(f"SELECT count(id) FROM iceberg_scan('{table}')").fetchall()
    expect_equal("the rows of the sink's table", rows, RECORDS)
    return usage


def visibility_seconds(node: Node) -> float:
    """The longest time from a record's acknowledgement until PyIceberg has read its row."""
    create_topic(node, "single")
    producer: Any = confluent_kafka.Producer(client_settings(node) | {"linger.ms": 0})
    delays = []
    with (service(node, {"topics": "single", "table.commit.interval.ms": LATENCY_INTERVAL_MS}) as writer,
          Engines(writer.url) as engines):
        for count in range(1, LATENCY_SAMPLES + 2):
            # Records arrive at different points of the interval.
            time.sleep(count / LATENCY_SAMPLES * LATENCY_INTERVAL_MS / 1000 / 2)
            producer.produce("single", b'{"id":%d}' % count)
            producer.flush(TIMEOUT_SECONDS)
            started = time.monotonic()
            wait_for("the row", lambda: call(f"{writer.url}/tables/single")[1].get("rows"),
                     until=partial(operator.eq, count), max_delay=0.02)
            expect_equal("the rows", len(engines.pyiceberg_rows("single")), count)
            delays.append(time.monotonic() - started)
    # The first record also waits for the service to start.
    return max(delays[1:])


def main() -> None:
    records = orders()
    lines = b"\n".join(value for _, value in records)
    # The disk is not what is measured.
    with (tempfile.TemporaryDirectory(prefix="tables-speed-") as folder,
          SingleNode(Path(folder), {"vltava.durability": "kafka"}, "speed-node") as node):
        fill(node, records)
        floor = [arrow_microseconds(lines, node.folder) for _ in range(2)][1]
        append = [measure_service(node, "append", it) for it in (LONG_INTERVAL_MS, COMMIT_INTERVAL_MS)]
        upsert = [measure_service(node, "upsert", it) for it in (LONG_INTERVAL_MS, COMMIT_INTERVAL_MS)]
        sink = measure_sink(node)
        delay = visibility_seconds(node)
    ours = append[1].microseconds
    peaks = [max(it.megabytes for it in runs) for runs in (append, upsert)]
    print("| Benchmark | Vltava | Compared with | Ratio | Target | Stretch |\n|---|--:|--:|--:|--:|--:|")
    rates = [1e6 / it[1].microseconds for it in (upsert, append)]
    for title, value, other, target, stretch in [
        ("CPU per appended record, µs, against Apache's sink", ours, sink.microseconds, "0.33", "0.17"),
        ("The same against Arrow's JSON reader and Parquet writer", ours, floor, "2", "1.3"),
        ("Thousands of upserts per CPU second, against appends", rates[0] / 1000, rates[1] / 1000, "0.33", "0.5"),
        ("Peak memory with appends, MB, against Apache's sink", peaks[0], sink.megabytes, "100 MB", "none"),
        ("Peak memory with upserts, MB, against appends", peaks[1], peaks[0], "100 MB", "none"),
        ("Acknowledgement to visible row, s, against the interval", delay, LATENCY_INTERVAL_MS / 1000, "+2 s", "none"),
    ]:
        print(f"| {title} | {value:,.2f} | {other:,.2f} | {value / other:.2f} | {target} | {stretch} |")
    print(f"\nmeasured with {RECORDS:,} records of {len(lines) // RECORDS} bytes and {KEYS:,} keys; "
          "the row counts are verified")


if __name__ == "__main__":
    main()
