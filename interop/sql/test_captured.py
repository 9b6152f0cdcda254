"""A query on `TOPIC@latest` of a captured table gives the database's own answer or an error, with each converter."""

import json
import os
import random
import subprocess
from contextlib import closing
from decimal import Decimal

import psycopg
import pytest

from connect.mysql_servers import MySql, manual
from connect.servers import Postgres, Worker
from harness.environment import IS_LONG, VLTAVA
from harness.pages import Shell, code_block
from harness.waiting import TIMEOUT_SECONDS, wait_for
from sql.questions import Column, Question, check, literal, question, value_of
from sql.support import SEED

ROWS = 40
QUESTIONS = 150 if IS_LONG else 10
# Each column has the name of its database type. The second type is that of its generated values.
COLUMNS = {
    "postgres": {"int": "int", "bigint": "long", "float8": "double", "numeric(12, 2)": "decimal", "numeric": "decimal",
                 "boolean": "boolean", "text": "string", "date": "date", "timestamp": "timestamp",
                 "timestamptz": "timestamp", "time": "time", "interval": "duration"},
    "mysql": {"int": "int", "bigint": "long", "double": "double", "decimal(12, 2)": "decimal", "date": "date",
              "datetime(6)": "timestamp", "time(6)": "time"},
}
# For each variant, its converter and further keys. The first has the settings of the manual.
VARIANTS = {
    "json": (None, {}),
    "avro": ("avro", {}),
    "protobuf": ("protobuf", {}),
    "json_schema": ("json-schema", {"value.converter.object.additional.properties": "false"}),
    "nanos": ("avro", {"time.precision.mode": "nanoseconds", "tombstones.on.delete": "false"}),
    "iso": (None, {"time.precision.mode": "isostring", "value.converter": "json",
                   "value.converter.decimal.format": "NUMERIC", "tombstones.on.delete": "false"}),
}


@pytest.fixture(scope="module")
def worker(sql, module_folder):
    with Worker(module_folder, sql.node, "capture") as started:
        yield started


@pytest.fixture(scope="module")
def postgres():
    with Postgres() as server:
        yield server


def capture(sql, worker, page, name, variant, settings):
    """Starts the connector on a page of the manual."""
    converter, keys = VARIANTS[variant]
    config = json.loads(code_block(f"reference/connectors/{page}.md", "json", '"name": "shop"'))["config"]
    for part in ("key", "value") if converter else ():
        config |= {f"{part}.converter": converter, f"{part}.converter.schema.registry.url": sql.registry}
    worker.create(name, config | {"database.hostname": "127.0.0.1", "topic.prefix": name} | keys | settings)


def capture_postgres(sql, worker, postgres, database, variant, settings=None):
    name = f"{database}_{variant}"
    own = {"database.port": postgres.port, "database.dbname": database, "slot.name": name, "publication.name": name,
           "interval.handling.mode": "numeric"}
    capture(sql, worker, "postgres", name, variant, own | (settings or {}))
    return f"{name}.public.orders"


def await_row(sql, topic, number):
    text = f'SELECT count(*) AS found FROM "{topic}@latest" WHERE id = {number}'
    wait_for(f"the row {number} in {topic}", lambda: sql.run(text, "--csv").stdout.split()[-1:] == ["1"], max_delay=1)


def compare(sql, database, execute, start, widen):
    """Captures a generated table while it changes, and asks both. `start` returns the topic of each connector."""
    chance = random.Random(f"{SEED} {database}")
    kinds = COLUMNS[database]
    columns = [Column(kind, f"c{number}", f"c{number}") for number, kind in enumerate(kinds.values())]

    def value(column):
        return literal(None if chance.random() < 0.15 else value_of(chance, column.kind))

    def insert(numbers):
        rows = ", ".join(f"({number}, {', '.join(map(value, columns))})" for number in numbers)
        execute(f"INSERT INTO orders VALUES {rows}")

    definitions = ", ".join(f"{column.ours} {name}" for column, name in zip(columns, kinds, strict=True))
    execute(f"CREATE TABLE orders (id int PRIMARY KEY, {definitions})")
    insert(range(ROWS))
    topics = start()
    for topic in topics:
        await_row(sql, topic, ROWS - 1)

    # A row stays one row although its key gets another schema.
    execute(widen)
    execute("ALTER TABLE orders ADD COLUMN added decimal(9, 2)")
    columns.append(Column("decimal", "added", "added"))
    insert(range(ROWS, 2 * ROWS))
    for _ in range(ROWS):
        column = chance.choice(columns)
        execute(chance.choice([f"UPDATE orders SET {column.ours} = {value(column)}", "DELETE FROM orders",
                               "UPDATE orders SET id = id + 1000"]) + f" WHERE id = {chance.randrange(2 * ROWS)}")
    insert([-1])

    names = ", ".join(it.ours for it in columns)
    for topic in topics:
        await_row(sql, topic, -1)
        tables = Question(f'"{topic}@latest"', "orders")
        for selected in (f"id, {names}", "count(*)"):
            check(sql, execute, [Question(*(f"SELECT {selected} FROM {it}" for it in tables))])
        check(sql, execute, [question(chance, columns, tables) for _ in range(QUESTIONS)])


