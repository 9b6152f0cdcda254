"""The scenarios of `mysql_capture.py` with unusual tables and sessions."""

import json
import re
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import Any

from connect.mysql_debezium import COLUMNS as TYPICAL
from connect.mysql_debezium import WITHOUT_DEFAULT
from connect.mysql_failures import TABLE, exactly_once
from connect.mysql_servers import Pipeline, Session, numbers
from connect.mysql_tables import LOSSLESS
from harness.expectations import expect
from harness.waiting import wait_for

TEXTS = r"''|'a'|'a\t'|'a\0'|'a '|'A'|'ä'|'ae'|'af'|'ß'|'ss'|'ch'|'h'|'i'|'?'|'😀'|'😁'|'_'|'ก'|'เก'|'中'"
DATES = "0|'0000-01-01'|'2024-00-00'|'2024-02-00'|'2024-02-29'|'2024-02-31'|'2024-03-01'|'9999-12-31'"
REALS = "0|-0e0|0.1|0.101|-0.1|1e-40|16777217|9999.999|1234.567"
KEY = ", PRIMARY KEY (c, id)"
# The rest of a table's definition after `id` and `c`, and the values of `c`.
COLUMNS = {
    "both": [
        *((f"{kind}(4) COLLATE {it}{KEY}", TEXTS) for kind in ("char", "varchar") for it in (
            "latin1_german2_ci", "latin2_czech_cs", "cp1250_czech_cs", "tis620_thai_ci", "utf8mb4_czech_ci",
            "utf8mb4_general_ci", "utf16_bin", "ucs2_bin", "gbk_chinese_ci")),
        *((it + KEY, REALS) for it in ("float", "float(7,3)", "double(20,2)", "decimal(9,3) zerofill")),
        *((it + KEY, DATES) for it in ("date", "datetime(3)", "timestamp(3) DEFAULT 0")),
        *((it + KEY, "0|1|2|3|5|7") for it in (
            "set('', 'a', 'b')", "set('a', '', 'b')", "enum('b', '', '1')",
            "enum('b', 'a') CHARSET binary", r"enum('a\\b', 'c\nd', ' e', '\t')", "enum('b', 'é') CHARSET utf32",
            "year", "bit(3)")),
        ("text, PRIMARY KEY (c(1), id)", f"{TEXTS}|CONCAT(REPEAT('a', 40000), 'c')|CONCAT(REPEAT('a', 40000), 'b')"),
        ("varchar(4) COLLATE utf8mb4_unicode_ci, PRIMARY KEY (c(1), id)", TEXTS),
        ("blob, PRIMARY KEY (c(1), id)", TEXTS),
        ("varbinary(4), PRIMARY KEY (c DESC, id)", TEXTS),
        ("int NOT NULL, KEY (id, c), UNIQUE (c, id)", "2|1"),
        ("int NOT NULL, UNIQUE z (c, id), UNIQUE a (id)", "2|1"),
        ("varchar(4) NOT NULL, UNIQUE (c(2), id)", "2|1"),
        ("tinyblob NOT NULL, UNIQUE (c(255), id)", "2|1"),
        ("text, v text AS (CONCAT(c, 'x')) VIRTUAL, w json AS (JSON_ARRAY(c)) VIRTUAL", "'a'|NULL"),
        ("char(0), b binary(0), y year, u int unsigned DEFAULT 4294967295", "''|NULL"),
        ("json", ("'-0.0'|'1e15'|'123456789012345678.0'|'1e-15'|'1.2345678901234567e-14'|"
                 "'1234567890123456.5'|'{\"\": []}'|JSON_ARRAY(b'1', x'', 0.00)")),
    ],
    "mysql": [
        *((f"{kind}(4) COLLATE utf8mb4_0900_{it}{KEY}", TEXTS) for kind in ("char", "varchar")
          for it in ("bin", "ai_ci")),
        ("int, v int AS (id + 1) VIRTUAL NOT NULL, UNIQUE (v)", "2|1"),
        ("json, u int unsigned DEFAULT 4294967295, INDEX ((CAST(c AS UNSIGNED ARRAY)))", "'[1, 2]'"),
        ("json, INDEX ((CAST(c AS char(9) ARRAY))), l char(1) CHARSET latin1 DEFAULT 'é'", "'[\"a\"]'"),
    ],
    "mariadb": [
        *((f"{kind}(4) COLLATE utf8mb4_{it}{KEY}", TEXTS) for kind in ("char", "varchar")
          for it in ("nopad_bin", "uca1400_nopad_ai_ci")),
        ("text NOT NULL, UNIQUE (c, id)", "2|1"),
        ("int NOT NULL, UNIQUE (c, id) USING HASH", "2|1"),
        (("int, s date DEFAULT 20200101, e date DEFAULT 20210101, PERIOD FOR p (s, e), "
         "PRIMARY KEY (id, p WITHOUT OVERLAPS)"), "2|1"),
        ("uuid" + KEY, "|".join(f"'{a}0000000-0000-{v}000-{w}000-00000000000{9 - a}'"
                                for a in (1, 2) for v in "147" for w in "08c")),
        ("inet6" + KEY, "'::'|'::1.2.3.4'|'::ffff:1.2.3.4'|'1::'|'::2020'"),
    ],
}


