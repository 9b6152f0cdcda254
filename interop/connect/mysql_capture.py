"""The scenarios of MySQL and MariaDB change capture. `test_mysql.py` runs them."""

import json
import os
import shlex
import subprocess
from collections.abc import Callable
from contextlib import closing
from typing import Any

from connect import mysql_ddl, mysql_edges, mysql_failures, mysql_history, mysql_pipelines, mysql_repairs
from connect.crashes import QUICK_RECOVERY
from connect.mysql_failures import TABLE
from connect.mysql_servers import Pipeline, Session, manual, numbers
from connect.mysql_tables import LOSSLESS, Generator, Table
from harness.environment import IS_LONG, VLTAVA
from harness.expectations import expect
from harness.topics import consumer, position
from harness.waiting import TIMEOUT_SECONDS, wait_for

SEED = int(os.environ.get("SEED") or 1)
SETTINGS = {**QUICK_RECOVERY, "key.converter.schemas.enable": "false", "value.converter.schemas.enable": "false",
            "value.converter.replace.null.with.default": "false", "value.converter.decimal.format": "numeric",
            "offset.flush.interval.ms": 100, "producer.transaction.timeout.ms": 20_000}


def shop(it: Pipeline) -> None:
    """The manual's configuration and command work."""
    it.sql("CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1)")
    it.config = json.loads(manual("json"))["config"]
    it.stream({"database.port": it.server.port})
    it.sql("INSERT INTO orders VALUES (2)")
    it.snapshot(*manual("sh").split()[4:]).check_returncode()
    *events, end = it.events("orders")
    markers = [*(event["source"]["snapshot"] for event in events), end]
    expect(markers == ["last", "false", "incremental", "incremental", "__vltava.read"], str(markers))


def types(it: Pipeline) -> None:
    """The snapshot, the binlog and an incremental snapshot have the server's value for every type."""
    random, width = Generator(SEED), 3 if IS_LONG else 12
    every = [row[0] for row in it.sql("SHOW CHARACTER SET") if row[0] != "binary"]
    chosen = random.types(it.server.is_mariadb, every if IS_LONG else ["latin1", "sjis", "utf16", "utf32"])
    random.shuffle(chosen)
    groups = [chosen, *(chosen[start:start + width] for start in range(0, len(chosen), width))]
    tables = [Table(f"t{index}", random, group) for index, group in enumerate(groups)]
    it.sql("SET innodb_strict_mode = 0;" + "".join(table.create() for table in tables))
    it.sql("".join(table.insert() for table in tables for _ in range(8)))
    session = "SET NAMES latin1, time_zone = '+05:00', sql_select_limit = 1, completion_type = 1; SELECT ';;'; BEGIN"
    it.stream(LOSSLESS | {"incremental.snapshot.chunk.size": 3, "database.initial.statements": session})
    for table in tables:
        table.check(it, it.copy(table.name))
    it.sql("".join(f"BEGIN; {table.change()} {random.choice(tables).change()} COMMIT;" for table in tables * 10))
    it.sql("".join(f"UPDATE {table.name} SET hidden = NULL;" for table in tables))
    it.catch_up()
    for table in tables:
        table.check(it, it.copy(table.name))
    expect("rows_read" in (result := it.snapshot(r".*\.t\d+", "--wait")).stdout, result.stderr)
    for table in tables:
        rows = [event["after"] for event in it.events(table.name) if event["source"]["snapshot"] == "incremental"]
        table.check(it, sorted(rows, key=lambda row: row["id"]))


def types_without_names(it: Pipeline) -> None:
    """The same holds with the server's default `binlog_row_metadata`."""
    with mysql_history.default_metadata(it):
        types(it)


