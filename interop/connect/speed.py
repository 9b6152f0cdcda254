"""Measures Vltava's Connect worker beside Apache's worker with Debezium, and prints a Markdown table.

    interop/run connect-speed
    CONNECT_SPEED_SCALE=0.1 CONNECT_SPEED_ROWS=start,file interop/run connect-speed

interop/README.md describes the method. CPU time and memory are those of the worker's process, from /proc.
"""

import os
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from connect.servers import ApacheWorker, Postgres, Worker
from harness.expectations import CheckError, expect
from harness.node import Node, SingleNode
from harness.server import Server
from harness.topics import command, consumer, create_topic, position
from harness.waiting import wait_for

GROUPS = ["start", "file", "postgres", "flat"]
CHOSEN = (os.environ.get("CONNECT_SPEED_ROWS") or ",".join(GROUPS)).split(",")
SCALE = float(os.environ.get("CONNECT_SPEED_SCALE") or 1)
LINES, ROWS, MANY_ROWS = (max(int(count * SCALE), 10) for count in (1_000_000, 200_000, 2_000_000))
LINE_BYTES, TRANSACTION_ROWS, RUN_TIMEOUT_SECONDS = 100, 1000, 300
# The growth of peak memory, for ten times the rows, that still counts as flat.
FLAT = 1.25
# The flags of Apache's connect-distributed.sh.
APACHE_JVM = ("-Xms256M", "-Xmx2G", "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:MaxInlineLevel=15",
              "-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent", "-Djava.awt.headless=true")
SETTINGS = {"key.converter.schemas.enable": "false", "value.converter.schemas.enable": "false",
            "offset.storage.partitions": 25, "status.storage.partitions": 5}
COLUMNS = "id bigint PRIMARY KEY, name text, email text, amount numeric(12, 2), created timestamptz, active boolean"
VALUES = "n, 'name ' || n, 'user' || n || '@example.com', n / 100.0, now(), n % 2 = 0"
TRANSFORMS = "org.apache.kafka.connect.transforms"


class Benchmark(NamedTuple):
    title: str
    is_more_better: bool
    target: int | None = None
    stretch: int | None = None


START = Benchmark("Worker start, ms", False, 50, 200)
IDLE = Benchmark("Memory, idle, MB", False, 10, 30)
IDLE_HEAP = Benchmark("Memory, idle, without mapped files, MB", False)
LOADED = Benchmark("Memory, peak under load, MB", False, 10, 30)
FILE_SOURCE = Benchmark("File source, records per CPU second", True, 4, 10)
FILE_SINK = Benchmark("File sink, records per CPU second", True, 4, 10)
SNAPSHOT = Benchmark("PostgreSQL snapshot, rows per second", True, 4, 15)
STREAM = Benchmark("PostgreSQL change stream, rows per second", True, 4, 15)


def proc(worker: Server, file: str) -> str:
    assert worker.process
    return Path(f"/proc/{worker.process.pid}/{file}").read_text()


def cpu_seconds(worker: Server) -> float:
    user, system = proc(worker, "stat").rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def megabytes(worker: Server, field: str) -> float:
    return int(proc(worker, "status").partition(f"{field}:")[2].split()[0]) * 1024 / 1e6


def start_milliseconds(worker: Worker) -> float:
    started = time.monotonic()
    worker.spawn()
    while (elapsed := time.monotonic() - started) < RUN_TIMEOUT_SECONDS:
        try:
            if worker.is_ready():
                return (time.monotonic() - started) * 1000
        except OSError:
            pass
        time.sleep(max(0.002, elapsed / 50))
    raise CheckError(f"{worker.name} did not start; see {worker.log}")