def odd_tables(it: Pipeline) -> None:
    """The snapshot, the binlog and an incremental snapshot agree on the keys, rows and schemas of unusual tables."""
    def fill(table: str, values: str) -> str:
        rows = ", ".join(f"({row}, {value})" for row, value in enumerate(values.split("|") * 2))
        return f"""SET sql_mode = 'ALLOW_INVALID_DATES,PAD_CHAR_TO_FULL_LENGTH'; DELETE FROM {table};
                   INSERT IGNORE INTO {table} (id, c) VALUES {rows};"""

    tables = {f"t{index}": case for index, case in enumerate(COLUMNS["both"] + COLUMNS[it.server.kind])}
    for table, (rest, values) in tables.items():
        it.sql(f"CREATE TABLE {table} (id int NOT NULL, c {rest}); {fill(table, values)}")
    it.stream(LOSSLESS | {
        "incremental.snapshot.chunk.size": 1, "event.converting.failure.handling.mode": "warn",
        "value.converter": "org.apache.kafka.connect.json.JsonConverter", "tombstones.on.delete": False,
        "transforms": "one", "transforms.one.type": "org.apache.kafka.connect.transforms.RegexRouter",
        "transforms.one.regex": r"(.*\.t)\d+", "transforms.one.replacement": "$1",
        "column.propagate.source.type": ".*"})
    it.sql("".join(fill(table, values) for table, (_, values) in tables.items()))
    it.catch_up()
    it.snapshot(r".*\.t\d+", "--wait", "--surrogate-key", "id").check_returncode()
    found: dict[tuple[str, str], list[Any]] = {}
    for record in it.reader("t").read_to_end():
        value = json.loads(record.value or "")
        event, fields = value["payload"], value["schema"]["fields"][0]["fields"]
        way = "incremental" if event["source"]["snapshot"] == "incremental" else event["op"]
        found.setdefault((event["source"]["table"], way), []).append(
            str((record.key, event["after"] or event["before"], fields[1:])))
    wrong = []
    for table, (rest, _) in tables.items():
        for way in ("c", "d", "incremental"):
            read, other = sorted(found[table, "r"]), sorted(found.get((table, way), []))
            if read != other:
                wrong.append(f"{rest}, {way}: {len(other)} of {len(read)} rows, "
                             f"{sorted({*read} - {*other})[:1]!s:.230} != {sorted({*other} - {*read})[:1]!s:.230}")
    expect(not wrong, "\n".join(wrong))


