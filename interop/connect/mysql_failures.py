"""The scenarios of `mysql_capture.py` in which a process is killed, or the binlog is lost."""

import contextlib
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from random import Random

import pymysql  # type: ignore[import-untyped,unused-ignore]

from connect.mysql_servers import MySql, Pipeline, Session, numbers
from harness.expectations import expect
from harness.server import Server
from harness.waiting import wait_for

TABLE = "CREATE TABLE t (id int PRIMARY KEY, n int, note text)"
ROWS = 3000
FILLED = f"{TABLE}; INSERT INTO t SELECT n, 0, 'first' FROM {numbers(1, ROWS)}"


@contextlib.contextmanager
def write_load(it: Pipeline) -> Iterator[None]:
    """Every change gives its rows a larger `n` than any before."""
    def write() -> None:
        random, version = Random(1), 0
        while not done.wait(0.1):
            with contextlib.suppress(pymysql.OperationalError), Session(it.server.port, it.name) as session:
                while not done.wait(0.03):
                    version, row, other = version + 1, random.randint(1, ROWS), random.randint(-ROWS, 2 * ROWS)
                    session(random.choice([f"REPLACE INTO t VALUES ({other}, {version}, 'new')",
                                           f"UPDATE t SET n = {version} WHERE id IN ({row}, {row + 50}, {other})",
                                           f"UPDATE IGNORE t SET id = {other}, n = {version} WHERE id = {row}",
                                           f"DELETE FROM t WHERE id = {row}"]))

    done = threading.Event()
    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            done.set()
        writer.result()


@contextlib.contextmanager
def exactly_once(it: Pipeline) -> Iterator[None]:
    original = it.worker.properties.read_text()
    it.worker.stop()
    it.worker.properties.write_text(original + "exactly.once.source.support=enabled\n")
    it.worker.start()
    try:
        yield
    finally:
        it.worker.stop()
        it.worker.properties.write_text(original)
        it.worker.start()


def kill_after(it: Pipeline, op: bytes, count: int, victim: Server) -> None:
    records = it.reader("t").read
    wait_for(f"{count} records", lambda: sum(b'"op":"%b"' % op in (one.value or b"") for one in records()) >= count)
    victim.kill()
    victim.start()