class Bench:
    """The servers that both workers use. Each run has a connector and a topic of its own."""

    def __init__(self, node: Node, postgres: Postgres) -> None:
        self.node, self.postgres, self.offsets = node, postgres, consumer(node)
        self.runs = self.verified = 0

    def close(self) -> None:
        self.offsets.close()

    def new_name(self) -> str:
        self.runs += 1
        return f"run{self.runs}"

    def worker(self, is_apache: bool) -> Worker:
        """A worker of a new group, with its own default for the offset flush interval."""
        name, settings = self.new_name(), SETTINGS | {"offset.flush.interval.ms": 60_000 if is_apache else 1000}
        if is_apache:
            return ApacheWorker(self.node.folder, self.node, name, settings, f"speed-apache-{name}", APACHE_JVM)
        return Worker(self.node.folder, self.node, name, settings, f"speed-vltava-{name}")

    def records(self, topic: str) -> int:
        return int(self.offsets.get_watermark_offsets(position(topic, 0), 60)[1])

    def seconds_to_fill(self, topic: str, before: int, count: int) -> float:
        """The time from the last moment without a new record until the topic has `count` new ones."""
        started = asked = time.monotonic()
        deadline = started + RUN_TIMEOUT_SECONDS
        while (records := self.records(topic)) < before + count:
            started = asked if records == before else started
            expect(asked < deadline, f"{topic} has only {records - before} of {count} records")
            time.sleep(0.01)
            asked = time.monotonic()
        return time.monotonic() - started

    def finish(self, worker: Worker, name: str, count_records: Callable[[], int], expected: int) -> None:
        worker.call("PUT", f"/connectors/{name}/stop")
        worker.wait_for_states(name, "STOPPED")
        worker.call("DELETE", f"/connectors/{name}")
        expect(count_records() == expected, f"{worker.name} wrote {count_records()} records in place of {expected}")
        self.verified += 1

    def copy_file(self, worker: Worker, lines: int) -> dict[Benchmark, float]:
        """Copies a file into a topic of JSON objects, and from there into another file."""
        topic = self.new_name()
        source, sink = self.node.folder / f"{topic}.in", self.node.folder / f"{topic}.out"
        content = b"".join(b"%0*d\n" % (LINE_BYTES - 1, number) for number in range(lines))
        source.write_bytes(content)
        create_topic(self.node, topic)
        started = cpu_seconds(worker)
        worker.create(f"{topic}-source", {
            "connector.class": "FileStreamSource", "file": str(source), "topic": topic, "transforms": "a,b",
            "transforms.a.type": f"{TRANSFORMS}.HoistField$Value", "transforms.a.field": "line",
            "transforms.b.type": f"{TRANSFORMS}.InsertField$Value", "transforms.b.static.field": "origin",
            "transforms.b.static.value": "file",
        })
        self.seconds_to_fill(topic, 0, lines)
        source_seconds = cpu_seconds(worker) - started
        self.finish(worker, f"{topic}-source", lambda: self.records(topic), lines)
        started = cpu_seconds(worker)
        worker.create(f"{topic}-sink", {
            "connector.class": "FileStreamSink", "file": str(sink), "topics": topic, "transforms": "a,b",
            "transforms.a.type": f"{TRANSFORMS}.ReplaceField$Value", "transforms.a.renames": "line:text",
            "transforms.b.type": f"{TRANSFORMS}.ExtractField$Value", "transforms.b.field": "text",
        })
        wait_for(f"all lines in {sink}", lambda: sink.stat().st_size >= len(content), RUN_TIMEOUT_SECONDS)
        sink_seconds = cpu_seconds(worker) - started
        self.finish(worker, f"{topic}-sink", lambda: sink.read_bytes().count(b"\n"), lines)
        expect(sink.read_bytes() == content, f"the copy of {worker.name} differs from the file")
        command(self.node, "topics", "delete", topic)
        source.unlink()
        sink.unlink()
        return {FILE_SOURCE: lines / max(source_seconds, 0.01), FILE_SINK: lines / max(sink_seconds, 0.01)}

    def insert(self, table: str, rows: int, transaction_rows: int) -> None:
        ranges = [(first, min(first + transaction_rows - 1, rows)) for first in range(1, rows + 1, transaction_rows)]
        self.postgres.sql("".join(f"INSERT INTO {table} SELECT {VALUES} FROM generate_series({first}, {last}) n;\n"
                                  for first, last in ranges))

    def capture(self, worker: Worker, rows: int, transaction_rows: int | None = None) -> float:
        """Rows per second of a snapshot or, with `transaction_rows`, of a backlog of inserts."""
        name = self.new_name()
        topic, before = f"{name}.public.{name}", 2 if transaction_rows else 0
        self.postgres.sql(f"CREATE TABLE {name} ({COLUMNS}); CREATE PUBLICATION {name} FOR TABLE {name}")
        create_topic(self.node, topic)
        self.insert(name, 1 if transaction_rows else rows, rows)
        worker.create(name, self.postgres.connector(name) | {"table.include.list": f"public.{name}"})
        if transaction_rows:
            # One row for the snapshot and one change, so that the connector stops at a position in the stream.
            self.seconds_to_fill(topic, 0, 1)
            self.postgres.sql(f"UPDATE {name} SET name = 'first'")
            self.seconds_to_fill(topic, 1, 1)
            worker.call("PUT", f"/connectors/{name}/stop")
            self.wait_for_idle_slot(name)
            worker.wait_for_states(name, "STOPPED")
            self.postgres.sql(f"TRUNCATE {name}")
            self.insert(name, rows, transaction_rows)
            worker.call("PUT", f"/connectors/{name}/resume")
        seconds = self.seconds_to_fill(topic, before, rows)
        self.finish(worker, name, lambda: self.records(topic) - before, rows)
        self.wait_for_idle_slot(name)
        self.postgres.sql(f"SELECT pg_drop_replication_slot('{name}'); DROP PUBLICATION {name}; DROP TABLE {name}")
        command(self.node, "topics", "delete", topic)
        return rows / seconds

    def wait_for_idle_slot(self, slot: str) -> None:
        query = f"SELECT 1 FROM pg_replication_slots WHERE slot_name = '{slot}' AND NOT active"
        wait_for(f"the release of the slot {slot}", lambda: self.postgres.sql(query))

    def measure(self, is_apache: bool) -> dict[Benchmark, float]:
        """Each workload runs twice in one process. The first run has half the size, and warms the worker up."""
        results = {}
        with self.worker(is_apache) as worker:
            if "start" in CHOSEN:
                worker.stop()
                results[START] = start_milliseconds(worker)
                time.sleep(2)
                results[IDLE] = megabytes(worker, "VmRSS")
                results[IDLE_HEAP] = megabytes(worker, "RssAnon")
            if "file" in CHOSEN:
                self.copy_file(worker, LINES // 2)
                results |= self.copy_file(worker, LINES)
            if "postgres" in CHOSEN:
                for benchmark, transaction_rows in [(SNAPSHOT, None), (STREAM, TRANSACTION_ROWS)]:
                    self.capture(worker, ROWS // 2, transaction_rows)
                    results[benchmark] = self.capture(worker, ROWS, transaction_rows)
            if {"file", "postgres"} & set(CHOSEN):
                results[LOADED] = megabytes(worker, "VmHWM")
        return results

    def peak_megabytes(self, rows: int, is_stream: bool) -> float:
        with self.worker(is_apache=False) as worker:
            self.capture(worker, rows, rows if is_stream else None)
            return megabytes(worker, "VmHWM")


def print_comparison(bench: Bench) -> None:
    ours, theirs = bench.measure(is_apache=False), bench.measure(is_apache=True)
    print("| Benchmark | Apache Connect 4.3.1 | Vltava | Ratio | Target | Stretch |\n|---|--:|--:|--:|--:|--:|")
    for it in ours:
        ratio = ours[it] / theirs[it] if it.is_more_better else theirs[it] / ours[it]
        goals = " | ".join(f"{goal}x" if goal else "none" for goal in (it.target, it.stretch))
        print(f"| {it.title} | {theirs[it]:,.0f} | {ours[it]:,.0f} | {ratio:.1f}x | {goals} |")
    print(f"\nFiles have {LINES:,} lines, and tables {ROWS:,} rows.\n", flush=True)


def print_growth(bench: Bench) -> None:
    print(f"| Vltava's peak memory, MB | {ROWS:,} rows | {MANY_ROWS:,} rows | Ratio | Target |\n|---|--:|--:|--:|--:|")
    for title, is_stream in [("Snapshot", False), ("One transaction", True)]:
        few, many = (bench.peak_megabytes(rows, is_stream) for rows in (ROWS, MANY_ROWS))
        print(f"| {title} | {few:.0f} | {many:.0f} | {many / few:.2f}x | at most {FLAT}x |", flush=True)
    print()


def main() -> None:
    if not set(CHOSEN) <= set(GROUPS):
        sys.exit(f"FAILED CONNECT_SPEED_ROWS takes a list of {', '.join(GROUPS)}")
    # The disk is not what is measured.
    with (tempfile.TemporaryDirectory(prefix="connect-speed-") as folder,
          SingleNode(Path(folder), {"vltava.durability": "kafka", "log.segment.delete.delay.ms": 0},
                     "speed-node") as node,
          Postgres({"max_wal_size": "4GB"}, "speed-postgres") as postgres,
          closing(Bench(node, postgres)) as bench):
        if set(CHOSEN) != {"flat"}:
            print_comparison(bench)
        if "flat" in CHOSEN:
            print_growth(bench)
        print(f"measured, with the record counts of {bench.verified} runs verified")


if __name__ == "__main__":
    main()
