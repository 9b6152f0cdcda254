"""A PostgreSQL table becomes an Iceberg table with one connector and one setting, and stays equal to it."""

import random
import shlex
import subprocess

import duckdb
import pytest
from pyiceberg.exceptions import CommitFailedException, ValidationException

from connect.crashes import QUICK_RECOVERY
from connect.servers import Postgres, Worker
from harness.cluster import cluster
from harness.environment import IS_LONG, VLTAVA
from harness.ports import reserve_address
from harness.waiting import wait_for
from registry.registries import call
from tables.engines import Engines
from tables.expected import is_same
from tables.lake import SEED, Lake
from tables.migrations import KINDS, REPEATED_KINDS, Items
from tables.shapes import SCALARS
from tables.writers import in_node

# Each column's type in PostgreSQL, and the kind of its values.
COLUMNS = {"flag": ("boolean", "boolean"), "big": ("bigint", "long"), "ratio": ("float8", "double"),
           "price": ("numeric(9, 2)", "cents"), "name": ("text", "enum"), "data": ("bytea", "bytes"),
           "day": ("date", "date"), "clock": ("time", "time"), "local": ("timestamp", "local"),
           "zoned": ("timestamptz", "micros")}


def literal(value):
    return "NULL" if value is None else f"'\\x{value.hex()}'" if isinstance(value, bytes) else f"'{value}'"


class Orders:
    """Changes the table and a copy of its rows. `body` is stored out of line, so an update's event omits it."""

    def __init__(self, postgres, name):
        self.postgres = postgres
        self.name = name
        self.chance = random.Random(SEED)
        self.kinds = {column: kind for column, (_, kind) in COLUMNS.items()}
        self.rows = {}
        columns = ", ".join(f"{column} {sql}" for column, (sql, _) in COLUMNS.items())
        postgres.sql(f"CREATE TABLE {name} (id int PRIMARY KEY, body text, {columns});"
                     f"ALTER TABLE {name} ALTER body SET STORAGE EXTERNAL")

    def statement(self):
        number = self.chance.randrange(15)
        values = {column: self.chance.choice([None, *[SCALARS[kind](self.chance)] * 4])
                  for column, kind in self.kinds.items()}
        if number not in self.rows:
            self.rows[number] = row = values | {"id": number, "body": self.chance.randbytes(2000).hex()}
            return f"INSERT INTO {self.name} ({', '.join(row)}) VALUES ({', '.join(map(literal, row.values()))});"
        if self.chance.random() < 0.25:
            del self.rows[number]
            return f"DELETE FROM {self.name} WHERE id = {number};"
        self.rows[number] |= values
        changes = ", ".join(f"{column} = {literal(it)}" for column, it in values.items())
        return f"UPDATE {self.name} SET {changes} WHERE id = {number};"

    def change(self, count=30):
        self.postgres.sql("".join(self.statement() for _ in range(count)))


def verify(lake, topic, orders):
    wanted = [orders.rows[it] for it in sorted(orders.rows)]

    def differences(read):
        rows = sorted(read(topic.name), key=lambda it: (it["id"] is None, it["id"]))
        errors = [error for row in rows if (error := row.pop("_kafka")["error"])]
        pairs = [(one, other) for one, other in zip(wanted, rows, strict=False) if not is_same(one, other)]
        unequal = [{name: (one.get(name), it) for name, it in other.items() if not is_same(one.get(name), it)}
                   for one, other in pairs]
        return [*errors, *unequal, *([f"{len(rows)} rows for {len(wanted)}"] if len(rows) != len(wanted) else [])]

    def snapshot():
        return lake.engines.table(topic.name).metadata.current_snapshot_id

    def compare():
        before = snapshot()
        if found := differences(lake.engines.pyiceberg_rows):
            return found
        found = differences(lake.engines.duckdb_rows)
        # A restarted task repeats the events since its last offset commit, so an equal table can change again.
        assert not found or snapshot() != before, found
        return found

    wait_for("the first commit", lambda: lake.describe(topic.name).get("committed_ms"))
    wait_for("an equal table", compare, until=lambda it: not it, max_delay=1)


@pytest.fixture(scope="module", params=["json", "avro"] if IS_LONG else ["json"])
def servers(request, module_folder):
    """A lake, a database, a worker, and a function that captures a table with the parameter as its converter."""
    folder = module_folder / request.param
    folder.mkdir()
    address, registry = reserve_address(), reserve_address()
    settings = in_node(address, folder) | {"vltava.store.url": (folder / "bucket").as_uri(),
                                           "vltava.registry.listener": registry}
    converters = {f"{side}.converter{key}": value for side in ("key", "value")
                  for key, value in {"": request.param, ".schema.registry.url": f"http://{registry}"}.items()}
    with (cluster(f"postgres-{request.param}", folder, settings) as nodes, Postgres() as postgres,
          Worker(folder, nodes.brokers[0], "workers", QUICK_RECOVERY) as worker,
          Engines(f"http://{address}") as engines):
        # Not every migration is backward compatible.
        wait_for("the registry", lambda: call(f"http://{registry}/config", {"compatibility": "NONE"}, "PUT")[0] == 200)

        def capture(prefix, table, keys):
            worker.create(prefix, postgres.connector(prefix) | converters | {"table.include.list": table} | keys)

        yield Lake(nodes, f"http://{address}", engines), postgres, worker, capture


