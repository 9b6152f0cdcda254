"""The copy equals the source: change capture feeds the SQL sink through each converter.

Every statement of the application must succeed. Values must arrive unchanged, except in the table `edges` and in the
mode `lossy`, where a task's status may name the column instead. $SEED chooses other tables and changes.
"""

import contextlib
import itertools
import json
import os
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial

from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec  # type: ignore[attr-defined,unused-ignore]

from connect.copy_tables import LAST, generate
from connect.servers import Postgres, Worker
from harness.environment import IS_LONG
from harness.expectations import CheckError, expect_equal
from harness.waiting import wait_for

VERSIONS = [13, 18]
NULLS = {"ignore.default.for.nullables": True}
CONVERTERS: dict[str, Mapping[str, object]] = {
    "org.apache.kafka.connect.json.JsonConverter": {"replace.null.with.default": False},
    "io.confluent.connect.avro.AvroConverter": NULLS,
    "io.confluent.connect.protobuf.ProtobufConverter": NULLS,
    "io.confluent.connect.json.JsonSchemaConverter": NULLS,
}
MODES: dict[str, Mapping[str, object]] = {
    "default": {},
    "strings": {"decimal.handling.mode": "string", "time.precision.mode": "isostring",
                "interval.handling.mode": "string"},
    "lossy": {"time.precision.mode": "connect", "money.fraction.digits": 3},
}
NUMBERS = itertools.count()


@dataclass
class Pipeline:
    """A source database and its copy. Each has a connector of the same name."""

    worker: Worker
    postgres: Postgres
    version: int
    registry: str
    source: str
    copy: str

    def sql(self, script: str) -> list[str]:
        return self.postgres.sql(script, self.source)

    def config(self, more: Mapping[str, object]) -> dict[str, object]:
        return {**self.postgres.connector(self.source, self.source), "connector.class": "postgres", **more}

    def status(self) -> str:
        """The statuses of both connectors, which must not have failed."""
        bodies = [self.worker.request("GET", f"/connectors/{it}/status").body for it in [self.source, self.copy]]
        if traces := [task["trace"] for body in bodies for task in body.get("tasks", []) if task["state"] == "FAILED"]:
            raise CheckError(traces)
        return json.dumps(bodies)

    def capture(self, more: Mapping[str, object]) -> None:
        self.worker.create(self.source, self.config(more))
        streams = f"SELECT 1 FROM pg_stat_replication WHERE application_name = 'Vltava {self.source}'"
        wait_for("the end of the snapshot", lambda: self.status() and self.sql(streams))

    def wait_for_status(self, text: str) -> None:
        wait_for(f"{text} in the status", lambda: text in self.status())

    def rejects(self, more: Mapping[str, object], reason: str) -> None:
        response = self.worker.request("PUT", f"/connectors/{self.source}/config", self.config(more))
        expect_equal(str(response.body), (response.status, reason in str(response.body)), (400, True))

    def write_copy(self, tables: list[str], more: Mapping[str, object]) -> None:
        self.worker.create(self.copy, {
            "connector.class": "sql-sink", "connection.url": f"jdbc:postgresql://{self.postgres.address}/{self.copy}",
            "connection.user": Postgres.USER, "connection.password": Postgres.PASSWORD, "insert.mode": "upsert",
            "pk.mode": "record_key", "delete.enabled": True, "schema.evolution": "basic",
            "topics": ",".join(f"{self.source}.public.{it}" for it in tables),
            "topics.to.tables.mapping": ",".join(f"{self.source}.public.{it}:{it}" for it in tables), **more})
        ends = "".join(f"SELECT 1 FROM {it} WHERE n = {LAST};" for it in tables)
        wait_for("the last rows", lambda: self.status() and len(self.postgres.sql(ends, self.copy)) == len(tables))

    def wait_for_source(self) -> None:
        """Waits until Kafka has all changes so far."""
        end = self.sql("SELECT pg_current_wal_lsn()")[0]
        confirmed = (f"SELECT 1 FROM pg_replication_slots WHERE slot_name = '{self.source}' "
                     f"AND confirmed_flush_lsn >= '{end}'")
        wait_for("the source's offset", lambda: self.status() and self.sql(confirmed))

    def wait_for_offsets(self, topics: list[str], partitions: int) -> None:
        """Waits until the sink has committed all records of these topics."""
        def committed() -> int:
            stored = self.worker.call("GET", f"/connectors/{self.copy}/offsets")["offsets"]
            return sum(int(it["offset"]["kafka_offset"]) for it in stored if it["offset"])

        def written() -> int:
            ends = {TopicPartition(topic, index): OffsetSpec.latest()
                    for topic in topics for index in range(partitions)}
            return sum(int(future.result().offset) for future in admin.list_offsets(ends).values())

        admin = AdminClient({"bootstrap.servers": self.worker.node.address})
        wait_for("the sink's offsets", lambda: self.status() and committed() == written())

    def rows(self, database: str, tables: list[str]) -> dict[tuple[str, str], dict[str, str | None]]:
        """The text of all values, by table and row number."""
        query = "".join(f"SELECT json_build_array('{it}', hstore(t)) FROM {it} t;" for it in tables)
        return {(table, row["n"]): row for table, row in map(json.loads, self.postgres.sql(query, database))}