def rollbacks(it: Pipeline) -> None:
    """Only committed rows arrive, with savepoints and XA, in small and large transactions."""
    def prepare(number: int, sql: str) -> None:
        with Session(it.server.port, it.name) as session:
            [(connection,)] = session("SELECT CONNECTION_ID()")
            session(f"XA START 'x{number}'; {sql}; XA END 'x{number}'; XA PREPARE 'x{number}'")
        # MariaDB lets another session commit the transaction only when this one has ended.
        wait_for("the end of the session", lambda: all(row[0] != connection for row in it.sql("SHOW PROCESSLIST")))

    def insert(first: int, count: int = 1) -> str:
        return f"INSERT INTO t SELECT n, 0, REPEAT('x', 60000) FROM {numbers(first, first + count - 1)}"

    it.sql(f"{TABLE}; CREATE TABLE plain (id int PRIMARY KEY) ENGINE = MyISAM")
    prepare(1, insert(1))
    it.sql("FLUSH BINARY LOGS")
    it.stream({"column.truncate.to.1.chars": ".*note"})
    for number, count in [(2, 1), (3, 1), (100, 40), (4, 1)]:
        prepare(number, insert(number, count))
    for first, count in [(200, 1), (300, 40)]:
        # After a change that it cannot undo, MariaDB logs the rows that a rollback undoes.
        it.sql(f"""BEGIN; INSERT INTO plain VALUES ({first}); {insert(first)}; SAVEPOINT `A b`;
                   {insert(first + 2, count)}; SAVEPOINT c; ROLLBACK TO c; ROLLBACK TO `a B`; {insert(first + 1)};
                   COMMIT""")
    logged = str(it.sql(f"SHOW BINLOG EVENTS IN '{it.offset()['file']}'"))
    expect("ROLLBACK TO" in logged or not it.server.is_mariadb, "no rollback was logged")
    it.sql(f"""BEGIN; INSERT INTO plain VALUES (6); {insert(6)}; ROLLBACK;
               XA START 'y'; {insert(5)}; XA END 'y'; XA COMMIT 'y' ONE PHASE;
               XA COMMIT 'x1'; XA COMMIT 'x2'; XA ROLLBACK 'x3'; XA COMMIT 'x100'""")
    it.catch_up()
    it.stop()
    it.sql("XA COMMIT 'x4'")
    it.start()
    it.check_copy("plain")
    ids = sorted(event["after"]["id"] for event in it.events())
    expect(ids == [1, 2, 4, 5, *range(100, 140), 200, 201, 300, 301], str(ids))


def behind(it: Pipeline) -> None:
    """A connector that is behind gives each row the columns of its time."""
    it.sql(TABLE)
    it.stream({"skipped.operations": "none"})
    it.stop()
    it.sql("""INSERT INTO t VALUES (1, -1, 'a'); ALTER TABLE t DROP note, ADD e enum('x', 'y') FIRST;
              INSERT INTO t VALUES ('y', 2, 2); /* why */ TRUNCATE `t`; ALTER TABLE t CHANGE n m int unsigned;
              ALTER TABLE t MODIFY e enum('y', 'x'); INSERT INTO t VALUES ('y', 3, 4294967295); RENAME TABLE t TO old;
              CREATE TABLE t AS SELECT 4 id; DROP TABLE t, old""")
    it.stream()
    rows = [event["after"] for event in it.events()]
    expect(rows == [{"id": 1, "n": -1, "note": "a"}, {"e": "y", "id": 2, "n": 2}, None,
                    {"e": "y", "id": 3, "m": 4294967295}, {"id": 4}], str(rows))
    it.shows("behind.t (DDL)")
    found = column_ids(it, len(rows))
    expect(found == [None, None, None, {"m": ["n", 0]}, {}], str(found))
    former_names = header_values(it, len(rows), "__vltava.former.names")
    expect(former_names == [None, None, None, b'{"m":["n"]}', None], str(former_names))


def header_values(it: Pipeline, count: int, key: str) -> list[Any]:
    with closing(consumer(it.node)) as reader:
        reader.assign([position(it.reader("t").topic, 0, 0)])
        headers: list[Any] = [message.headers() or [] for message in reader.consume(count, TIMEOUT_SECONDS)]
    return [dict(pairs).get(key) for pairs in headers]


def column_ids(it: Pipeline, count: int) -> list[object]:
    texts = header_values(it, count, "__vltava.column.ids")
    return [text and json.loads(text)["ids"] for text in texts]


def identity(it: Pipeline) -> None:
    """A column's id survives renames and restarts, and a new column of the same name gets another."""
    it.sql("CREATE TABLE t (id int PRIMARY KEY, a int, b int)")
    it.stream()
    swap = "CHANGE A b int, CHANGE b a int"
    for number, change in enumerate([swap, swap, "DROP a, ADD a int", "DROP a, ADD a int"]):
        it.sql(f"ALTER TABLE t {change}; INSERT INTO t VALUES ({number}, 1, 2)")
        it.catch_up()
        it.stop()
        it.stream()
    found = column_ids(it, 4)
    expect(found == [{"a": ["b", 0], "b": ["a", 0]}, *({"a": ["a", n], "b": ["b", 0]} for n in (0, 3, 4))], str(found))


