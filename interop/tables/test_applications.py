"""Real applications migrate under capture with default keys, while processes are killed and the connector is stopped.

The rule: in the end, the lake and the SQL sink have every value of the source, and no condition remains. The test runs
no remedy.
"""

import datetime
import decimal
import json
import random
import subprocess
import sys
from collections import Counter
from contextlib import closing

import psycopg
import pymysql
import pytest
from pyiceberg.exceptions import NoSuchTableError

from connect.crashes import QUICK_RECOVERY
from connect.mysql_servers import MySql, manual
from connect.servers import Postgres, Worker
from harness.cluster import cluster
from harness.environment import IS_LONG, ROOT
from harness.ports import reserve_address
from harness.waiting import becomes_true, wait_for
from tables.engines import Engines
from tables.lake import SEED, Lake
from tables.writers import in_node

CONTRIB = ["admin", "auth", "contenttypes", "flatpages", "sessions", "sites"]
# No names mean all apps.
APPS = {"postgres": [], "mysql": []} if IS_LONG else {"postgres": [*CONTRIB, "catalogue"], "mysql": CONTRIB}
SINK = {"connector.class": "sql-sink", "topics.regex": "shop[.].*[.].*", "table.name.format": "${source.table}",
        "insert.mode": "upsert", "pk.mode": "record_key", "delete.enabled": "true", "auto.create": "true",
        "auto.evolve": "true", "consumer.override.metadata.max.age.ms": 1000}


class OnPostgres:
    schema = "public"

    def __init__(self, folder):
        self.server = Postgres()
        self.django = {"ENGINE": "django.db.backends.postgresql", "USER": Postgres.USER, "PASSWORD": Postgres.PASSWORD}
        self.sink = {"connection.url": f"jdbc:postgresql://{self.server.address}/copy",
                     "connection.user": Postgres.USER, "connection.password": Postgres.PASSWORD}

    def prepare(self):
        """Creates the databases, and returns the connector's configuration."""
        self.server.sql("CREATE DATABASE app; CREATE DATABASE copy")
        return self.server.connector("shop", "app") | {"connector.class": "postgres"}

    def connect(self, name):
        return psycopg.connect(host="127.0.0.1", port=self.server.port, user=Postgres.USER, password=Postgres.PASSWORD,
                               dbname=name, autocommit=True)


class OnMySql:
    schema = "app"

    def __init__(self, folder):
        self.server = MySql(folder, "mysql")
        self.django = {"ENGINE": "django.db.backends.mysql", "USER": "root"}
        self.sink = {"connection.url": f"jdbc:mysql://{self.server.address}/copy", "connection.user": "root"}

    def prepare(self):
        self.server.sql(manual("sql"))
        self.server.sql("CREATE DATABASE app; CREATE DATABASE copy")
        return self.server.connector("shop", "app") | {"connector.class": "mysql"}

    def connect(self, name):
        return pymysql.connect(host="127.0.0.1", port=self.server.port, user="root", database=name, autocommit=True,
                               sql_mode="ANSI_QUOTES")


def read_tables(database, name):
    """The rows of each table in a database."""
    schema = "public" if database.schema == "public" else name
    tables = {}
    with closing(database.connect(name)) as connection, connection.cursor() as cursor:
        cursor.execute("SELECT table_name FROM information_schema.tables WHERE table_schema = %s", [schema])
        # The sink drops its side table at the end of a read, which can be at any moment.
        for table in [name for (name,) in cursor.fetchall() if not name.startswith("vltava_read_")]:
            cursor.execute(f'SELECT * FROM "{table}"')
            columns = [it[0] for it in cursor.description]
            tables[table] = [dict(zip(columns, row, strict=True)) for row in cursor.fetchall()]
    return tables


def comparable(value):
    """Copies have times in UTC, numbers of other widths, and text for JSON and addresses."""
    if isinstance(value, datetime.datetime):
        return value.replace(tzinfo=value.tzinfo or datetime.UTC)
    if isinstance(value, str) and value.startswith("{"):
        return json.dumps(json.loads(value))
    if isinstance(value, dict):
        return json.dumps(value)
    return value if value is None or isinstance(value, int | float | decimal.Decimal | datetime.date) else str(value)


def difference(source, copy):
    """A row that only one side has. A copy keeps the columns that its source has dropped."""
    columns = list(source[0]) if source else []
    wanted, found = (Counter(tuple(comparable(row.get(it)) for it in columns) for row in rows)
                     for rows in (source, copy))
    return wanted != found and (columns, list(wanted - found)[:1], list(found - wanted)[:1])


def differences(database, lake):
    def lake_rows(table):
        try:
            return lake.engines.pyiceberg_rows(f"shop.{database.schema}.{table}")
        except NoSuchTableError:
            return []

    source = read_tables(database, "app")
    assert sum(map(len, source.values())) > 50
    sink = read_tables(database, "copy")
    found = {f"sink {table}": difference(rows, sink.get(table, [])) for table, rows in source.items()}
    if not any(found.values()):
        found = {f"lake {table}": difference(rows, lake_rows(table)) for table, rows in source.items()}
    return {name: it for name, it in found.items() if it}


def problems(lake, worker):
    """The conditions of the connectors and the tables."""
    statuses = [worker.call("GET", f"/connectors/{name}/status") for name in ("shop", "copy")]
    failed = [task for it in statuses for task in it["tasks"] if task["state"] != "RUNNING"]
    raised = [condition for it in statuses for condition in it["connector"].get("conditions", [])]
    reported = json.loads(lake.vltava("cluster conditions --json"))["conditions"]
    return failed + raised + [it for it in reported if it["name"].startswith("table-")]


def restart(server):
    server.kill()
    server.start()