def verify_items(lake, worker, topic, items):
    """The table equals its source, if need be after the command that a condition prints."""
    def differences():
        if remedies(worker):
            apply_remedy(lake, worker, items)
        schema = lake.engines.table(topic.name).schema()
        return (items.differences(schema, lake.engines.pyiceberg_rows(topic.name))
                or items.differences(schema, lake.engines.duckdb_rows(topic.name)))

    wait_for("the first commit", lambda: lake.describe(topic.name).get("committed_ms"))
    wait_for(f"an equal table with SEED={SEED}", differences, until=lambda it: not it, max_delay=1)


def write_with_another_engine(lake, topic, items, step):
    """A commit of the service can make that of the engine fail, so it is repeated."""
    key = items.key
    number = items.chance.choice([row[key] for row in lake.engines.duckdb_rows(topic.name)])
    table = f'lake.kafka."{topic.name}"'
    statements = [lambda: lake.engines.database.execute(f"DELETE FROM {table} WHERE {key} = {number}"),
                  lambda: lake.engines.database.execute(f"UPDATE {table} SET {key} = {key} WHERE {key} >= {number}"),
                  lambda: lake.engines.table(topic.name).delete(f"{key} = {number}")]
    wait_for("the engine's commit", lambda: [statements[step % 3]()],
             transient=(duckdb.TransactionException, CommitFailedException, ValidationException))
    if step % 3 != 1:
        items.erased.add(number)


def paste(lake, command):
    return subprocess.run([VLTAVA, *shlex.split(command)[1:]], env={"VLTAVA_TABLES_URL": lake.url}, check=False,
                          stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)


def remedies(worker):
    conditions = worker.call("GET", "/connectors/stock/status")["connector"].get("conditions", [])
    return [it["remedy"] for it in conditions if it["name"] == "copy-differs"]


def apply_remedy(lake, worker, items):
    """Pastes the first command that `copy-differs` prints. Its read also brings back the erased rows."""
    remedy = wait_for("the condition", lambda: remedies(worker))[0]
    paste(lake, remedy.split("`")[1]).check_returncode()
    wait_for("the end of the condition", lambda: remedy not in remedies(worker))
    items.erased.clear()


def rebuild(lake, topic, items):
    rejected = paste(lake, f"vltava tables rebuild {topic.name}")
    assert rejected.returncode != 0
    assert "another engine has deleted" in rejected.stderr
    paste(lake, rejected.stderr.split("`")[-2]).check_returncode()
    items.erased.clear()


def test_table_equals_its_source_under_migrations_and_the_writes_of_other_engines(servers, checks):
    lake, postgres, worker, capture = servers
    topic = lake.create("stock.public.items", 2)
    items = Items(postgres, topic.chance)
    items.change(30)
    capture("stock", "public.items", {})
    verify_items(lake, worker, topic, items)

    for _ in range(6 if IS_LONG else 1):
        for step, kind in enumerate(topic.chance.sample(KINDS, len(KINDS))):
            with checks.step(f"a write of another engine, and the migration: {kind}"):
                write_with_another_engine(lake, topic, items, step)
                items.migrate(kind)
                items.change()
                verify_items(lake, worker, topic, items)
        for kind in topic.chance.sample(REPEATED_KINDS, len(REPEATED_KINDS)):
            with checks.step(f"twice, while the connector runs: {kind}"):
                for _ in items.migrate_twice(kind):
                    verify_items(lake, worker, topic, items)
            with checks.step(f"twice, while the connector is stopped: {kind}"):
                worker.call("PUT", "/connectors/stock/stop")
                worker.wait_for_states("stock", "STOPPED")
                list(items.migrate_twice(kind))
                worker.call("PUT", "/connectors/stock/resume")
                verify_items(lake, worker, topic, items)
        with checks.step("a rebuild brings erased rows back only after its printed command"):
            write_with_another_engine(lake, topic, items, 0)
            rebuild(lake, topic, items)
            verify_items(lake, worker, topic, items)
        with checks.step("the remedy removes the rows of a skipped TRUNCATE"):
            postgres.sql("TRUNCATE items")
            items.erased.clear()
            items.change(20)
            apply_remedy(lake, worker, items)
            verify_items(lake, worker, topic, items)
    worker.call("DELETE", "/connectors/stock")


def test_table_equals_its_source(servers, checks):
    lake, postgres, _, capture = servers
    nodes = lake.nodes
    topic = lake.create("shop.public.orders", 3)
    orders = Orders(postgres, "orders")
    with checks.step("the snapshot"):
        orders.change()
        capture("shop", "public.orders", {"skipped.operations": "none"})
        verify(lake, topic, orders)
    with checks.step("inserts, deletes, and updates that omit a large value"):
        orders.change()
        verify(lake, topic, orders)
    with checks.step("a new column, and a kill of the node that writes the table"):
        postgres.sql("ALTER TABLE orders ADD added int")
        orders.kinds["added"] = "int"
        orders.change()
        nodes.brokers[0].kill()
        orders.change()
        nodes.brokers[0].start()
        verify(lake, topic, orders)
    with checks.step("a TRUNCATE removes the older rows of all partitions, and no newer one"):
        orders.change()
        postgres.sql("TRUNCATE orders")
        orders.rows.clear()
        orders.change(8)
        verify(lake, topic, orders)