def settings(it: Pipeline) -> None:
    """A wrong setting is rejected with a statement that fixes it."""
    def rejection(config: dict[str, object]) -> str:
        response = it.worker.request("PUT", f"/connectors/{it.name}/config", it.config | config)
        expect(response.status == 400, f"{config} was accepted")
        return str(response.body["message"])

    it.sql("CREATE USER weak IDENTIFIED BY 'secret'; GRANT SELECT ON *.* TO weak")
    it.config |= {"database.user": "weak", "database.ssl.mode": "disabled"}
    expect("Access denied" in rejection({"database.password": "wrong"}), "the wrong password is not named")
    expect("initial.statements" in rejection({"database.initial.statements": "wrong"}), "the key is not named")
    rejection({"database.user": "capture", "database.ssl.mode": "verify_identity"})
    it.sql("SET GLOBAL binlog_format = MIXED, GLOBAL binlog_row_image = NOBLOB")
    for remedy in rejection({}).split(" run ")[1:]:
        it.sql(remedy.split(" and add")[0].split(";")[0].split("\n")[0])
    it.sql(f"{TABLE}; INSERT INTO t VALUES (1, 1, 'a')")
    it.stream()
    it.check_copy()


def unreadable(it: Pipeline) -> None:
    """A change without its whole rows stops the task, or is reported if the task is to continue."""
    key, statements = "event.processing.failure.handling.mode", "SET binlog_format = STATEMENT;"
    cases = [(f"{statements} UPDATE t SET n = n + 1", "binlog_format"),
             (f"{statements} DELETE FROM outside.v WHERE id = 2", "binlog_format"),
             ("SET binlog_row_image = MINIMAL; UPDATE t SET n = n + 1", "binlog_row_image"),
             ("SET binlog_row_value_options = PARTIAL_JSON; UPDATE t SET j = JSON_SET(j, '$[0]', 2)", "partial JSON")]
    it.sql(f"""{TABLE}; ALTER TABLE t ADD j json; CREATE DATABASE outside; CREATE VIEW outside.v AS SELECT * FROM t;
               CREATE TABLE outside.t (n int);
               INSERT INTO t SELECT n, 1, '', JSON_ARRAY(1, REPEAT('x', 99)) FROM {numbers(1, 2)}""")
    for sql, remedy in cases[:-1] if it.server.is_mariadb else cases:
        it.stream({key: "fail"})
        it.sql(f"{statements} INSERT INTO outside.t VALUES (1)")
        it.catch_up()
        it.sql(sql)
        it.fails(remedy)
        it.stream({key: "warn"})
        it.shows("skipped the change")
        it.stop()


def warnings(it: Pipeline) -> None:
    """Each value that Debezium's format changes gets a warning."""
    it.sql("CREATE TABLE t (id int PRIMARY KEY, a date, b bigint unsigned, c date, d decimal(30), e time(6), f bool)")
    it.stream({"decimal.handling.mode": "double", "time.precision.mode": "connect", "converters": "b",
               "b.type": "io.debezium.connector.binlog.converters.TinyIntOneToBooleanConverter"})
    it.sql(f"INSERT INTO t VALUES (1, '2024-00-00', {2 ** 63}, '0001-01-01', {2 ** 63 + 1}, '0:0:0.0001', 2)")
    it.sql("TRUNCATE t")
    for text in ["t.a (replaced)", "t (truncate)", *(f"t.{column} (changed)" for column in "bcdef")]:
        it.shows(text)


