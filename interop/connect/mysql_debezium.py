"""Compares keys, values, schemas and offsets with those of Debezium for MySQL and MariaDB, and takes over from it.

Both workers read the same database, so binlog positions and the times of changes must be the same too.
"""

import json
import re
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from connect.capture import UNWRAP
from connect.differences import compare_observations
from connect.mysql_servers import DEBEZIUM, MySql, history, manual
from connect.servers import ApacheWorker, Worker
from connect.sides import Observations, Observer
from harness.checks import Checks
from harness.environment import LOGS
from harness.node import SingleNode
from harness.waiting import wait_for

# A column's type, a typical value, and an extreme one.
COLUMNS = [
    ("boolean", "1", "0"), ("tinyint", "1", "-128"), ("tinyint unsigned", "1", "255"), ("smallint", "1", "-32768"),
    ("smallint unsigned", "1", "65535"), ("mediumint", "1", "-8388608"), ("mediumint unsigned", "1", "16777215"),
    ("int", "-1", "2147483647"), ("int unsigned", "1", "4294967295"), ("int(4) zerofill", "1", "0"),
    ("bigint", "1", "-9223372036854775808"), ("bigint unsigned", "1", "18446744073709551615"),
    ("float", "0.1", "-1e30"), ("float(7,3)", "1.5", "-0.1"), ("double", "0.1", "1e-300"), ("double(9,2)", "0.1", "0"),
    ("decimal(10,2)", "12.3", "-99999999.99"), ("decimal(65,30)", "1", "-1e-30"), ("decimal", "128", "0"),
    ("bit(1)", "b'1'", "0"), ("bit(10)", "b'1000000011'", "0"), ("bit(64)", "b'1'", "~0"), ("year", "2024", "1901"),
    ("date", "'2024-02-29'", "'0001-01-01'"), ("date", "'1000-01-01'", "'0000-00-00'"),
    ("time", "'01:02:03'", "'23:59:59'"), ("time(3)", "'01:02:03.4'", "0"), ("time(6)", "'01:02:03.456789'", "0"),
    ("datetime", "'2024-02-29 01:02:03'", "0"), ("datetime(3)", "'2024-02-29 01:02:03.4'", "'1900-01-01'"),
    ("datetime(6)", "'2024-02-29 01:02:03.456789'", "'1969-12-31 23:59:59.999999'"),
    ("timestamp", "'2024-02-29 01:02:03'", "0"), ("timestamp(3)", "'2024-02-29 01:02:03.4'", "'2038-01-19'"),
    ("char(5)", "'ab '", "''"), ("varchar(10)", "'it''s'", "'é\\n😀'"), ("varchar(5) charset latin1", "'é'", "'€'"),
    ("binary(4)", "'ab'", "''"), ("varbinary(4)", "'ab'", "x'00fffe'"), ("enum('a','b,c','d e')", "'d e'", "'b,c'"),
    ("set('a','b','c')", "'a,c'", "''"),
]
WITHOUT_DEFAULT = [
    ("text", "'text'", "''"), ("blob", "x'00ff'", "''"), ("json", """'{"b": 1.5, "a": [2, "é x"]}'""", "'null'"),
    ("point", "POINT(1.5, -2)", "ST_GeomFromText('POINT(1 2)', 3857)"),
    ("geometry", "POINT(1, 2)", "ST_GeomFromText('LINESTRING(0 0, 1 1)', 3857)"),
]
OWN = {"mysql": ("vector(2)", "TO_VECTOR('[1.5, 2]')", "TO_VECTOR('[0, 0]')"),
       "mariadb": ("uuid", "'123e4567-e89b-12d3-a456-426614174000'", "'00000000-0000-0000-0000-000000000000'")}