def copy_equals_source(pipeline: Pipeline, seed: int, converter: str, mode: str, partitions: int) -> None:
    # Protobuf's repeated fields have no nulls.
    work = generate(seed, pipeline.version, has_null_arrays="Protobuf" not in converter, has_moves=partitions == 1)
    tables = {table.name: table for table in work.tables}
    registry = {"schema.registry.url": pipeline.registry} if "confluent" in converter else {}
    options = {**CONVERTERS[converter], **registry}
    converters: dict[str, object] = {"key.converter": converter, "value.converter": converter}
    converters |= {f"{part}.{key}": value for part in converters for key, value in options.items()}
    pipeline.postgres.sql(work.copy, pipeline.copy)
    pipeline.sql(work.before)
    pipeline.capture({**converters, **MODES[mode], "include.unknown.datatypes": True,
                      "event.converting.failure.handling.mode": "warn", "inexact.copy.handling.mode": "warn",
                      "auto.repair": False,
                      "topic.creation.default.partitions": partitions, "topic.creation.default.replication.factor": 1})
    pipeline.sql(work.after)
    # The sink would create a missing topic with one partition.
    pipeline.wait_for_source()
    # Small batches separate the records of some key updates.
    pipeline.write_copy(list(tables), {**converters, "consumer.override.max.poll.records": 7, "tasks.max": 2,
                                       "truncate.enabled": True})
    pipeline.wait_for_offsets([f"{pipeline.source}.public.{it}" for it in tables], partitions)
    source, copy = (pipeline.rows(database, list(tables)) for database in [pipeline.source, pipeline.copy])
    expect_equal("rows on one side only", source.keys() ^ copy.keys(), set())
    wrong, reported = set(), set()
    for (table, number), row in source.items():
        for column, value in row.items():
            if (copied := copy[table, number].get(column)) == value:
                continue
            kind = tables[table].columns.get(column, [column])[0]
            is_left_out = column == "twice" and pipeline.version < 18 and copied is None
            if table == "edges" or is_left_out or mode == "lossy" and kind.startswith("time"):
                reported.add(f"public.{table}.{column} ")
            else:
                wrong.add(f"{table}.{column} ({kind}): {value!r:.200} became {copied!r:.200}")
    expect_equal("changed values", sorted(wrong), [])
    for subject in reported:
        pipeline.wait_for_status(subject)