def kills(it: Pipeline) -> None:
    """The copy equals the source after kills in the snapshot and in a transaction."""
    it.sql(FILLED)
    with write_load(it):
        it.start({"max.batch.size": 10})
        kill_after(it, b"r", 1, it.worker)
        kill_after(it, b"r", ROWS // 2, it.server)
        it.catch_up()
        it.sql(f"INSERT INTO t SELECT n, 0, REPEAT('x', 800) FROM {numbers(3 * ROWS, 4 * ROWS)}")
        kill_after(it, b"c", ROWS // 5, it.worker)
    it.check_copy()


def kills_once(it: Pipeline) -> None:
    """With exactly-once delivery, the same kills repeat no record."""
    with exactly_once(it):
        kills(it)
    seen = [str((event["op"], event["before"], event["after"])) for event in it.events()]
    expect(len(seen) == len(set(seen)), f"{len(seen) - len(set(seen))} records were repeated")


def incremental(it: Pipeline) -> None:
    """The copy equals the source after kills and DDL in an incremental snapshot, and no row goes back in time."""
    it.sql(FILLED)
    with exactly_once(it), write_load(it), ThreadPoolExecutor() as pool:
        it.stream({"snapshot.mode": "no_data", "incremental.snapshot.chunk.size": 50})
        pool.submit(it.snapshot, f"{it.name}.t", "--filter", "id % 50 OR NOT SLEEP(0.05)")
        kill_after(it, b"r", ROWS // 5, it.worker)
        it.sql("ALTER TABLE t FORCE")
        kill_after(it, b"r", ROWS // 2, it.server)
        it.shows('"completed"')
    it.check_copy()
    versions: dict[int, int] = {}
    for row in filter(None, (event["after"] for event in it.events())):
        expect(row["n"] >= versions.get(row["id"], 0), f"{row} follows a newer version")
        versions[row["id"]] = row["n"]


@contextlib.contextmanager
def invisible_update(it: Pipeline, pool: ThreadPoolExecutor) -> Iterator[None]:
    """An update of `v` is streamed, and waits for a semisynchronous replica."""
    it.sql("CREATE TABLE v (id int PRIMARY KEY, n int); INSERT INTO v VALUES (1, 0)")
    it.stream()
    prefix = "SET GLOBAL rpl_semi_sync_" + ("master" if it.server.is_mariadb else "source")
    if not it.sql("SHOW VARIABLES LIKE 'rpl_semi_sync%'"):
        it.sql("INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'")
    it.sql(f"{prefix}_wait_point = AFTER_SYNC; {prefix}_timeout = 600000; {prefix}_enabled = 1")
    try:
        pool.submit(it.sql, "UPDATE v SET n = 1")
        wait_for("the invisible update", lambda: it.copy("v")[0]["n"])
        yield
    finally:
        it.sql(f"{prefix}_enabled = 0")


def invisible(it: Pipeline) -> None:
    """An incremental snapshot waits for a commit that is streamed but not yet visible."""
    with ThreadPoolExecutor() as pool, invisible_update(it, pool):
        command = pool.submit(it.snapshot, f"{it.name}.v", "--wait")
        it.shows("incremental_snapshot_delay")
    command.result().check_returncode()
    it.check_copy("v")


def waiting(it: Pipeline) -> None:
    """A restart does not mistake such a commit for a reset of the binlog."""
    with ThreadPoolExecutor() as pool, invisible_update(it, pool):
        it.stop()
        it.start()
        wait_for("the start", lambda: it.details().get("phase") == "streaming" or it.task().get("trace"))
    it.check_copy("v")


def purge(it: Pipeline) -> None:
    newest = it.sql("FLUSH BINARY LOGS; FLUSH ENGINE LOGS; SHOW BINARY LOGS")[-1][0]
    wait_for("the purge", lambda: len(it.sql(f"PURGE BINARY LOGS TO '{newest}'; SHOW BINARY LOGS")) == 1)


def purged(it: Pipeline) -> None:
    """A purged binlog stops the task, and `when_needed` then takes a new snapshot."""
    it.sql("CREATE TABLE p (id int PRIMARY KEY)")
    it.stream()
    it.stop()
    it.sql("INSERT INTO p VALUES (1)")
    purge(it)
    it.start()
    it.fails("purged")
    it.stream({"snapshot.mode": "when_needed"})
    it.check_copy("p")
    it.shows("binlog (gap)")


def purged_in_pause(it: Pipeline) -> None:
    """A paused task reports its lost binlog. Neither it nor the failed task lets a snapshot's request hang."""
    def advises(name: str) -> bool:
        conditions = it.task().get("conditions", [])
        return any(name in text and "snapshot.mode=when_needed" in text for text in map(str, conditions))

    def rejects_snapshot(remedy: str) -> None:
        result = it.snapshot(f"{it.name}.p", "--wait")
        expect(result.returncode != 0 and remedy in result.stdout + result.stderr, str(result))

    it.sql("CREATE TABLE p (id int PRIMARY KEY)")
    it.stream()
    it.catch_up()
    it.worker.call("PUT", f"/connectors/{it.name}/pause")
    it.worker.wait_for_states(it.name, "PAUSED", "PAUSED")
    rejects_snapshot(f"vltava connect resume {it.name}")
    it.server.stop()
    it.server.start()
    it.sql("INSERT INTO p VALUES (1)")
    purge(it)
    wait_for("the condition of the paused task", lambda: advises("task-stalled"))

    it.worker.call("PUT", f"/connectors/{it.name}/resume")
    wait_for("the condition of the failed task", lambda: advises("task-failed"))
    rejects_snapshot(f"vltava connect status {it.name}")
    it.stop()
    it.stream({"snapshot.mode": "when_needed"})
    it.check_copy("p")


def positions(it: Pipeline) -> None:
    """The rules hold for MySQL without GTIDs, and an offset without GTIDs gets them."""
    if it.server.is_mariadb:
        it.sql(FILLED)
        it.stream()
        it.stop()
        offset = {key: it.offset()[key] for key in ("file", "pos")}
        it.worker.call("PATCH", f"/connectors/{it.name}/offsets",
                       {"offsets": [{"partition": {"server": it.name}, "offset": offset}]})
    else:
        it.server.stop()
        it.server.command.append("--gtid-mode=OFF")
        it.server.start()
        it.config["snapshot.locking.mode"] = "none"
        for scenario in (kills, purged):
            scenario(it)
        with contextlib.closing(Pipeline("anonymous", it.server, it.node, it.worker)) as other:
            invisible(other)
        # With GTIDs, the server no longer sends anonymous transactions.
        it.catch_up()
        it.stop()
        it.server.stop()
        it.server.command.pop()
        it.server.start()
    it.sql("DELETE FROM t WHERE id < 10")
    it.stream({"snapshot.mode": "initial"})
    wait_for("the GTIDs", lambda: it.offset().get("gtids"))
    it.check_copy()


@contextlib.contextmanager
def replica_of(primary: MySql) -> Iterator[MySql]:
    """A copy that waits for START REPLICA."""
    primary.stop()
    with MySql(primary.folder, primary.kind, primary) as replica:
        primary.start()
        source = f"MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {primary.port}, MASTER_USER = 'root'"
        replica.sql(f"SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos; CHANGE {source}, MASTER_USE_GTID = slave_pos"
                    if primary.is_mariadb else
                    f"CHANGE REPLICATION {source.replace('MASTER', 'SOURCE')}, SOURCE_AUTO_POSITION = 1")
        yield replica


def split(it: Pipeline) -> None:
    """After a failover within a transaction, the connector waits for that transaction and repeats none of it."""
    mode = "event.converting.failure.handling.mode"
    it.sql("CREATE TABLE t (id int PRIMARY KEY, d date, note text)")
    with replica_of(it.server) as replica, exactly_once(it):
        it.stream({"max.batch.size": 7, mode: "fail"})
        replica.sql("START REPLICA")
        wait_for("the replica", lambda: replica.sql("SELECT * FROM zz_marks", it.name))
        replica.sql("STOP REPLICA")
        it.sql(f"""SET {'binlog_annotate_row_events' if replica.is_mariadb else 'binlog_rows_query_log_events'} = 1;
                   INSERT INTO t SELECT n, IF(n = 90, 0, NULL), REPEAT('x', 500) FROM {numbers(1, 99)} ORDER BY n""")
        it.fails("zero date")
        expect(bool(it.events()), "no part of the transaction was committed")
        it.server = replica
        it.start({"database.port": replica.port, mode: "warn"})
        it.shows("let it catch up")
        replica.sql("START REPLICA")
        wait_for("the replica", lambda: it.sql("SELECT * FROM t"))
        it.catch_up()
        it.stop()
    ids = [event["after"]["id"] for event in it.events()]
    expect(ids == list(range(1, 100)), str(ids))


def failover(it: Pipeline) -> None:
    """The connector waits for a replica that is behind, and continues there without a gap or a repeat."""
    primary = it.server
    it.sql(TABLE)
    with replica_of(primary) as replica:
        it.stream()
        it.sql("INSERT INTO t VALUES (1, 0, ''); FLUSH BINARY LOGS")
        it.sql("XA START 'f'; INSERT INTO t VALUES (3, 0, ''); XA END 'f'; XA PREPARE 'f'")
        it.catch_up()
        it.stop()
        it.sql("INSERT INTO t VALUES (2, 0, '')")
        it.server = replica
        it.start({"database.port": replica.port})
        it.shows("let it catch up")
        replica.sql("START REPLICA")
        wait_for("the replica", lambda: len(it.sql("SELECT * FROM t")) == 2)
        primary.kill()
        it.sql("STOP REPLICA; XA COMMIT 'f'; INSERT INTO t VALUES (4, 0, '')")
        it.check_copy()
        ids = [event["after"]["id"] for event in it.events()]
        expect(ids == [1, 2, 3, 4], str(ids))
    primary.start()
    primary.sql("XA ROLLBACK 'f'")


def reset(it: Pipeline) -> None:
    """A binlog that was reset stops the task, also after it has grown past the offset."""
    statement = "RESET MASTER" if it.server.is_mariadb else "RESET BINARY LOGS AND GTIDS"
    it.sql(f"{TABLE}; DO SLEEP(1); {statement}")
    it.stream()
    it.stop()
    it.sql(f"DO SLEEP(1); {statement};" + "".join(f"INSERT INTO t VALUES ({row}, 0, '');" for row in range(9)))
    it.start()
    it.fails("was reset")
    it.sql("FLUSH BINARY LOGS")
    it.stream({"snapshot.mode": "when_needed"})
    it.stop()
    # The stored file does not exist now, and the new GTIDs include the captured ones.
    it.sql(f"{statement};" + "".join(f"INSERT INTO t VALUES ({row}, 0, '');" for row in range(10, 30)))
    it.start({"snapshot.mode": "initial"})
    it.fails("was reset")


def reset_while_running(it: Pipeline) -> None:
    """A running task notices a reset of the binlog, and the gap stays reported after a reset of the offsets."""
    statement = "RESET MASTER" if it.server.is_mariadb else "RESET BINARY LOGS AND GTIDS"
    it.sql(f"{TABLE}; {statement}; INSERT INTO t SELECT n, 0, REPEAT('x', 500) FROM {numbers(1, 9)}")
    it.stream()
    it.sql(f"DO SLEEP(1); {statement}; DELETE FROM t WHERE id = 1")
    it.shows("reset the connector's offsets")
    it.stop()
    it.worker.call("DELETE", f"/connectors/{it.name}/offsets")
    it.stream({"snapshot.mode": "when_needed"})
    it.shows("binlog (gap)")
    it.sql(f"DO SLEEP(1); {statement}; UPDATE t SET n = 1 WHERE id = 2")
    wait_for("the new snapshot", lambda: it.copy()[1]["n"])


def dropped_helper(it: Pipeline) -> None:
    """No snapshot is offered for the tables that a swap has removed."""
    def offered() -> list[str]:
        conditions = it.worker.call("GET", f"/connectors/{it.name}/status")["connector"].get("conditions", [])
        return sorted(condition["name"] for condition in conditions)

    it.sql(TABLE)
    it.stream()
    it.sql("CREATE TABLE fresh LIKE t; RENAME TABLE t TO old, fresh TO t")
    it.shows(".old (DDL)")
    it.sql("DROP TABLE old")
    wait_for("one snapshot to be offered", lambda: offered() == ["copy-differs", "copy-unverified", "copy-unverified"])


SCENARIOS: list[Callable[[Pipeline], None]] = [
    kills, kills_once, incremental, invisible, waiting, positions, split, failover, reset, dropped_helper,
    purged_in_pause]