def truncated(it: Pipeline) -> None:
    """A skipped TRUNCATE stays in the status through a restart, until a command of its remedy ends it."""
    def conditions() -> list[dict[str, str]]:
        connector = it.worker.call("GET", f"/connectors/{it.name}/status")["connector"]
        return list(connector.get("conditions", []))

    def run(command: str) -> None:
        subprocess.run([str(VLTAVA), *shlex.split(command)[1:]], check=True, timeout=TIMEOUT_SECONDS)

    it.sql("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE u (id int PRIMARY KEY); "
           "CREATE TABLE s (id varchar(64) PRIMARY KEY, type varchar(32), data text); GRANT INSERT ON s TO capture")
    it.stream({"signal.data.collection": f"{it.name}.s"})
    it.sql("INSERT INTO t VALUES (1); TRUNCATE t; TRUNCATE u; INSERT INTO t VALUES (2)")
    it.catch_up()
    it.stop()
    it.stream()
    it.shows("t (truncate)")
    it.snapshot(f"{it.name}.t", "--wait", "--filter", "id > 5").check_returncode()
    of_t, of_u = conditions()
    run(of_t["command"])
    wait_for("the end of the first difference", lambda: conditions() == [of_u])
    run(of_u["remedy"].split("`")[3])
    expect(not conditions() and "truncate)" not in json.dumps(it.task()), str(it.task()))


def formats(it: Pipeline) -> None:
    """Compression, rows above 16 MB, hidden columns, tagged GTIDs, domains and files without checksums are read."""
    it.sql(f"""{TABLE}; CREATE TABLE big (id int PRIMARY KEY, b longblob, n int);
               INSERT INTO big VALUES (1, REPEAT('x', 17000000), 1);
               ALTER TABLE t ADD {'UNIQUE (note, id)' if it.server.is_mariadb else 'INDEX ((n + 1))'}""")
    it.stream({"column.truncate.to.1.chars": r".*\.b", "include.query": True})
    compress = "SET GLOBAL log_bin_compress" if it.server.is_mariadb else "SET binlog_transaction_compression"
    tag = "SET gtid_domain_id = 7" if it.server.is_mariadb else "SET gtid_next = 'AUTOMATIC:tag'"
    for first, checksum in [(1000, "NONE"), (2000, "CRC32")]:
        it.sql(f"""SET GLOBAL binlog_checksum = {checksum}; UPDATE big SET n = n + 1; {compress} = 1;
                   INSERT INTO t SELECT n, 0, REPEAT(HEX(RANDOM_BYTES(1024)), 4) FROM {numbers(first, first + 300)};
                   {tag}; UPDATE t SET n = 1 WHERE id = {first}; DELETE FROM t WHERE id = {first + 1};
                   {compress} = 0""")
        it.check_copy()
        it.stop()
        it.stream()
    expect(len(it.events()) == 606 and it.copy("big") == [{"id": 1, "b": "eA==", "n": 3}], "rows were repeated or lost")


def signals(it: Pipeline) -> None:
    """A signal table starts snapshots with a filter or a surrogate key, and a wrong signal leaves the stream alone."""
    it.sql(f"""CREATE TABLE t AS SELECT n id, 0 n FROM {numbers(1, 20)};
               CREATE TABLE s (id varchar(64) PRIMARY KEY, type varchar(32), data text);
               GRANT INSERT ON s TO capture""")
    it.stream({"snapshot.mode": "no_data", "signal.data.collection": "signals.s", "incremental.snapshot.chunk.size": 4})
    it.sql("INSERT INTO s VALUES ('a', 'execute-snapshot', '{')")
    for options, text in [("", "needs a unique"), ("--surrogate-key n", "equal values"),
                          ("--surrogate-key id --filter 1)OR(1", "syntax"), ("--surrogate-key id --filter id>11", "9")]:
        result = it.snapshot("signals.t", "--wait", *options.split())
        expect(text in result.stdout + result.stderr, str(result))
    expect([event["after"]["id"] for event in it.events()] == list(range(12, 21)), "the filter selected other rows")


def busy(it: Pipeline) -> None:
    """A snapshot starts beside a long query and an open transaction, and leaves no table blocked."""
    it.sql(f"{TABLE}; INSERT INTO t VALUES (1, 1, 'a')")
    with Session(it.server.port, it.name) as reader, Session(it.server.port, it.name) as writer:
        reader("LOCK TABLES t READ LOCAL" if it.server.is_mariadb else "HANDLER t OPEN")
        writer("BEGIN; INSERT INTO zz_marks VALUES (-1)")
        it.start({"snapshot.lock.timeout.ms": 1000})
        wait_for("the stream", lambda: it.details().get("phase") == "streaming")
        it.sql("SET lock_wait_timeout = 1; SELECT * FROM t")
        writer("COMMIT")
    it.check_copy("zz_marks")


