"""The scenarios of `mysql_capture.py` in which DDL changes rows without row events."""

import re
from collections.abc import Callable

from connect.mysql_servers import Pipeline
from harness.expectations import expect
from harness.waiting import wait_for

ACCEPTED = "inexact.copy.accepted.ddl"
STRICT = {"inexact.copy.handling.mode": "strict"}
COLUMNS = "(id int PRIMARY KEY, n decimal(5, 2) DEFAULT 1, s varchar(9), KEY i (n))"
LISTS = "PARTITION BY LIST (id) (PARTITION p VALUES IN (1, 2), PARTITION q VALUES IN (3))"
# `$` is the table, and `$_new` an empty table that is not captured.
CLAUSES = [
    "DROP PARTITION p", "TRUNCATE PARTITION p", "EXCHANGE PARTITION p WITH TABLE $_new", "REBUILD PARTITION p",
    "REORGANIZE PARTITION p INTO (PARTITION p VALUES IN (1))", "ADD PARTITION (PARTITION r VALUES IN (4))",
    "MODIFY n int", "ADD a int, CHANGE s s char(1)", "CONVERT TO CHARACTER SET ascii", "DROP s, ADD s text",
    "ADD (a int, b int DEFAULT 1)", "ADD a int NOT NULL", "ADD a int AS (id)", "ADD a decimal(3, 1) DEFAULT NULL",
    "ADD exchange int COMMENT 'primary'", "ALTER n SET DEFAULT 2", "ALTER n DROP DEFAULT", "DROP INDEX i, FORCE",
    "AUTO_INCREMENT = 9, DEFAULT CHARSET latin1", "ADD CHECK (n IS NOT NULL)", "RENAME TO $_old"]
STATEMENTS = [*(f"ALTER TABLE $ {it}" for it in CLAUSES), "TRUNCATE $", "DROP TABLE $", "DROP TABLE $_new",
              "RENAME TABLE $ TO $_old, $_new TO $", "OPTIMIZE TABLE $", "CREATE DATABASE ddl_2; DROP DATABASE ddl_2"]
OWN = {"mysql": ["ALTER TABLE $ ENGINE = 'blackhole'"],
       "mariadb": ["ALTER IGNORE TABLE $ ADD UNIQUE (n)", "CREATE OR REPLACE TABLE $ (id int)",
                   "ALTER TABLE $ WAIT 1 DROP s", "ALTER TABLE $ CONVERT PARTITION p TO TABLE $_old"]}


def ddl(it: Pipeline) -> None:
    """A strict task stops at those statements that have changed rows, one at a time."""
    def rows(table: str) -> list[object]:
        found = it.sql(f"SHOW TABLES LIKE '{table}'") and it.sql(f"SELECT * FROM {table} ORDER BY id")
        return [[value for value in row if value is not None] for row in found]

    def expect_stop(subject: str) -> None:
        trace = wait_for(f"the failure at {subject}", lambda: it.task().get("trace"))
        expect(f"ddl.{subject}:" in trace, f"it did not stop at {cases.get(subject)}: {trace}")
        it.stop()
        it.start({ACCEPTED: re.findall(r"`(binlog\S+)`", trace)[0]})

    cases = {f"t{index}": sql for index, sql in enumerate(STATEMENTS + OWN[it.server.kind])}
    it.stream({**STRICT, "database.include.list": "", "include.schema.changes": False,
               "table.include.list": r"ddl\.t\d\d?", "skipped.operations": "c,t"})
    it.sql("DROP DATABASE ddl; CREATE DATABASE ddl; CREATE TABLE ddl.zz_marks (id int)")
    changed = [""]
    for table, sql in cases.items():
        it.sql(f"""CREATE TABLE {table} {COLUMNS} {LISTS * ('PARTITION' in sql)}; CREATE TABLE {table}_new {COLUMNS};
                   INSERT INTO {table} VALUES (1, 1.5, 'één'), (2, 1.5, 'b'), (3, 3, 'c')""")
        before = rows(table)
        it.sql(sql.replace("$", table))
        changed += [table] * (rows(table) != before)
    for subject in changed:
        expect_stop(subject)
    it.catch_up()


def accepted_ddl(it: Pipeline) -> None:
    """A pattern accepts statements in advance, the log has each, and a stop at another repeats no record."""
    it.sql(f"CREATE TABLE t {COLUMNS}")
    it.stream({**STRICT, ACCEPTED: r"alter table \S+ modify \S+ varchar\(\d+\)"})
    it.sql("""ALTER TABLE t MODIFY s varchar(20); ALTER TABLE t
              MODIFY s varchar(30); INSERT INTO t (id) VALUES (1); TRUNCATE t""")
    it.shows("accepted_ddl.t (DDL)")
    it.fails("skipped.operations=none")
    expect(it.worker.log.read_text().count("table=accepted_ddl.t") == 2, "the log lacks a statement")
    it.stream({"skipped.operations": "none"})
    expect([event["op"] for event in it.events()] == ["c", "t"], str(it.events()))


def wider_column(it: Pipeline) -> None:
    """By default, a migration does not stop the task, and a read follows it."""
    it.sql(f"CREATE TABLE t {COLUMNS}")
    it.stream({"connector.class": it.server.kind})
    it.sql("ALTER TABLE t MODIFY s varchar(20); INSERT INTO t (id) VALUES (1)")
    it.shows('"rows_read"')
    status = str(it.worker.call("GET", "/connectors/wider_column/status"))
    expect("wider_column.t (DDL)" not in status, status)
    operations = [event["op"] for event in it.events() if isinstance(event, dict)]
    expect(operations == ["c", "r"], str(operations))


SCENARIOS: list[Callable[[Pipeline], None]] = [ddl, accepted_ddl, wider_column]