def source_types(it: Pipeline) -> None:
    """The binlog alone gives a column the source type that the catalog gave it, and a hash still applies."""
    kinds = [kind for kind, _, _ in TYPICAL + WITHOUT_DEFAULT if not re.search(r"zerofill|(float|double)\(", kind)]
    columns = ", ".join(f"c{index} {kind}" for index, kind in enumerate([*kinds, "tinytext", "mediumblob"]))
    it.sql(f"CREATE TABLE t (s varchar(9), {columns}); INSERT INTO t (s) VALUES ('secret')")
    it.stream({"column.propagate.source.type": ".*", "column.mask.hash.SHA-256.with.salt.x": r".*\.s",
               "value.converter": "org.apache.kafka.connect.json.JsonConverter"})
    it.stop()
    it.sql("INSERT INTO t (s) VALUES ('secret'); DROP TABLE t; CREATE TABLE t (s text)")
    it.stream()
    expect("secret" not in str(it.events()), "the hash was not applied")
    for read, logged in zip(*(event["schema"]["fields"][0]["fields"] for event in it.events()), strict=True):
        if re.search("(?<!PO)INT|YEAR", read["parameters"]["__debezium.source.column.type"]):
            read["parameters"].pop("__debezium.source.column.length", None)
        expect(read == logged, f"{read} != {logged}")


def hidden_key(it: Pipeline) -> None:
    """The snapshot has a generated primary key that the catalog hides."""
    if it.server.is_mariadb:
        return
    setting = "SET GLOBAL show_gipk_in_create_table_and_information_schema"
    it.sql(f"""SET sql_generate_invisible_primary_key = 1; CREATE TABLE t (id int); INSERT INTO t VALUES (5), (6);
               {setting} = 0""")
    it.stream()
    it.sql(f"DELETE FROM t WHERE id = 6; {setting} = 1")
    it.catch_up()
    expect(it.copy() == [{"my_row_id": 1, "id": 5}], str(it.copy()))


def alter_in_snapshot(it: Pipeline, sql: str) -> None:
    key = "snapshot.select.statement.overrides"
    it.sql("INSERT INTO t VALUES (1, 1, ''), (2, 2, ''); CREATE TABLE a (id int PRIMARY KEY); INSERT INTO a VALUES (1)")
    with Session(it.server.port, it.name) as tool:
        tool("DO GET_LOCK('alter', 600)")
        it.start({"table.exclude.list": ".*ghost,.*old", key: f"{it.name}.a",
                  f"{key}.{it.name}.a": f"SELECT * FROM {it.name}.a WHERE GET_LOCK('alter', 600)"})
        wait_for("the snapshot", lambda: "User lock" in str(tool("SHOW PROCESSLIST")))
        tool(sql)
    it.check_copy()


def swapped(it: Pipeline) -> None:
    """An online schema change replaces a table before the snapshot reaches it, and no row is lost."""
    it.sql(f"{TABLE}; CREATE TABLE ghost LIKE t")
    alter_in_snapshot(it, "INSERT INTO ghost SELECT * FROM t; RENAME TABLE t TO old, ghost TO t")


def rebuilt(it: Pipeline) -> None:
    """A partition is rebuilt before the snapshot reaches it, and no row is lost."""
    it.sql(f"{TABLE} PARTITION BY HASH (id) PARTITIONS 2")
    alter_in_snapshot(it, "ALTER TABLE t REBUILD PARTITION p1")


def rebuilt_locally(it: Pipeline) -> None:
    """The same holds for a rebuild that is not in the binlog."""
    it.sql(f"{TABLE} PARTITION BY HASH (id) PARTITIONS 2; DO SLEEP(1)")
    alter_in_snapshot(it, "SET sql_log_bin = 0; ALTER TABLE t REBUILD PARTITION p1")


