"""The scenarios of `mysql_capture.py` with changing lists, privileges, pauses and copies."""

import os
from collections.abc import Callable
from contextlib import closing
from random import Random

from connect.mysql_failures import TABLE
from connect.mysql_servers import Pipeline, Session, numbers
from harness.expectations import expect
from harness.waiting import becomes_true, wait_for

SCHEMAS = {"key.converter": "org.apache.kafka.connect.json.JsonConverter",
           "value.converter": "org.apache.kafka.connect.json.JsonConverter"}


def copied(it: Pipeline) -> None:
    """Two sink tasks copy three partitions with truncates, exchanged unique values and geometry."""
    def rows(database: str) -> list[object]:
        return it.server.sql("SELECT * FROM t ORDER BY id", database)

    random, copy = Random(int(os.environ.get("SEED") or 1)), f"{it.name}_copy"
    it.sql(f"""CREATE TABLE t (id int PRIMARY KEY, code int UNIQUE, g geometry, at timestamp NULL);
               CREATE DATABASE {copy};
               CREATE TABLE {copy}.t (id int PRIMARY KEY, code int UNIQUE, g geometry, at datetime);
               CREATE USER {copy} IDENTIFIED BY 'secret'; GRANT ALL ON {copy}.* TO {copy}""")
    it.stream({**SCHEMAS, "skipped.operations": "none", "topic.creation.default.partitions": 3,
               "topic.creation.default.replication.factor": 1})
    for first in (0, 100, 200):
        it.sql(f"""TRUNCATE t; INSERT INTO t SELECT n, n % 100, ST_GeomFromText('LINESTRING(1 2, 3 4)', 4326), NOW()
                   FROM {numbers(first, first + 19)}""")
        for step in range(10):
            one, other = random.sample(range(20), 2)
            it.sql(f"""UPDATE t SET code = {-1 - step} WHERE code = {one};
                       UPDATE t SET code = {one} WHERE code = {other};
                       UPDATE t SET code = {other}, id = {first + 50 + step} WHERE code < 0""")
    it.catch_up()
    it.worker.create(copy, {
        **SCHEMAS, "connector.class": "sql-sink", "tasks.max": 2, "topics": f"{it.name}.{it.name}.t",
        "connection.url": f"jdbc:mysql://127.0.0.1:{it.server.port}/{copy}", "connection.user": copy,
        "connection.password": "secret", "table.name.format": "t", "insert.mode": "upsert", "pk.mode": "record_key",
        "delete.enabled": True, "truncate.enabled": True, "consumer.override.max.poll.records": 20})
    try:
        becomes_true(lambda: rows(copy) == rows(it.name))
        expect(rows(copy) == rows(it.name), f"the copy differs in {set(rows(copy)) ^ set(rows(it.name))}")
        wait_for("the zone's warning",
                 lambda: "db.timezone" in str(it.worker.call("GET", f"/connectors/{copy}/status")))
    finally:
        it.worker.request("DELETE", f"/connectors/{copy}")


def coverage(it: Pipeline) -> None:
    """A table without SELECT, a pattern without a match and a table that is added later are reported."""
    user, prefix = f"{it.name}_user", f"{it.name}."
    it.sql(f"""{TABLE}; CREATE TABLE hidden LIKE t; CREATE TABLE later LIKE t; INSERT INTO later VALUES (1, 1, '');
               CREATE USER {user} IDENTIFIED BY 'secret';
               GRANT RELOAD, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO {user};
               {';'.join(f'GRANT SELECT ON {table} TO {user}' for table in ('t', 'later', 'zz_marks'))}""")
    tables = f"{prefix}t,{prefix}zz_marks,{prefix}hidden,typo"
    it.stream({"database.user": user, "table.include.list": tables})
    it.shows("typo (table.include.list)")
    it.stop()
    it.sql(f"GRANT SELECT ON hidden TO {user}")
    it.stream({"table.include.list": f"{tables},{prefix}later"})
    it.shows(f"{prefix}hidden (privilege)")
    it.shows(f"{prefix}later (added)")
    it.snapshot(f"`{it.name}`.`later`", "--wait").check_returncode()
    it.check_copy("later")
    wait_for("the end of the difference", lambda: "(added)" not in str(it.task()))


def paused(it: Pipeline) -> None:
    """A paused snapshot releases its table, and then continues without a repeated row, also without a key."""
    key = "snapshot.select.statement.overrides"
    running = "SELECT 1 FROM information_schema.processlist WHERE user = 'capture' AND info LIKE '%ORDER BY%'"
    for name, index in [("paused_keyed", "(PRIMARY KEY (id))"), ("paused_keyless", "")]:
        with closing(Pipeline(name, it.server, it.node, it.worker)) as other, Session(it.server.port, name) as tool:
            tool(f"""CREATE TABLE a AS SELECT 1 id; DO GET_LOCK('gate', 600);
                     CREATE TABLE t {index} AS SELECT n id, REPEAT('x', 60000) note FROM {numbers(1, 300)}""")
            other.start({"max.batch.size": 3, "column.truncate.to.1.chars": ".*note", key: f"{name}.a",
                         f"{key}.{name}.a": f"SELECT * FROM {name}.a WHERE GET_LOCK('gate', 600)"})
            wait_for("the snapshot", lambda: "User lock" in str(it.sql("SHOW PROCESSLIST")))
            it.worker.call("PUT", f"/connectors/{name}/pause")
            it.worker.wait_for_states(name, "PAUSED", "PAUSED")
            tool("DO RELEASE_LOCK('gate')")
            wait_for("the table's query",
                     lambda: "table_rows_read" in str(it.worker.call("GET", "/connectors?expand=status")))
            # MariaDB can release a table without a key only by reading it again.
            if index or not it.server.is_mariadb:
                tool("SET lock_wait_timeout = 60; LOCK TABLES t WRITE; UNLOCK TABLES")
            else:
                wait_for("the end of the query", lambda: not it.sql(running))
            other.stream()
            ids = sorted(event["after"]["id"] for event in other.events())
            expect(ids == list(range(1, 301)) and "(repeated)" not in str(other.task()), f"{ids} {other.task()}")


def lasting_error(it: Pipeline) -> None:
    """A snapshot that keeps failing blocks commits once, and not at all if its query is invalid."""
    def locks() -> int:
        counts = it.sql("SHOW GLOBAL STATUS WHERE variable_name IN ('Com_flush', 'Com_lock_tables')")
        return sum(int(row[1]) for row in counts)

    key = "snapshot.select.statement.overrides"
    it.sql(f"{TABLE}; INSERT INTO t VALUES (1, 1, ''), (2, 2, '')")
    before = locks()
    for condition, expected in [("wrong", 0), (f"(SELECT id FROM {it.name}.t)", 1)]:
        for _ in range(3):
            it.start({key: f"{it.name}.t", f"{key}.{it.name}.t": f"SELECT * FROM {it.name}.t WHERE {condition}",
                      "snapshot.locking.mode": "extended"})
            it.fails("cannot read")
        expect(locks() - before == expected, f"{locks() - before} locks")


SCENARIOS: list[Callable[[Pipeline], None]] = [paused, lasting_error]