def later_tables_stay_writable(pipeline: Pipeline) -> None:
    pipeline.sql(f"CREATE ROLE {pipeline.source}; GRANT ALL ON SCHEMA public TO {pipeline.source}")
    pipeline.capture({})
    pipeline.wait_for_status("vltava_guard_")
    virtual = "VIRTUAL" if pipeline.version >= 18 else "STORED"
    cases = [
        "CREATE TABLE t (n int)", "CREATE TABLE t AS SELECT 1 n", "SELECT 1 n INTO t",
        "CREATE TABLE t (n int PRIMARY KEY DEFERRABLE)", "CREATE UNLOGGED TABLE t (n int); ALTER TABLE t SET LOGGED",
        "CREATE TABLE t (n int, id serial PRIMARY KEY); ALTER TABLE t DROP id",
        "CREATE TABLE t (n int PRIMARY KEY); ALTER TABLE t REPLICA IDENTITY NOTHING",
        ("CREATE TABLE t (n int NOT NULL); CREATE UNIQUE INDEX i ON t (n);"
        "ALTER TABLE t REPLICA IDENTITY USING INDEX i; DROP INDEX CONCURRENTLY i"),
        ("CREATE TABLE t (n int PRIMARY KEY) PARTITION BY LIST (n); CREATE TABLE p PARTITION OF t DEFAULT;"
        "ALTER TABLE t DROP CONSTRAINT t_pkey"),
        ("CREATE TABLE t (n int PRIMARY KEY); ALTER TABLE t REPLICA IDENTITY FULL;"
        f"ALTER TABLE t ADD g int GENERATED ALWAYS AS (n) {virtual}"),
    ]
    use = "INSERT INTO t VALUES (1); UPDATE t SET n = 2; DELETE FROM t; DROP TABLE t;"
    pipeline.sql(f"SET ROLE {pipeline.source};" + "".join(f"{case}; {use}" for case in cases))
    identities = pipeline.sql("""
        CREATE TABLE a (n int); ALTER TABLE a ADD PRIMARY KEY (n);
        CREATE TABLE b (n int); ALTER TABLE b REPLICA IDENTITY FULL; ALTER TABLE b ADD PRIMARY KEY (n);
        SELECT relreplident FROM pg_class WHERE relname IN ('a', 'b') ORDER BY relname""")
    expect_equal("identities after adding primary keys", identities, ["d", "f"])


def harmful_settings_are_rejected(pipeline: Pipeline) -> None:
    autoset = {"replica.identity.autoset.values": "public.t:FULL"}
    table = "CREATE TABLE t (n int PRIMARY KEY, g int GENERATED ALWAYS AS (n) {});"
    # With `auto.repair`, the connector gives such tables a replica identity.
    manual = {"auto.repair": "false"}
    cases = [("CREATE TABLE t (n int PRIMARY KEY); ALTER TABLE t REPLICA IDENTITY NOTHING", manual, "public.t"),
             ("CREATE TABLE t (n int PRIMARY KEY DEFERRABLE)", manual, "public.t"),
             (table.format("VIRTUAL") + "ALTER TABLE t REPLICA IDENTITY FULL", {}, "virtual"),
             (table.format("VIRTUAL"), autoset, "virtual"),
             (table.format("STORED") + "CREATE PUBLICATION other FOR TABLE t", autoset, "publish_generated_columns"),
             (table.format("STORED") + "CREATE PUBLICATION other FOR TABLE t (n)", autoset, "column list")]
    for sql, config, reason in cases if pipeline.version >= 18 else cases[:2]:
        pipeline.sql(sql)
        pipeline.rejects(config, reason)
        pipeline.sql("UPDATE t SET n = 1; DROP TABLE t; DROP PUBLICATION IF EXISTS other")
    pipeline.sql('CREATE TABLE "č" (n int PRIMARY KEY); CREATE TABLE "š" (n int PRIMARY KEY)')
    pipeline.rejects({}, "would share the topic")


def generated_key_is_whole_or_rejected(pipeline: Pipeline) -> None:
    table = "CREATE TABLE t (a int, n int, g int {}, PRIMARY KEY (a, g));"
    pipeline.sql(table.format("GENERATED ALWAYS AS (n) STORED") + "INSERT INTO t VALUES (1, 1), (1, 2), (1, 3)")
    if pipeline.version < 18:
        pipeline.rejects({}, "generated column")
        return
    pipeline.postgres.sql(table.format(""), pipeline.copy)
    pipeline.capture({})
    pipeline.sql(f"DELETE FROM t WHERE n = 1; UPDATE t SET n = {LAST} WHERE n = 2")
    pipeline.write_copy(["t"], {})
    expect_equal("the copy", pipeline.rows(pipeline.copy, ["t"]), pipeline.rows(pipeline.source, ["t"]))