def await_read(worker):
    """Waits until the connector starts a new read. The last migrations may have needed none."""
    def reads():
        return worker.log.read_text().count("reading a table again")

    before = reads()
    becomes_true(lambda: reads() > before, 15)


def migrate(database, apps, node, worker):
    """Causes each fault at least once. The connector is stopped for about a fifth of the migrations."""
    chance = random.Random(SEED)
    settings = database.django | {"HOST": "127.0.0.1", "PORT": database.server.port, "NAME": "app"}
    command = [sys.executable, "-m", "tables.shop", json.dumps(settings), SEED, *apps]

    def stop():
        worker.call("PUT", "/connectors/shop/stop")
        worker.wait_for_states("shop", "STOPPED")

    def resume():
        worker.call("PUT", "/connectors/shop/resume")

    faults = {}
    for start in range(0, 200, 20 if apps == CONTRIB else 40):
        stopped = start + chance.randrange(2, 8)
        faults |= {stopped: stop, stopped + 6: resume}
        faults |= {start + chance.randrange(14, 17): lambda: restart(worker), start + 18: lambda: restart(node)}
        # After a pause, the next migrations run beside a new read.
        faults |= {start + 30: lambda: await_read(worker)} if IS_LONG else {}

    with subprocess.Popen(command, cwd=ROOT / "interop", stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
                          bufsize=1) as application:
        for step, _ in enumerate(application.stdout):
            faults.get(step, lambda: None)()
            application.stdin.write("\n")
    assert application.returncode == 0
    resume()


@pytest.mark.parametrize("kind", APPS)
def test_copies_equal_their_source_after_real_migrations(kind, folder):
    database = (OnPostgres if kind == "postgres" else OnMySql)(folder)
    address = reserve_address()
    settings = in_node(address, folder, {"topics": SINK["topics.regex"]})
    settings |= {"vltava.store.url": (folder / "bucket").as_uri(), "auto.create.topics.enable": "true",
                 "num.partitions": 2}
    with (cluster(kind, folder, settings) as nodes,
          database.server, Worker(folder, nodes.brokers[0], "workers", QUICK_RECOVERY) as worker,
          Engines(f"http://{address}") as engines):
        lake = Lake(nodes, f"http://{address}", engines)
        worker.create("shop", database.prepare() | {"incremental.snapshot.chunk.size": 4})
        worker.create("copy", SINK | database.sink)

        def details():
            return (worker.call("GET", "/connectors/shop/status")["tasks"] or [{}])[0].get("details") or {}

        wait_for("the stream", lambda: details().get("phase") == "streaming")
        migrate(database, APPS[kind], nodes.brokers[0], worker)

        # The last kills come while the connector reads tables again.
        await_read(worker)
        restart(worker)
        restart(nodes.brokers[0])

        wait_for("the end of a read", lambda: "has read the" in worker.log.read_text())
        wait_for(f"equal copies with SEED={SEED}", lambda: differences(database, lake), until=lambda it: not it,
                 max_delay=2, seconds=300)
        wait_for("the last read", lambda: "tables_left" not in json.dumps(details()), seconds=300)
        wait_for(f"copies that stay equal with SEED={SEED}", lambda: not differences(database, lake), max_delay=2)
        wait_for("the end of all conditions", lambda: problems(lake, worker), until=lambda it: not it, max_delay=1)


# The old type and value, the new type and its expression, and the text in the copy.
TYPE_CHANGES = [
    ("int", "1700000000", "timestamptz", "to_timestamp({})", "2023-11-14"),
    ("int", "20260131", "date", "{}::text::date", "2026-01-31"),
    ("int", "5", "int[]", "array[{}]", "{5}"),
    ("timestamptz", "'2023-11-14 22:13:20Z'", "bigint", "extract(epoch from {})", "1700000000"),
    ("time", "'10:00'", "timestamp", "date '2026-01-31' + {}", "2026-01-31"),
    ("text", "'00ff80'", "bytea", "decode({}, 'hex')", "\\x00ff80"),
]


def test_sql_sink_follows_types_that_are_no_wider(folder):
    database = OnPostgres(folder)
    with (cluster("types", folder, {"auto.create.topics.enable": "true"}) as nodes, database.server,
          Worker(folder, nodes.brokers[0], "workers") as worker):
        config = database.prepare() | {"auto.repair": "true"}
        worker.create("shop", config)
        worker.create("copy", SINK | database.sink)
        for converter, advice in [({"value.converter": "io.confluent.connect.avro.AvroConverter"}, "level NONE"),
                                  ({"value.converter": "json", "value.converter.schemas.enable": "false"}, "schemas")]:
            report = worker.call("PUT", "/connector-plugins/postgres/config/validate",
                                 config | converter | {"name": "other"})
            assert advice in report["warnings"]["auto.repair"]

        source, copy = database.connect("app"), database.connect("copy")
        columns = ", ".join(f"c{index} {old} DEFAULT {value}" for index, (old, value, *_) in enumerate(TYPE_CHANGES))
        source.execute(f"CREATE TABLE t (id int PRIMARY KEY, {columns}); INSERT INTO t VALUES (1)")
        wait_for("the first row", lambda: read_tables(database, "copy").get("t"))

        for index, (_, _, new, using, _) in enumerate(TYPE_CHANGES):
            column = f"c{index}"
            source.execute(f"ALTER TABLE t ALTER {column} DROP DEFAULT, ALTER {column} TYPE {new} "
                           f"USING {using.format(column)}")
        query = f"SELECT {', '.join(f'c{index}::text' for index in range(len(TYPE_CHANGES)))} FROM t"
        wait_for("the new values", lambda: copy.execute(query, prepare=False).fetchone(),
                 until=lambda row: all(it.startswith(change[-1]) for it, change in zip(row, TYPE_CHANGES, strict=True)))