def rebuilt_in_chunk(it: Pipeline) -> None:
    """A chunk that has waited for such a rebuild loses no row."""
    it.sql(f"""{TABLE} PARTITION BY HASH (id) PARTITIONS 2; INSERT INTO t SELECT n, 0, '' FROM {numbers(1, 60)};
               DO SLEEP(1)""")
    it.stream({"snapshot.mode": "no_data", "incremental.snapshot.chunk.size": 5})
    with Session(it.server.port, it.name) as tool, ThreadPoolExecutor() as pool:
        tool("DO GET_LOCK('chunk', 600)")
        command = pool.submit(it.snapshot, f"{it.name}.t", "--wait", "--filter", "GET_LOCK('chunk', 600)")
        wait_for("the chunk", lambda: "User lock" in str(tool("SHOW PROCESSLIST")))
        pool.submit(it.sql, "SET sql_log_bin = 0; LOCK TABLES t WRITE; DO SLEEP(0.3);"
                            "ALTER TABLE t REBUILD PARTITION p1")
        wait_for("the rebuild", lambda: "metadata lock" in str(tool("SHOW PROCESSLIST")))
        tool("DO RELEASE_LOCK('chunk')")
    command.result().check_returncode()
    it.check_copy()


def savepoint_names(it: Pipeline) -> None:
    """Names that differ only in accents are one savepoint."""
    it.sql(f"{TABLE}; CREATE TABLE plain (id int) ENGINE = MyISAM")
    it.stream()
    steps = ["SAVEPOINT e", "SAVEPOINT É", "ROLLBACK TO e", "SAVEPOINT 中", "SAVEPOINT 表", "ROLLBACK TO 中", "COMMIT"]
    it.sql("BEGIN; INSERT INTO plain VALUES (1);"
           + "".join(f"INSERT INTO t VALUES ({row}, 0, ''); {step};" for row, step in enumerate(steps)))
    it.check_copy()


def temporary(it: Pipeline) -> None:
    """The TRUNCATE of a temporary table does not empty the copy of the table that it hides."""
    it.sql(TABLE)
    it.stream({"skipped.operations": "none"})
    it.sql("SET binlog_format = STATEMENT; CREATE TEMPORARY TABLE u (n int); CREATE TEMPORARY TABLE t (n int);"
           "TRUNCATE t")
    it.fails("hides temporary.t")


def inexact(it: Pipeline) -> None:
    """Under the connector's own name, changed values and unlogged cascades stop the task."""
    it.sql("CREATE TABLE t (id int PRIMARY KEY, b bigint unsigned, d date) COMMENT 'no ON DELETE CASCADE'")
    it.stream({"connector.class": it.server.kind})
    for row, key, value in [(f"1, {2 ** 63}, NULL", "bigint.unsigned.handling.mode", "precise"),
                            ("2, 0, '2024-00-00'", "event.converting.failure.handling.mode", "warn")]:
        it.sql(f"INSERT INTO t VALUES ({row})")
        it.fails(key)
        it.stream({key: value})
    it.sql("""CREATE TABLE child (id int PRIMARY KEY, FOREIGN KEY (id) REFERENCES t (id) ON DELETE
              CASCADE); INSERT INTO child VALUES (1), (2); DELETE FROM t WHERE id = 1""")
    if not it.server.is_mariadb:
        it.check_copy("child")
        return
    it.fails("CASCADE")
    expect("CASCADE" in str(it.worker.request("PUT", "/connectors/inexact/config", it.config).body), "it was accepted")
    it.stream({"inexact.copy.handling.mode": "warn"})
    it.shows("child (foreign key)")
    it.sql("CREATE TABLE y (y year(2)); INSERT INTO y VALUES (70)")
    it.fails("year(2)")


def many_warnings(it: Pipeline) -> None:
    """Hundreds of warnings of one kind do not hide one of another."""
    it.sql(f"CREATE TABLE t ({', '.join(f'c{index} date DEFAULT 0' for index in range(400))})")
    it.stream()
    it.sql("INSERT INTO t VALUES (); DROP TABLE t")
    it.shows("others (DDL)")