NARROW = {"include.schema.changes": False, "table.include.list": r"shop\.(types|zz_rounds)"}
OVERRIDES = "snapshot.select.statement.overrides"
MODES: dict[str, dict[str, Any]] = {
    "default": {"skipped.operations": "none", "provide.transaction.metadata": True},
    "strings": {**NARROW, **UNWRAP, "decimal.handling.mode": "string", "time.precision.mode": "isostring",
                "binary.handling.mode": "hex", "bigint.unsigned.handling.mode": "precise", "converters": "b",
                "b.type": "io.debezium.connector.binlog.converters.TinyIntOneToBooleanConverter",
                "enable.time.adjuster": False, "heartbeat.interval.ms": 200,
                "connect.keep.alive.interval.ms": 5000,
                "datatype.propagate.source.type": r".+\.varchar,shop\.types\.INT UNSIGNED,.+\.DECIMAL",
                "database.initial.statements": "SET @text = 'a;;b'; SET @last = LENGTH(@text) - 1;",
                OVERRIDES: "shop.types", f"{OVERRIDES}.shop.types": "SELECT * FROM shop.types WHERE id <= @last"},
    "connect": {**NARROW, "decimal.handling.mode": "double", "time.precision.mode": "connect", "include.query": True,
                "binary.handling.mode": "base64", "column.mask.with.3.chars": r".*\.text_\d+",
                "column.truncate.to.2.chars": r".*\.varchar_\d+", "column.exclude.list": r".*\.year_\d+",
                "message.key.columns": "shop.types:tinyint_1,id", "tombstones.on.delete": False,
                "column.propagate.source.type": ".*"},
}
TIMES = re.compile(r'("ts_[mun]s":)\d+')
PROCESSING_TIMES = re.compile(r'("op":"\w"|"query":null})(,"ts_[mun]s":\d+)+')


def declare(columns: list[tuple[str, str, str]], suffix: str) -> str:
    return ", ".join(f"{re.split('[( ]', kind)[0]}_{index} {kind} {suffix.format(typical)}"
                     for index, (kind, typical, _) in enumerate(columns))


def schema(kind: str) -> str:
    return f"""CREATE DATABASE shop; USE shop;
    CREATE TABLE types (id int PRIMARY KEY, {declare([*COLUMNS, *WITHOUT_DEFAULT, OWN[kind]], 'NULL')});
    CREATE TABLE defaults (id int AUTO_INCREMENT PRIMARY KEY, {declare(COLUMNS, 'NOT NULL DEFAULT {}')},
        now timestamp NOT NULL DEFAULT NOW(), later datetime DEFAULT NOW(), sum int DEFAULT (id_2 + 1), id_2 int,
        zero date NOT NULL DEFAULT '0000-00-00', nothing datetime DEFAULT '0000-00-00', bare datetime NOT NULL,
        twice int AS (id_2 * 2), span time(1) DEFAULT '-838:00:00.5', word varchar(9) DEFAULT 'NULL');
    CREATE TABLE pairs (b varchar(9), a int, PRIMARY KEY (a, b)); CREATE TABLE `odd-name` (id int, `a b` text);
    CREATE TABLE uniques (a int, b int NOT NULL, UNIQUE (b)); CREATE TABLE nullable (a int UNIQUE);
    CREATE TABLE still AS SELECT 1 id; CREATE TABLE zz_rounds (round int PRIMARY KEY);"""