def test_postgres_gives_the_same_answers(sql, worker, postgres):
    postgres.sql("CREATE DATABASE generated")
    with psycopg.connect(host="127.0.0.1", port=postgres.port, user=Postgres.USER, password=Postgres.PASSWORD,
                         dbname="generated", autocommit=True) as connection:
        def execute(text):
            cursor = connection.execute(text)
            return cursor.fetchall() if cursor.description else []

        def start():
            return [capture_postgres(sql, worker, postgres, "generated", it) for it in VARIANTS]

        compare(sql, "postgres", execute, start, "ALTER TABLE orders ALTER id TYPE bigint")


def test_mysql_gives_the_same_answers(sql, worker, folder):
    with MySql(folder, "mysql") as server:
        server.sql(manual("sql") + "CREATE DATABASE shop")
        variants = list(VARIANTS)[:4]

        def start():
            for number, variant in enumerate(variants):
                own = {"database.port": server.port, "database.server.id": 5400 + number}
                capture(sql, worker, "mysql", f"mysql_{variant}", variant, own)
            return [f"mysql_{it}.shop.orders" for it in variants]

        compare(sql, "mysql", lambda text: server.sql(text, "shop"), start, "ALTER TABLE orders MODIFY id bigint")
        for variant in variants:
            worker.call("DELETE", f"/connectors/mysql_{variant}")


@pytest.mark.parametrize("variant", ["json", "avro"])
def test_paths_placeholders_and_truncates(sql, worker, postgres, variant):
    database = f"special_{variant}"
    postgres.sql(f"CREATE DATABASE {database}")
    postgres.sql("""
        CREATE TABLE orders (id int PRIMARY KEY, total numeric(9, 2), fees numeric(9, 2)[], due date, note text);
        ALTER TABLE orders ALTER note SET STORAGE EXTERNAL;
        INSERT INTO orders VALUES (1, 10.50, '{0.10, 0.20}', 'infinity', repeat('x', 9000)),
            (2, 7000.25, '{}', '2026-01-31', 'short'), (3, 0, '{}', '12000-01-01', '')""", database)
    topic = capture_postgres(sql, worker, postgres, database, variant)
    table = f'"{topic}@latest"'
    await_row(sql, topic, 3)

    paths = ["total", "after ->> 'total'", *(["payload ->> 'after.total'"] if variant == "json" else [])]
    for path in paths:
        assert sql.rows(f"SELECT sum({path}) FROM {table}") == [(Decimal("7010.75"),)]
    assert sql.rows(f"SELECT sum(value) FROM {table}, json_each(fees)") == [(Decimal("0.3"),)]
    assert sql.rows(f"SELECT due FROM {table} ORDER BY due") == [("2026-01-31",), ("+12000-01-01",), ("infinity",)]
    written = "payload.after.due" if variant == "json" else "after.due"
    assert sql.rows(f"SELECT _value ->> '{written}' FROM {table} WHERE id = 2") == [(20_484,)]

    postgres.sql("UPDATE orders SET total = 11 WHERE id = 1; INSERT INTO orders VALUES (4)", database)
    await_row(sql, topic, 4)
    assert sql.rows(f"SELECT op, total FROM {table} WHERE id = 1") == [("u", 11)]
    assert "REPLICA IDENTITY FULL" in sql.error(f"SELECT max(length(note)) FROM {table}")

    postgres.sql("TRUNCATE orders; INSERT INTO orders VALUES (5)", database)
    await_row(sql, topic, 5)
    done = sql.run(f"SELECT id FROM {table}", "--json")
    assert (json.loads(done.stdout), done.stderr) == ({"id": 5}, "")

    postgres.sql("""UPDATE orders SET total = 1; ALTER TABLE orders RENAME total TO amount;
                    INSERT INTO orders VALUES (6, 2)""", database)
    await_row(sql, topic, 6)
    assert sql.rows(f"SELECT sum(amount) FROM {table}") == [(3,)]

    # The end of a new read is no row.
    postgres.sql("ALTER TABLE orders ADD fee int DEFAULT 4; INSERT INTO orders VALUES (7)", database)
    await_row(sql, topic, 7)
    subprocess.run([VLTAVA, "connect", "snapshot", f"{database}_{variant}", "public.orders", "--replace", "--wait"],
                   check=True, env=os.environ | {"VLTAVA_CONNECT_URL": worker.url}, timeout=TIMEOUT_SECONDS)
    postgres.sql("INSERT INTO orders VALUES (8)", database)
    await_row(sql, topic, 8)
    assert sql.rows(f"SELECT count(*), sum(fee) FROM {table}") == [(4, 16)]


def test_the_guide(sql, worker, postgres, folder):
    variables = {"VLTAVA_BROKERS": sql.node.address, "VLTAVA_SCHEMA_REGISTRY_URL": sql.registry,
                 "VLTAVA_CONNECT_URL": worker.url, "PGPORT": str(postgres.port),
                 "PATH": f"{VLTAVA.parent}:{postgres.programs}:{os.environ['PATH']}"}
    with closing(Shell(folder, variables, lambda text: text.replace('"5432"', f'"{postgres.port}"'))) as shell:
        shell.follow("how-to/query-a-captured-table.md")
