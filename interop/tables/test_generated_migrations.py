"""Generated migrations run under a capture with default keys, beside writes, kills and a short retention. After the
topics' compaction, a second SQL sink starts, and the Iceberg tables are rebuilt.

The rule: each copy has the column names, types and values of the copy of a twin, which is a new table with the source's
final definition and rows, and whose copy has the source's values. It has no further column, and no condition
remains. The current rows of each topic are those of its table. The test runs no remedy.
"""

import datetime
import decimal
import json
import random
import subprocess
from collections import Counter
from collections.abc import Iterable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import psycopg
import pymysql
import pytest
from pyiceberg.exceptions import NoSuchTableError

from connect.crashes import QUICK_RECOVERY
from connect.servers import Worker
from harness.cluster import cluster
from harness.environment import IS_LONG, VLTAVA
from harness.ports import reserve_address
from harness.waiting import TIMEOUT_SECONDS, wait_for
from tables.engines import Engines
from tables.expected import Record
from tables.grammar import NAMES, TYPES, Table
from tables.lake import SEED, Lake, Topic
from tables.test_applications import SINK, OnMySql, OnPostgres, problems, restart
from tables.writers import in_node

PARTITIONS = 2
STEPS = 120 if IS_LONG else 30
# Seconds stand for the week after which the broker deletes records.
RETENTION = {"log.retention.ms": 30_000, "log.cleaner.delete.retention.ms": 10_000,
             "log.retention.check.interval.ms": 500, "log.initial.task.delay.ms": 0}
# These keys only hasten the compaction. The connector must have turned it on.
COMPACTION = ["segment.ms=500", "delete.retention.ms=100", "min.cleanable.dirty.ratio=0", "min.compaction.lag.ms=0"]
KEYLESS = {"topics.regex": r"shop\..*\.log.*", "insert.mode": "insert", "pk.mode": "none", "delete.enabled": "false"}

# The type of each column, and the rows.
Copy = tuple[dict[str, str], list[dict[str, Any]]]


def meaning(value: object) -> str:
    """The same text for a value as the source, the SQL sink and the lake return it."""
    match value:
        case str() if value.startswith(("{", "[")):
            return meaning(json.loads(value))
        case datetime.datetime():
            return str(value.astimezone(datetime.UTC) if value.tzinfo else value.replace(tzinfo=datetime.UTC))
        case datetime.timedelta():
            return str((datetime.datetime.min + value).time())
        # A float of 32 bits has other digits as one of 64.
        case float():
            return f"{value:.7g}"
        case decimal.Decimal():
            return str(value.normalize())
    return str(value)


