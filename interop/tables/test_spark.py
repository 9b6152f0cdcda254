"""Spark reads, creates and changes the tables, and compacts them through the catalog while the service writes."""

import json
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from harness.cluster import cluster
from harness.environment import CACHE, LOGS
from harness.java import QUICK_JVM
from harness.waiting import TIMEOUT_SECONDS
from tables.catalogs import JavaCatalog
from tables.engines import Engines
from tables.expected import last_by_key
from tables.formats import Source
from tables.lake import Lake
from tables.writers import BROKER_SETTINGS, Writer

OPENED_PACKAGES = ("java.lang", "java.lang.invoke", "java.net", "java.nio", "java.util", "sun.nio.ch",
                   "sun.util.calendar")
PROCEDURES = [
    "rewrite_data_files(table => 'kafka.{}', options => map('rewrite-all', 'true'))",
    "rewrite_position_delete_files(table => 'kafka.{}', options => map('rewrite-all', 'true'))",
    "rewrite_manifests(table => 'kafka.{}')",
    "expire_snapshots(table => 'kafka.{}', older_than => TIMESTAMP '2200-01-01', retain_last => 2)",
]
CHANGES = [
    "DELETE FROM {table} WHERE id = 0",
    "ALTER TABLE {table} SET TBLPROPERTIES ('write.update.mode' = 'merge-on-read')",
    "UPDATE {table} SET price = 9 WHERE id IN (2, 4)",
    "ALTER TABLE {table} ADD PARTITION FIELD bucket(4, id)",
    "MERGE INTO {table} t USING (SELECT 5 id) s ON t.id = s.id WHEN MATCHED THEN UPDATE SET price = 8",
    "ALTER TABLE {table} WRITE ORDERED BY id",
    "CALL {catalog}.system.compute_table_stats(table => 'kafka.{name}')",
    "ALTER TABLE {table} ALTER COLUMN id TYPE bigint",
]
# A commit of the service can make that of Spark fail.
CONFLICTS = ("ValidationException", "CommitFailedException", "Cannot commit")


class Spark:
    def __init__(self, folder, stack, catalogs):
        settings = {"master": "local[1]", "ui.enabled": "false", "driver.host": "127.0.0.1", "local.dir": folder,
                    "driver.bindAddress": "127.0.0.1", "sql.shuffle.partitions": 1, "sql.codegen.wholeStage": "false",
                    "sql.extensions": "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions"}
        for name, url in catalogs.items():
            own = {"": "org.apache.iceberg.spark.SparkCatalog", ".type": "rest", ".uri": url, ".cache-enabled": "false"}
            settings |= {f"sql.catalog.{name}{key}": value for key, value in own.items()}
        command = ["java", *QUICK_JVM, "-Xmx1g", f"-Djava.io.tmpdir={folder}",
                   *(f"--add-opens=java.base/{it}=ALL-UNNAMED" for it in OPENED_PACKAGES),
                   *(f"-Dspark.{key}={value}" for key, value in settings.items()),
                   "-cp", f"{CACHE}/spark:{CACHE}/spark/libs/*", "Statements"]
        log = stack.enter_context((LOGS / "spark.log").open("w"))
        self.process = stack.enter_context(subprocess.Popen(
            command, cwd=folder, env={"PATH": os.environ["PATH"], "SPARK_LOCAL_IP": "127.0.0.1"}, text=True,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log))
        stack.callback(self.process.kill)

    def sql(self, statement, may_conflict=False):
        print(statement, file=self.process.stdin, flush=True)
        line = self.process.stdout.readline()
        if may_conflict and line.startswith("error: ") and any(it in line for it in CONFLICTS):
            return None
        assert line.startswith("["), f"{statement}: {line or 'Spark has exited; see spark.log'}"
        return json.loads(line)


def compact_while_writing(spark, catalog, lake, topic, source):
    with ThreadPoolExecutor() as pool:
        for procedure in PROCEDURES:
            call = pool.submit(spark.sql, f"CALL {catalog}.system.{procedure.format(topic.name)}", may_conflict=True)
            while not call.done():
                lake.fill(topic, source, 5)
                lake.await_records(topic)
            call.result()


def compact_before_a_commit(spark, catalog, lake, topic, source):
    """The writer's index of keys names the files that Spark replaces."""
    lake.fill(topic, source, 20)
    lake.await_records(topic)
    [result] = spark.sql(f"CALL {catalog}.system.{PROCEDURES[0].format(topic.name)}")
    assert result["rewritten_data_files_count"] > 0
    lake.fill(topic, source, 20)


def create_and_change(spark, catalog, lake):
    """After each statement, the service writes the same keys again. Key 0 is never written after its delete."""
    name = f"{catalog}_changed"
    table = f"{catalog}.kafka.{name}"
    spark.sql(f"CREATE TABLE {table} (id int NOT NULL, region string, price decimal(9, 2)) USING iceberg "
              "PARTITIONED BY (region)")
    topic = lake.create(name, 1, is_upsert=True, configs=[])

    def write(ids):
        for it in ids:
            lake.producer.produce(name, json.dumps({"id": it, "region": f"r{it % 2}", "price": it / 4}), str(it))
        assert lake.producer.flush(TIMEOUT_SECONDS) == 0
        lake.await_records(topic)

    write(range(6))
    for statement in CHANGES:
        spark.sql(statement.format(table=table, catalog=catalog, name=name))
        write([2, 3])
    rows = spark.sql(f"SELECT id, price FROM {table} WHERE id IN (0, 1, 2, 3, 4, 5) ORDER BY id")
    assert [(it["id"], it["price"]) for it in rows] == [(1, 0.25), (2, 0.5), (3, 0.75), (4, 9), (5, 8)]


def test_spark_compacts_tables_that_are_being_written(folder, checks):
    with ExitStack() as stack:
        nodes = stack.enter_context(cluster("spark", folder, BROKER_SETTINGS))
        external = stack.enter_context(JavaCatalog(folder))
        locations = {"builtin": {"store.url": (folder / "lake").as_uri()}, "external": {"catalog.uri": external.url}}
        writers = {}
        for name, location in locations.items():
            settings = location | {"group.id": name, "topics": f"{name}_.*", "merge.min.files": 100}
            writers[name] = stack.enter_context(Writer(f"spark-{name}", folder, nodes.bootstrap, settings))
        catalogs = {"builtin": writers["builtin"].url, "external": external.url}
        spark = Spark(folder, stack, catalogs)
        for name, writer in writers.items():
            lake = Lake(nodes, writer.url, stack.enter_context(Engines(catalogs[name])))
            for mode in ("append", "upsert"):
                with checks.step(f"{mode} table in the {name} catalog"):
                    topic = lake.create(f"{name}_{mode}", is_upsert=mode == "upsert", configs=[])
                    source = Source("json", topic.name, topic.chance)
                    compact_before_a_commit(spark, name, lake, topic, source)
                    lake.verify(topic)
                    source.evolve()
                    compact_while_writing(spark, name, lake, topic, source)
                    lake.fill(topic, source, 20)
                    lake.verify(topic)
                    records = last_by_key(lake.log(topic)) if topic.is_upsert else lake.log(topic)
                    rows = spark.sql(f"SELECT _kafka.partition, _kafka.offset FROM {name}.kafka.{topic.name}")
                    assert sorted((it["partition"], it["offset"]) for it in rows) == sorted(it[:2] for it in records)
            with checks.step(f"a table that Spark creates and changes in the {name} catalog"):
                create_and_change(spark, name, lake)