def gaps_are_reported(pipeline: Pipeline) -> None:
    pipeline.sql("""
        CREATE TABLE t (n int PRIMARY KEY, a int, b int, c int, q tsquery, x numeric);
        INSERT INTO t (n, x) VALUES (1, 9007199254740993);
        CREATE TABLE d (n int PRIMARY KEY DEFERRABLE); ALTER TABLE d REPLICA IDENTITY FULL;
        CREATE TABLE i (n int PRIMARY KEY, u int NOT NULL UNIQUE); ALTER TABLE i REPLICA IDENTITY USING INDEX i_u_key;
        CREATE TABLE l (n int PRIMARY KEY, a int); INSERT INTO l VALUES (0, 0);
        CREATE TABLE r (n int PRIMARY KEY) PARTITION BY LIST (n); CREATE TABLE p PARTITION OF r DEFAULT""")
    pipeline.capture({"connector.class": "io.debezium.connector.postgresql.PostgresConnector",
                      "decimal.handling.mode": "double", "message.key.columns": "public.t:n,misspelt"})
    pipeline.sql("""
        TRUNCATE t; INSERT INTO t (n) VALUES (1);
        ALTER TABLE t ADD e int DEFAULT 1, ALTER a TYPE text, DROP c, ADD c int;
        ALTER TABLE t RENAME b TO f; INSERT INTO i VALUES (1, 1); ALTER TABLE r DETACH PARTITION p;
        CREATE TABLE q (LIKE r); ALTER TABLE r ATTACH PARTITION q FOR VALUES IN (1);
        BEGIN; CREATE TABLE s (LIKE r); INSERT INTO s VALUES (2);
        ALTER TABLE r ATTACH PARTITION s FOR VALUES IN (2); COMMIT;
        CREATE TABLE bare (n int); CREATE UNLOGGED TABLE u (n int); ALTER TABLE l DROP a, ADD b int""")
    pipeline.sql("INSERT INTO l VALUES (1, 1)")
    for subject in ["t.q (left out)", "t.x (changed)", "t (key)", "d (key)", "i (identity)", "t (truncate)", "p (DDL)",
                    "q (DDL)", "s (DDL)", "l (DDL)", "bare (blocked)", "u (unpublished)",
                    *(f"t.{column} (DDL)" for column in "ace")]:
        pipeline.wait_for_status(f"public.{subject}")


def scenarios(version: int) -> Iterator[tuple[str, Callable[[Pipeline], None]]]:
    for check in [later_tables_stay_writable, harmful_settings_are_rejected, generated_key_is_whole_or_rejected,
                  gaps_are_reported]:
        yield check.__name__, check
    converters = list(CONVERTERS) * 6 if IS_LONG else list(CONVERTERS)[VERSIONS.index(version)::2]
    first = int(os.environ.get("SEED", "1")) * 1000 + version * 50
    for seed, converter in enumerate(converters, first):
        mode = list(MODES)[seed % len(MODES)]
        # The converter rejects distant years as a `google.type.Date`.
        mode = "default" if mode == "lossy" and "Protobuf" in converter else mode
        partitions = 1 if seed % 4 == 3 else 3
        name = f"{converter.rpartition('.')[2]}, mode {mode}, {partitions} partitions, seed {seed}"
        yield name, partial(copy_equals_source, seed=seed, converter=converter, mode=mode, partitions=partitions)


@contextlib.contextmanager
def open_pipeline(worker: Worker, postgres: Postgres, version: int, registry: str) -> Iterator[Pipeline]:
    number = next(NUMBERS)
    names = [f"source{number}", f"copy{number}"]
    postgres.sql("".join(f"CREATE DATABASE {name};" for name in names))
    try:
        yield Pipeline(worker, postgres, version, registry, *names)
    finally:
        for name in names:
            worker.request("DELETE", f"/connectors/{name}")
        wait_for("the slot's release", lambda: not postgres.sql("SELECT 1 FROM pg_replication_slots WHERE active"))
        postgres.sql("".join(f"DROP DATABASE {name} (FORCE);" for name in names))