class Copies:
    def __init__(self, database: Any, lake: Lake) -> None:
        self.database = database
        self.lake = lake

    def topic(self, table: str) -> str:
        return f"shop.{self.database.schema}.{table}"

    def run(self, statements: Iterable[str]) -> None:
        with closing(self.database.connect("app")) as connection, connection.cursor() as cursor:
            for statement in statements:
                print(statement)
                cursor.execute(statement)

    def read(self, place: str, table: str) -> Copy:
        """`place` is `lake` or the name of a database."""
        if place == "lake":
            found = self.lake.engines.table(self.topic(table)).scan().to_arrow().drop_columns("_kafka")
            return {it.name: str(it.type) for it in found.schema}, found.to_pylist()
        is_postgres = self.database.schema == "public"
        with closing(self.database.connect(place)) as connection, connection.cursor() as cursor:
            kind, schema = ("udt_name", "public") if is_postgres else ("column_type", place)
            cursor.execute(f"SELECT column_name, {kind} FROM information_schema.columns "
                           "WHERE table_schema = %s AND table_name = %s", [schema, table])
            types = dict(cursor.fetchall())
            cursor.execute(f"SELECT * FROM {table}")
            names = [it[0] for it in cursor.description]
            return types, [dict(zip(names, row, strict=True)) for row in cursor.fetchall()]

    def difference(self, place: str, table: Table) -> object:
        source_types, source_rows = self.read("app", table.name)
        try:
            types, rows = self.read(place, table.name)
            wanted_types, wanted_rows = self.read(place, f"{table.name}_twin")
        except (NoSuchTableError, psycopg.errors.UndefinedTable, pymysql.ProgrammingError) as error:
            return error

        def count(rows: list[dict[str, Any]], names: Iterable[str]) -> Counter[str]:
            return Counter(repr([str(row[name]) for name in names]) for row in rows)

        if set(wanted_types) != set(source_types):
            return "the twin is incomplete"
        source, twin = (Counter(repr({name: meaning(row[name]) for name in source_types}) for row in it)
                        for it in (source_rows, wanted_rows))
        if source != twin:
            return "the twin differs", list(source - twin)[:1], list(twin - source)[:1]
        if wrong := {name: (types.get(name), kind) for name, kind in wanted_types.items() if types.get(name) != kind}:
            return wrong
        # A copy keeps the columns that its source has dropped.
        if further := [name for name in types if name not in table.all_names and "_dropped" not in name]:
            return further
        found, wanted = count(rows, source_types), count(wanted_rows, source_types)
        return found != wanted and (list(source_types), list(wanted - found)[:1], list(found - wanted)[:1])

    def topic_difference(self, table: Table) -> object:
        def current(name: str, columns: Iterable[str]) -> Counter[str]:
            query = f'SELECT {", ".join(columns)} FROM "{self.topic(name)}@latest"'
            done = subprocess.run([VLTAVA, "sql", "--csv", query, "-b", self.lake.nodes.brokers[0].address],
                                  capture_output=True, text=True, check=False)
            return Counter(done.stdout.splitlines()[1:] if done.returncode == 0 else [f"{name}: {done.stderr}"])

        types, rows = self.read("app", table.name)
        pairs = [(current(table.name, ["id", "n"]), Counter(f"{row['id']},{row['n']}" for row in rows)),
                 (current(table.name, types), current(f"{table.name}_twin", types))]
        return [(list(wanted - found)[:1], list(found - wanted)[:1]) for found, wanted in pairs if found != wanted]

    def await_rows(self, table: str, count: int) -> None:
        wait_for(f"{count} rows of {table}", partial(self.lake.describe, self.topic(table)),
                 until=lambda it: it.get("rows") == count, seconds=300)

    def await_equal(self, place: str, tables: list[Table]) -> None:
        difference = self.topic_difference if place == "topic" else partial(self.difference, place)
        for table in tables:
            wait_for(f"{table.name} in {place} with SEED={SEED}", partial(difference, table),
                     until=lambda it: not it, max_delay=1, seconds=300)

    def compact(self, tables: list[Table]) -> None:
        """Waits until the topics' present records have each key once, and no tombstone."""
        def log(table: Table) -> list[Record]:
            return self.lake.log(Topic(self.topic(table.name), PARTITIONS, is_upsert=True))

        def is_compacted(table: Table) -> bool:
            old = [it for it in log(table) if it.offset <= ends[table.name].get(it.partition, -1)]
            return len({(it.partition, it.key) for it in old if it.value is not None}) == len(old)

        def roll() -> list[str]:
            """Only a write rolls a segment. The twin gets the same rows."""
            left = [table for table in tables if not is_compacted(table)]
            for table in left:
                inserts = [table.insert() for _ in range(3)]
                self.run([*inserts, *(it.replace(table.name, f"{table.name}_twin") for it in inserts)])
            return [table.name for table in left]

        ends = {table.name: {it.partition: it.offset for it in log(table)} for table in tables}
        for table in tables:
            self.lake.vltava(f"configs alter --topic {self.topic(table.name)} --set {' --set '.join(COMPACTION)}")
        wait_for("the compaction", roll, until=lambda left: not left, max_delay=1)


def pair_tables(kind: str, chance: random.Random) -> list[tuple[Table, dict[str, str]]]:
    """Tables with a column of each type, and their next types. With `--long`, each type becomes each other one."""
    types = list(TYPES[kind])
    shifts = range(1, len(types)) if IS_LONG else [1, *chance.sample(range(2, len(types)), 2)]

    def columns(shift: int) -> dict[str, str]:
        return {f"c{index}": types[(index + shift) % len(types)] for index in range(len(types))}

    return [(Table(kind, f"t_{shift}", columns(0), chance), columns(shift)) for shift in shifts]


def migrate(copies: Copies, tables: list[Table], chance: random.Random, worker: Worker) -> None:
    def stop() -> None:
        worker.call("PUT", "/connectors/shop/stop")
        worker.wait_for_states("shop", "STOPPED")

    def resume() -> None:
        worker.call("PUT", "/connectors/shop/resume")

    def await_read() -> None:
        before = worker.log.read_text().count("reading a table again")
        copies.run([f"TRUNCATE {tables[0].name}"])
        wait_for("a read", lambda: worker.log.read_text().count("reading a table again") > before, seconds=300)

    faults = {5: stop, 9: resume, 14: await_read, chance.randint(15, 22): partial(restart, worker),
              24: partial(restart, copies.lake.nodes.brokers[0])}
    for step in range(STEPS):
        faults.get(step % 30, lambda: None)()
        copies.run(chance.choice(tables).migrate())
        copies.run(chance.choice(tables).write() for _ in range(8))