def repeats(it: Pipeline) -> None:
    """With exactly-once delivery, a restart repeats no row of a chunk, and none of a table without a key."""
    rows = f"SELECT n id, REPEAT('x', IF(n = 50, 2000000, 1)) note FROM {numbers(1, 60)} ORDER BY n"
    it.sql(f"CREATE TABLE keyless AS {rows}; CREATE TABLE t (PRIMARY KEY (id)) AS {rows};"
           "CREATE TABLE s (id text, type text, data text)")
    with exactly_once(it):
        # The broker rejects the large row.
        it.start({"connector.class": it.server.kind, "max.batch.size": 5, "signal.data.collection": "repeats.s"})
        it.fails("repeats.keyless")
        it.start()
        it.fails("rows twice")
        it.stream({"snapshot.mode": "no_data"})
        it.sql("""INSERT INTO s VALUES ('a', 'execute-snapshot', '{"data-collections": ["repeats.t"]}')""")
        it.fails("repeats.t")
        expect(bool(it.events()), "no part of the chunk was committed")
        it.stream({"column.truncate.to.1.chars": ".*note"})
        it.shows('"completed"')
        it.catch_up()
    ids = [event["after"]["id"] for event in it.events()]
    expect(ids == list(range(1, 61)), str(ids))


def interrupt(it: Pipeline, key: str, config: dict[str, object]) -> None:
    """Stops a snapshot at a row that the broker rejects, and then shortens that row."""
    it.sql(f"""CREATE TABLE t {key} AS SELECT n id, REPEAT('x', IF(n = 50, 2000000, 1)) note
               FROM {numbers(1, 60)} ORDER BY n""")
    it.start({"connector.class": it.server.kind, "max.batch.size": 5} | config)
    it.fails(f"{it.name}.t")
    it.sql("SET sql_log_bin = 0; UPDATE t SET note = 'x'")


def restarts(it: Pipeline) -> None:
    """With exactly-once delivery, a snapshot that cannot continue at the next row stops or warns."""
    key, primary = "snapshot.select.statement.overrides", "(PRIMARY KEY (id))"
    cases: list[tuple[str, str, dict[str, object], dict[str, object]]] = [
        ("custom", primary, {key: "custom.t", f"{key}.custom.t": "SELECT * FROM custom.t"}, {}),
        ("keyed", "", {"message.key.columns": "keyed.t:id"}, {}),
        ("listed", primary, {}, {"table.exclude.list": "listed.other"})]
    with exactly_once(it):
        for name, index, first, second in cases:
            with closing(Pipeline(name, it.server, it.node, it.worker)) as other:
                interrupt(other, index, first)
                other.start(second)
                other.fails("rows twice")
                ids = [event["after"]["id"] for event in other.events() if event["op"] == "r"]
                expect(0 < len(ids) == len(set(ids)), str(ids))
                other.stream({"inexact.copy.handling.mode": "warn"})
                other.shows("(repeated)")
                other.check_copy()


def moved(it: Pipeline) -> None:
    """An interrupted snapshot without a stream has a row whose key has moved into the part that it had read."""
    with exactly_once(it):
        interrupt(it, "(PRIMARY KEY (id))", {"snapshot.mode": "initial_only", "inexact.copy.handling.mode": "warn"})
        it.sql("UPDATE t SET id = 0 WHERE id = 60")
        it.start()
        wait_for("the snapshot", lambda: "snapshot" not in it.offset())
    expect([row["id"] for row in it.copy()] == list(range(60)), "a row is missing")


SCENARIOS: list[Callable[[Pipeline], None]] = [
    odd_tables, source_types, hidden_key, rebuilt, savepoint_names, temporary, inexact, many_warnings, repeats,
    restarts, moved, rebuilt_locally, rebuilt_in_chunk]