def changes(kind: str, number: int) -> str:
    first = 10 * number + 1
    typical, extreme = (", ".join(it[index] for it in [*COLUMNS, *WITHOUT_DEFAULT, OWN[kind]]) for index in (1, 2))
    return f"""{'SET binlog_rows_query_log_events = 1;' * (kind == 'mysql')}
    INSERT INTO types VALUES ({first}, {typical}), ({first + 1}, {extreme});
    INSERT INTO types (id) VALUES ({first + 2}), ({first + 3}); INSERT INTO defaults (id) VALUES ({first});
    UPDATE types SET int_7 = 7 WHERE id = {first}; DELETE FROM types WHERE id = {first + 3};
    DELETE FROM uniques WHERE b = 1; TRUNCATE uniques;
    ALTER TABLE uniques ADD added_{number} int DEFAULT 3; INSERT INTO uniques (b) VALUES (1), (2);
    CREATE TABLE gone (id int); DROP TABLE gone;
    BEGIN; INSERT INTO pairs VALUES ('b', {first}); UPDATE pairs SET b = 'c'; INSERT INTO nullable VALUES ({first});
    INSERT INTO `odd-name` VALUES (1, 'a'), (2, 'b'); DELETE FROM `odd-name` WHERE id = 1;
    INSERT INTO zz_rounds VALUES ({-number - 1}), ({number}); COMMIT;"""


def wait_for_round(side: Observer, number: int) -> None:
    for mode in MODES:
        def has_arrived(name: str = f"{side.tag}_{mode}") -> bool:
            side.check_has_not_failed(name)
            return any(b'"round":%d' % number in (it.key or b"") for it in side.read(f"{name}.shop.zz_rounds"))

        wait_for(f"round {number} of {side.tag}_{mode}", has_arrived)


def observe(side: Observer, server: MySql, number: int) -> Observations:
    wait_for_round(side, number)
    # Debezium stores the end of a transaction only with a later heartbeat.
    _, end, *_ = server.sql("SHOW MASTER STATUS" if server.is_mariadb else "SHOW BINARY LOG STATUS")[0]
    side.wait_for_offset(f"{side.tag}_strings", {"pos": end})
    stored = side.worker.call("GET", f"/connectors/{side.tag}_strings/offsets")
    seen = {f"{server.kind} offsets: stored": json.loads(json.dumps(stored).replace(side.tag, "side"))}
    counts: dict[str, int] = {}
    for record in side.read(f"{side.tag}_"):
        topic = record.topic.partition("_")[2].replace(".", " ", 1)
        shown = side.show(record._replace(headers=[(key, None if key.endswith(".runId") else value)
                                                   for key, value in record.headers]))
        is_snapshot = re.search(r'"snapshot":"(?!false)', shown["value"] or "")
        shown["value"] = shown["value"] and (TIMES.sub(r"\g<1>0", shown["value"]) if is_snapshot else
                                             PROCESSING_TIMES.sub(r"\1", shown["value"]))
        counts[topic] = counts.get(topic, 0) + 1
        seen[f"{server.kind} {topic}: record {counts[topic]}"] = shown
    (LOGS / f"{server.kind}-{number}-{side.tag}.json").write_text(json.dumps(seen, indent=1))
    return seen


def compare(kind: str, folder: Path, stack: ExitStack, checks: Checks) -> None:
    server = stack.enter_context(MySql(folder, kind))
    node = stack.enter_context(SingleNode(folder, {"vltava.durability": "kafka"}))
    server.sql(manual("sql") + schema(kind) + changes(kind, 0))
    sides = [Observer("side1", stack.enter_context(ApacheWorker(folder, node, "side1", DEBEZIUM)), node),
             Observer("side2", stack.enter_context(Worker(folder, node, "side2")), node)]
    for side in sides:
        # The offset of `still` remains that of its snapshot.
        for mode, config in ({"still": NARROW | {"table.include.list": "shop.still"}} | MODES).items():
            name = f"{side.tag}_{mode}"
            side.worker.create(name, server.connector(name, "shop") | history(node, name) | config)
        wait_for_round(side, 0)
    server.sql(changes(kind, 1), "shop")
    before = [observe(side, server, 1) for side in sides]
    compare_observations(checks, "capture", *before)
    sides[0].worker.stop()
    server.sql(changes(kind, 2), "shop")
    sides[0].worker = stack.enter_context(Worker(folder, node, "side1", name="successor"))
    after = [{case: it for case, it in observe(side, server, 2).items() if case not in before[1]} for side in sides]
    compare_observations(checks, "takeover", *after)