@pytest.mark.parametrize("kind", TYPES)
def test_copies_equal_their_twins_after_generated_migrations(kind: str, folder: Path) -> None:
    chance = random.Random(f"{SEED} {kind}")
    database = (OnPostgres if kind == "postgres" else OnMySql)(folder)
    address = reserve_address()
    settings = in_node(address, folder, {"topics": SINK["topics.regex"]})
    settings |= {"vltava.store.url": (folder / "bucket").as_uri(), "log.cleaner.backoff.ms": 200}
    settings |= RETENTION | {"num.partitions": PARTITIONS, "auto.create.topics.enable": "true"}
    sink = SINK | database.sink | {"topics.regex": r"shop\..*\.t_.*", "tasks.max": 2}

    pairs = pair_tables(kind, chance)
    tables = [Table(kind, name, {it: chance.choice(list(TYPES[kind])) for it in NAMES[:2]}, chance,
                    is_keyed=name != "log")
              for name in ("t_a", "t_b", "t_c", "log")]
    every = [*tables, *(table for table, _ in pairs)]
    keyed = [table for table in every if table.is_keyed]
    with (cluster(kind, folder, settings) as nodes, database.server,
          Worker(folder, nodes.brokers[0], "workers", QUICK_RECOVERY) as worker,
          Engines(f"http://{address}") as engines):
        copies = Copies(database, Lake(nodes, f"http://{address}", engines))
        # Small chunks let kills interrupt the reads of small tables.
        source = database.prepare() | {"incremental.snapshot.chunk.size": 4}
        # The topic of a table without a key expires, which a killed copy would notice within seconds but not in a week.
        for name in ("log", "log_twin"):
            copies.lake.create(copies.topic(name), PARTITIONS, configs=["retention.ms=-1"])
        expiring = copies.lake.create("expiring", 1, configs=[])
        copies.lake.producer.produce(expiring.name, b"old")
        assert copies.lake.producer.flush(TIMEOUT_SECONDS) == 0
        copies.run(["CREATE DATABASE late", *(table.create() for table in every)])
        copies.run(table.insert() for table in every for _ in range(6))
        worker.create("shop", source)
        worker.create("copy", sink)
        worker.create("keyless", sink | KEYLESS)
        for table in every:
            copies.await_rows(table.name, 6)

        # A third of these tables is empty during its read, and a third has only nulls.
        for index, (table, types) in enumerate(pairs):
            copies.run([f"DELETE FROM {table.name}"] * (index % 3 == 1))
            copies.run(table.retype(types, has_values=index % 3 == 0))
        migrate(copies, tables, chance, worker)
        copies.run([tables[-1].insert(), "UPDATE log SET n = n + 1", "DELETE FROM log WHERE id % 3 = 0"])

        # The read of the last table follows all others. Later records replace some of the reads' rows in the topics.
        copies.run(["CREATE TABLE zz (id int PRIMARY KEY)", "INSERT INTO zz VALUES (1)"])
        copies.await_rows("zz", 1)
        copies.run(["TRUNCATE zz"])
        last_read = f'has ended table="{database.schema}.zz"'
        wait_for("the last read", lambda: last_read in worker.log.read_text(), seconds=300)
        copies.run(f"UPDATE {table.name} SET n = n + 100" for table in keyed[::2])
        copies.run(table.insert() for table in every for _ in range(2))
        for table in every:
            like = f"(LIKE {table.name} INCLUDING ALL)" if kind == "postgres" else f"LIKE {table.name}"
            copies.run([f"CREATE TABLE {table.name}_twin {like}",
                        f"INSERT INTO {table.name}_twin SELECT * FROM {table.name}"])
        copies.await_equal("copy", every)
        copies.await_equal("lake", every)

        wait_for("the retention", partial(copies.lake.log, expiring), until=lambda it: not it, max_delay=1)
        copies.compact(keyed)
        worker.create("late", sink | {"connection.url": database.sink["connection.url"].replace("/copy", "/late")})
        for table in keyed:
            flags = ["--undo-edits", "--discard-rows", "--url", copies.lake.url]
            subprocess.run([VLTAVA, "tables", "rebuild", copies.topic(table.name), *flags], check=True)
        copies.await_equal("topic", keyed)
        copies.await_equal("late", keyed)
        copies.await_equal("lake", keyed)
        wait_for("the end of all conditions", partial(problems, copies.lake, worker), until=lambda it: not it,
                 max_delay=1)
        for name in ("late", "keyless"):
            status = worker.call("GET", f"/connectors/{name}/status")
            assert not status["connector"].get("conditions"), json.dumps(status)
