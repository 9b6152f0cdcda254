"""Measures MySQL change capture beside Debezium in Apache's worker, and prints a Markdown table.

    interop/run mysql-speed
    CONNECT_SPEED_SCALE=0.1 interop/run mysql-speed
"""

import tempfile
from contextlib import closing
from pathlib import Path

from connect.mysql_servers import DEBEZIUM, MySql, history, manual, numbers
from connect.servers import ApacheWorker, Worker
from connect.speed import (
    APACHE_JVM,
    FLAT,
    RUN_TIMEOUT_SECONDS,
    SCALE,
    SETTINGS,
    TRANSACTION_ROWS,
    cpu_seconds,
    megabytes,
)
from harness.expectations import expect
from harness.node import Node, SingleNode
from harness.topics import command, consumer, create_topic, position
from harness.waiting import wait_for

ROWS = max(round(150 * SCALE), 2) * TRANSACTION_ROWS
COLUMNS = ("id bigint PRIMARY KEY, name varchar(50), email varchar(100), amount decimal(12, 2), created timestamp(6), "
           "active boolean")
VALUES = "n, CONCAT('name ', n), CONCAT('user', n, '@example.com'), n / 100, NOW(6), n % 2"


def capture(node: Node, server: MySql, worker: Worker, name: str, rows: int, transaction_rows: int) -> list[float]:
    """Rows per CPU second of a snapshot, and of as many inserts. Neither includes the connector's start."""
    topic = f"{name}.{name}.t"

    def records() -> int:
        return int(offsets.get_watermark_offsets(position(topic, 0), 60)[1])

    def rate(before: int, started: float, end: int) -> float:
        wait_for(f"{end} records in {topic}", lambda: records() >= end, RUN_TIMEOUT_SECONDS)
        expect(records() == end, f"{worker.name} wrote {records()} records in place of {end}")
        return (end - before) / max(cpu_seconds(worker) - started, 0.01)

    def insert(first: int, count: int) -> str:
        return f"INSERT INTO t SELECT {VALUES} FROM {numbers(first, first + count - 1)} ORDER BY n;"

    server.sql(f"CREATE DATABASE {name}; USE {name}; CREATE TABLE t ({COLUMNS}); SET sql_log_bin = 0;{insert(0, rows)}")
    create_topic(node, topic)
    with closing(consumer(node)) as offsets:
        worker.create(name, server.connector(name, name) | history(node, name))
        snapshot = rate(wait_for("the first records", records), cpu_seconds(worker), rows)
        server.sql(insert(-1, 1), name)
        wait_for("the stream", lambda: records() > rows)
        started = cpu_seconds(worker)
        server.sql("".join(insert(first, transaction_rows) for first in range(rows, 2 * rows, transaction_rows)), name)
        changes = rate(rows + 1, started, 2 * rows + 1)
    worker.call("DELETE", f"/connectors/{name}")
    server.sql(f"DROP DATABASE {name}")
    command(node, "topics", "delete", topic)
    return [snapshot, changes, megabytes(worker, "VmHWM")]


def main() -> None:
    with (tempfile.TemporaryDirectory(prefix="mysql-speed-") as name, MySql(Path(name), "mysql") as server,
          SingleNode(Path(name), {"vltava.durability": "kafka", "log.segment.delete.delay.ms": 0},
                     "speed-node") as node):
        server.sql(manual("sql"))

        def measure(worker: Worker) -> list[float]:
            """The first run warms the worker up."""
            return [capture(node, server, worker, f"{worker.name}{run}", ROWS, TRANSACTION_ROWS) for run in (1, 2)][1]

        with Worker(node.folder, node, "ours", SETTINGS, "vltava") as worker:
            ours = measure(worker)
            large = capture(node, server, worker, "large", 5 * ROWS, 5 * ROWS)[2]
        settings = {**SETTINGS, **DEBEZIUM, "offset.flush.interval.ms": 60_000}
        with ApacheWorker(node.folder, node, "theirs", settings, "apache", APACHE_JVM) as apache:
            theirs = measure(apache)
    print("| Benchmark | Debezium 3.7.1 | Vltava | Ratio | Target |\n|---|--:|--:|--:|--:|")
    for index, part in enumerate(["snapshot", "changes"]):
        ratio = ours[index] / theirs[index]
        print(f"| MySQL {part}, rows per CPU second | {theirs[index]:,.0f} | {ours[index]:,.0f} | {ratio:.1f}x | 4x |")
    print(f"| MySQL capture, peak memory, MB | {theirs[2]:,.0f} | {ours[2]:,.0f} | {theirs[2] / ours[2]:.1f}x | 10x |")
    print(f"\nTables have {ROWS:,} rows. With a table and one transaction of {5 * ROWS:,} rows, Vltava peaks at "
          f"{large:.0f} MB ({large / ours[2]:.2f}x; the target is at most {FLAT}x).\n")
    print("measured, with all record counts verified")


if __name__ == "__main__":
    main()
