"""Checks that run on the worker inside `vltava serve`: a killed node, a dropped slot, and Avro and Parquet objects."""

import io
import re
from collections.abc import Callable
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path

import fastavro  # type: ignore[import-not-found]
import pyarrow.parquet  # type: ignore[import-not-found]

from connect.crashes import NODE_SETTINGS, QUICK_RECOVERY
from connect.lake import Minio
from connect.servers import Postgres, Worker
from harness.expectations import expect
from harness.node import Node, SingleNode
from harness.topics import Reader, create_topic
from harness.waiting import wait_for

TYPES = """
CREATE TABLE types (id int PRIMARY KEY, small smallint, big bigint, ratio float8, flag boolean, name text, data bytea,
                    price numeric(10, 2), day date, moment timestamp(3), tags text[]);
INSERT INTO types VALUES
    (1, -2, 9007199254740993, 0.25, true, 'Žluťoučký', '\\x00ff', -12.34, '2026-01-31', '2026-01-31 12:00:00.123',
     '{a,NULL}'),
    (2, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
"""
FIRST_ROW = {"id": 1, "small": -2, "big": 9007199254740993, "ratio": 0.25, "flag": True, "name": "Žluťoučký",
             "data": b"\x00\xff", "price": Decimal("-12.34"), "day": date(2026, 1, 31),
             "moment": datetime(2026, 1, 31, 12, 0, 0, 123000, UTC), "tags": ["a", None]}
ROWS = [FIRST_ROW, dict.fromkeys(FIRST_ROW) | {"id": 2}]


def check_killed_node(node: Node, worker: Worker) -> None:
    file, lines = node.folder / "input.txt", [b"line %d" % number for number in range(40_000)]
    file.write_bytes(b"\n".join(lines[:20_000]) + b"\n")
    create_topic(node, "lines")
    worker.create("lines", {"connector.class": "FileStreamSource", "file": file.name, "topic": "lines",
                            "batch.size": 200, "value.converter": "org.apache.kafka.connect.storage.StringConverter"})
    with Reader(node, "lines") as reader:
        wait_for("the first line", reader.read)
        node.kill()
        with file.open("ab") as stream:
            stream.write(b"\n".join(lines[20_000:]) + b"\n")
        node.start()
        wait_for("the last line", lambda: reader.read()[-1].value == lines[-1])
        expect([record.value for record in reader.records] == lines, "the topic does not have each line once")


def check_formats(node: Node, worker: Worker, postgres: Postgres, minio: Minio) -> None:
    postgres.sql(TYPES)
    create_topic(node, "shop.public.types")
    worker.create("shop", postgres.connector("shop") | {"time.precision.mode": "connect"})
    readers: dict[str, Callable[[io.BytesIO], list[dict[str, object]]]] = {
        "avro": lambda content: list(fastavro.reader(content)),
        "parquet": lambda content: pyarrow.parquet.read_table(content).to_pylist(),
    }
    for name in readers:
        worker.create(name, minio.connector("shop.public.types", name) | {"format.class": name, "flush.size": 2})
    wait_for("an object of each format", lambda: all(minio.objects(f"{name}/") for name in readers))
    for name, read in readers.items():
        rows = [event["after"] for content in minio.objects(f"{name}/") for event in read(io.BytesIO(content))]
        expect(rows == ROWS, f"the {name} object has the rows {rows}")
        worker.call("DELETE", f"/connectors/{name}")


def check_dropped_slot(node: Node, worker: Worker, postgres: Postgres) -> None:
    """Continues with the connector of `check_formats`."""
    with Reader(node, "shop.public.types") as reader:
        postgres.sql("INSERT INTO types (id) VALUES (3)")
        wait_for("a streamed row", lambda: len(reader.read()) == 3)
        worker.call("PUT", "/connectors/shop/stop")
        worker.wait_for_states("shop", "STOPPED")
        wait_for("an idle slot", lambda: postgres.sql("SELECT active FROM pg_replication_slots") == ["f"])
        postgres.sql("SELECT pg_drop_replication_slot('shop')")
        [missed] = postgres.sql("INSERT INTO types (id) VALUES (4) RETURNING pg_current_wal_insert_lsn()")
        worker.call("PUT", "/connectors/shop/resume")
        worker.wait_for_states("shop", "RUNNING", "FAILED")
        trace = worker.call("GET", "/connectors/shop/status")["tasks"][0]["trace"]
        positions = re.findall(r"[0-9A-F]+/[0-9A-F]+", trace)
        expect("were missed" in trace and len(positions) == 2, f"the trace does not report the missed range: {trace}")
        is_within = f"SELECT '{missed}'::pg_lsn BETWEEN '{positions[0]}' AND '{positions[1]}'"
        expect(postgres.sql(is_within) == ["t"], f"the missed insert at {missed} is outside the range in: {trace}")
        expect(not postgres.sql("SELECT 1 FROM pg_replication_slots"), "the connector has created a new slot")

        # The remedy that the trace names.
        worker.call("PUT", "/connectors/shop/stop")
        worker.wait_for_states("shop", "STOPPED")
        worker.call("DELETE", "/connectors/shop/offsets")
        worker.call("PUT", "/connectors/shop/resume")
        wait_for("a new snapshot of all four rows", lambda: len(reader.read()) == 3 + 4)


def check(folder: Path, passed: Callable[[str], None]) -> None:
    node = SingleNode(folder, NODE_SETTINGS, "in-node")
    # This worker is never started. It reserves the port, and sends the requests.
    worker = Worker(folder, node, "unused", name="in-node-worker")
    settings = {**QUICK_RECOVERY, "listener": worker.address, "exactly.once.source.support": "enabled",
                # A restarted worker waits for the transaction that its kill has left open.
                "producer.transaction.timeout.ms": 20_000,
                "offset.storage.partitions": 2, "consumer.isolation.level": "read_committed"}
    node.command = [*node.command_line(), *(f"--set=vltava.connect.{key}={value}" for key, value in settings.items())]
    with node, Postgres(name="in-node-postgres") as postgres, Minio(folder, "in-node-minio") as minio:
        wait_for("the node's worker", worker.is_ready)
        check_killed_node(node, worker)
        passed("the worker in a killed node copies a file exactly once")
        check_formats(node, worker, postgres, minio)
        passed("fastavro and pyarrow read the S3 sink's objects")
        check_dropped_slot(node, worker, postgres)
        passed("a dropped slot fails the task, which reports the missed range")