def modes(it: Pipeline) -> None:
    """A query of the user's, `initial_only`, `always`, a GTID filter and MySQL's certificates work."""
    key = "snapshot.select.statement.overrides"
    it.sql(f"{TABLE} CHARSET latin1; INSERT INTO t VALUES (1, 1, 'é'), (2, 2, '')")
    if not it.server.is_mariadb:
        store = it.server.folder / "client.pem"
        store.write_text("".join((it.server.data / f"client-{part}.pem").read_text() for part in ("key", "cert")))
        it.sql("CREATE USER signed IDENTIFIED BY 'secret' REQUIRE X509; GRANT ALL ON *.* TO signed")
        it.config |= {"database.user": "signed", "database.ssl.mode": "verify_ca", "database.ssl.keystore": str(store),
                      "database.ssl.truststore": str(it.server.data / "ca.pem")}
    it.start({"snapshot.mode": "initial_only", "snapshot.locking.mode": "extended", key: "modes.t",
              f"{key}.modes.t": "SELECT CONVERT(note USING utf16) note, n, id FROM modes.t WHERE id = 1"})
    wait_for("the snapshot", lambda: (offset := it.offset()) and "snapshot" not in offset)
    it.stop()
    source = "server_id = 999" if it.server.is_mariadb else "gtid_next = '99999999-0000-0000-0000-000000000000:1'"
    it.sql(f"DELETE FROM t WHERE id = 2; SET {source}; INSERT INTO t VALUES (3, 3, '')")
    it.stream({"snapshot.mode": "always", "gtid.source.excludes": "0-999,99999999-.*"})
    rows = [event["after"] and event["after"]["note"] for event in it.events()]
    expect(rows == ["é", None, "é"], str(rows))


def merged_keys(it: Pipeline) -> None:
    """Under the connector's own name, a conversion that can give two rows one key stops the task."""
    it.sql("CREATE TABLE t (d datetime(6) PRIMARY KEY); INSERT INTO t VALUES ('2024-01-01 00:00:00.0001')")
    it.start({"connector.class": "mysql", "time.precision.mode": "connect"})
    it.fails("share a key")


def misspelt_column(it: Pipeline) -> None:
    """Under the connector's own name, an exclusion that would hide nothing stops a new capture."""
    it.sql("CREATE TABLE t (id int PRIMARY KEY, ssn text); INSERT INTO t VALUES (1, 'secret')")
    it.start({"connector.class": "mysql", "column.exclude.list": f"{it.name}.t.sn"})
    it.fails("is no column of a captured table")


def hidden_table_and_copy(it: Pipeline) -> None:
    """Under the connector's own name, a new capture stops rather than omit a table or publish a hidden column."""
    user = f"{it.name}_user"
    it.sql(f"""CREATE TABLE t (id int PRIMARY KEY, ssn text); CREATE TABLE t_backup LIKE t;
               INSERT INTO t_backup VALUES (1, 'secret'); CREATE USER {user} IDENTIFIED BY 'secret';
               GRANT RELOAD, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO {user}; GRANT SELECT ON t TO {user}""")
    it.start({"connector.class": "mysql", "database.user": user, "column.exclude.list": f"{it.name}.t.ssn"})
    it.fails("may read only some tables")
    it.start({"table.include.list": ",".join(f"{it.name}.{table}" for table in ("t", "t_backup"))})
    it.fails("GRANT SELECT")
    it.sql(f"GRANT SELECT ON t_backup TO {user}")
    it.start()
    it.fails("may be a copy of")


SHORT: list[Callable[[Pipeline], None]] = [shop, types, rollbacks, behind, identity, settings, mysql_failures.purged,
                                           mysql_edges.swapped, truncated, mysql_history.history,
                                           mysql_pipelines.copied, mysql_pipelines.coverage,
                                           mysql_repairs.repaired, mysql_repairs.restored, mysql_repairs.indexes,
                                           mysql_failures.reset_while_running, misspelt_column,
                                           hidden_table_and_copy]
ALL = [*SHORT, unreadable, warnings, formats, signals, busy, modes, merged_keys, *mysql_edges.SCENARIOS,
       *mysql_ddl.SCENARIOS, *mysql_history.SCENARIOS, *mysql_pipelines.SCENARIOS, types_without_names,
       *mysql_repairs.SCENARIOS, *mysql_failures.SCENARIOS]
