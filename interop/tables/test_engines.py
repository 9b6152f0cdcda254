"""What other engines create and read: tables made in advance, partitions, time travel, and files for old readers."""

import json
import math
import subprocess
import sys
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path

import pytest
from pyiceberg.exceptions import CommitFailedException
from pyiceberg.transforms import BucketTransform, IdentityTransform, MonthTransform, TruncateTransform

from connect.lake import Minio
from connect.servers import Worker
from harness.cluster import cluster
from harness.environment import CACHE, VLTAVA
from harness.ports import reserve_address
from harness.waiting import TIMEOUT_SECONDS, wait_for
from mirrors.support import run
from tables.engines import Engines
from tables.lake import ENABLED, Lake
from tables.writers import in_node

READER = Path(__file__).with_name("read_parquet.py")
PYTHONS = [CACHE / "tables-old-readers/bin/python", sys.executable]


@pytest.fixture(scope="module")
def lake(module_folder):
    address = reserve_address()
    settings = in_node(address, module_folder) | {"vltava.store.url": (module_folder / "bucket").as_uri()}
    with cluster("engines", module_folder, settings) as nodes, Engines(f"http://{address}") as engines:
        yield Lake(nodes, f"http://{address}", engines)


def write(lake, topic, values):
    for value in values:
        lake.producer.produce(topic.name, json.dumps(value))
    assert lake.producer.flush(TIMEOUT_SECONDS) == 0
    lake.await_records(topic)


def test_a_table_that_duckdb_has_created_gets_the_records(lake):
    columns = 'id INT NOT NULL, price DOUBLE, "at" TIMESTAMPTZ'
    lake.engines.database.execute(f"CREATE TABLE lake.kafka.shop_sales ({columns})")
    topic = lake.create("shop.sales", 1, configs=[ENABLED, "vltava.table.name={topic}"])
    write(lake, topic, [{"id": 1, "price": 10, "at": "2026-01-01T01:00:00+01:00", "more": "x"}])
    for [row] in (lake.engines.duckdb_rows("shop_sales"), lake.engines.pyiceberg_rows("shop_sales")):
        assert row.pop("_kafka")["error"] is None
        assert row == {"id": 1, "price": 10.0, "at": datetime(2026, 1, 1, tzinfo=UTC), "more": "x"}


def test_filters_find_their_rows_under_each_partition_spec(lake):
    topic = lake.create("parts", 1, configs=["vltava.table.partition.by=identity(region)"])
    run(lake.nodes.folder, VLTAVA, "configs", "alter", "--topic", "parts", "-b", lake.nodes.bootstrap,
        "--set", "vltava.table.columns=day date, price decimal(9, 2)", "--set", ENABLED)
    values = [{"id": it - 6, "region": ["eu", None, "žluť"][it % 3], "day": f"{1969 + it % 2}-{it % 12 + 1:02}-01",
               "price": (it - 6) / 4} for it in range(12)]
    write(lake, topic, values)

    def evolve():
        with lake.engines.table("parts").update_spec() as spec:
            spec.remove_field("region")
            for column, transform in [("id", BucketTransform(4)), ("region", TruncateTransform(2)),
                                      ("day", MonthTransform()), ("price", IdentityTransform())]:
                spec.add_field(column, transform)
        return True

    wait_for("the new spec", evolve, transient=(CommitFailedException,))
    write(lake, topic, values)

    # PyIceberg computes the partitions of a filter itself, and skips the files of all others.
    for value in values[1::4]:
        for column, wanted in value.items():
            count = 2 * sum(it[column] == wanted for it in values)
            literal = f"'{wanted}'" if column != "price" else f"{Decimal(wanted):.2f}"
            condition = f"{column} IS NULL" if wanted is None else f"{column} = {wanted if column == 'id' else literal}"
            assert len(lake.engines.pyiceberg_rows("parts", row_filter=condition)) == count, condition
            assert len(lake.engines.duckdb_rows("parts", condition)) == count, condition

    table = lake.engines.table("parts")
    assert {it["day"] for it in table.scan().to_arrow().to_pylist()} == {date.fromisoformat(it["day"]) for it in values}
    assert [table.snapshot_as_of_timestamp(it.timestamp_ms) for it in table.snapshots()] == table.snapshots()
    scan = f"SELECT count(*) FROM iceberg_scan('{table.location().removeprefix('file://')}')"
    wait_for("the hint of the version", lambda: lake.engines.database.execute(scan).fetchall() == [(24,)])


def test_old_and_current_readers_read_the_files_of_a_table_and_of_the_s3_sink(lake, folder):
    topic = lake.create("floats", 1)
    fields = [{"field": name, "type": kind} for name, kind in {"d": "double", "f": "float", "n": "double"}.items()]
    payloads = [{"d": 2.75, "f": 0.5, "n": 1.5}, {"d": -1.0, "f": 1.5, "n": "NaN"}]
    write(lake, topic, [{"schema": {"type": "struct", "fields": fields}, "payload": it} for it in payloads])
    # DuckDB skips a row group by the bounds in the file, which leave NaN out.
    assert len(lake.engines.duckdb_rows("floats", "n > 2")) == 1

    with Minio(folder) as minio, Worker(folder, lake.nodes.brokers[0], "workers") as worker:
        worker.create("s3", minio.connector("floats", "out") | {"format.class": "parquet", "flush.size": 2,
                                                                "value.converter": "JsonConverter"})
        [content] = wait_for("the sink's object", lambda: minio.objects("out/"))
    (folder / "sink.parquet").write_bytes(content)

    files = [it.file.file_path.removeprefix("file://") for it in lake.engines.table("floats").scan().plan_files()]
    for python in PYTHONS:
        output = subprocess.run([python, READER, *files, folder / "sink.parquet"], stdout=subprocess.PIPE, check=True)
        for reader, rows in json.loads(output.stdout).items():
            found = sorted((it["d"], it["f"], math.isnan(it["n"])) for it in rows)
            assert found == sorted([(2.75, 0.5, False), (-1.0, 1.5, True)] * 2), (python, reader)
