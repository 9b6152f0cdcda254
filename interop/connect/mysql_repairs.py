"""The scenarios of `mysql_capture.py` in which `auto.repair` reads tables again, or would."""

import json
import threading
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from connect.mysql_failures import purge
from connect.mysql_servers import Pipeline, Session
from harness.expectations import expect
from harness.waiting import wait_for

END = "__vltava.read"


def await_reads(it: Pipeline, table: str, count: int = 1) -> list[Any]:
    """Waits for the end of this many reads, and returns the table's other events."""
    def values() -> list[Any]:
        it.details()
        return [json.loads(record.value) for record in it.reader(table).read() if record.value]

    found = wait_for(f"{count} reads of {table}", values, until=lambda found: found.count(END) >= count)
    return [value for value in found if value != END]


def repaired(it: Pipeline) -> None:
    """A purged binlog and a dropped database cause reads. A renamed column or table keeps its exclusion."""
    it.sql("CREATE TABLE t (id int PRIMARY KEY, ssn text); INSERT INTO t VALUES (1, 'secret'), (2, 'secret')")
    it.stream({"auto.repair": "true", "snapshot.mode": "when_needed", "column.exclude.list": r".*\.t\.ssn"})
    it.stop()
    it.sql("DELETE FROM t WHERE id = 1")
    purge(it)
    it.stream()
    await_reads(it, "t")
    await_reads(it, "zz_marks")

    it.sql(f"""DROP DATABASE {it.name}; CREATE DATABASE {it.name}; USE {it.name};
               CREATE TABLE t (id int PRIMARY KEY, ssn text); INSERT INTO t VALUES (3, 'secret')""")
    await_reads(it, "t", 2)
    it.sql("ALTER TABLE t RENAME COLUMN ssn TO tax_id")
    rows = [event["after"] for event in await_reads(it, "t", 3) if event["source"]["snapshot"] == "incremental"]
    expect(rows == [{"id": 2}, {"id": 3}, {"id": 3}], str(rows))
    it.shows("tax_id (renamed)")
    expect("(gap)" not in str(it.task()), str(it.task()))

    it.sql("RENAME TABLE t TO u")
    rows = [event["after"] for event in await_reads(it, "u")]
    expect(rows == [{"id": 3}], str(rows))


def restored(it: Pipeline) -> None:
    """A restore that the binlog lacks causes a read. A rebuild that it has causes none."""
    table = "CREATE TABLE {0} (id int PRIMARY KEY); INSERT INTO {0} VALUES ({1})"
    it.sql(f"{table.format('t', 1)}; {table.format('kept', 1)}")
    it.stream({"auto.repair": "true"})
    it.stop()
    # Creation times have whole seconds.
    it.sql(f"""DO SLEEP(1); OPTIMIZE TABLE kept; ALTER TABLE kept FORCE; {table.format('new', 1)};
               SET sql_log_bin = 0; DROP TABLE t; {table.format('t', 2)}; DO SLEEP(2)""")
    it.stream()
    rows = [event["after"] for event in await_reads(it, "t")]
    expect(rows == [{"id": 1}, {"id": 2}], str(rows))
    # The tables are read in the order of their names.
    expect(len(it.events("kept")) == len(it.events("new")) == 1, "a table with logged DDL was read")


def dropped(it: Pipeline) -> None:
    """A table that is dropped as its read begins has no difference. A new default of a key causes a read."""
    it.sql("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE u LIKE t; INSERT INTO t VALUES (1)")
    it.stream({"auto.repair": "true"})
    waiting = "SELECT 1 FROM information_schema.processlist WHERE user = 'capture' AND state LIKE '%metadata lock'"
    with Session(it.server.port, it.name) as session:
        session("TRUNCATE t; LOCK TABLES t WRITE")
        wait_for("the read", lambda: it.sql(waiting), max_delay=0.1)
        session("DROP TABLE t; UNLOCK TABLES; ALTER TABLE u ALTER id SET DEFAULT 0")
    await_reads(it, "u")
    expect("has not read" not in str(it.task()), str(it.task()))


def busy_log(it: Pipeline) -> None:
    """A table without a key is read beside its writers, and the other tables get no lock."""
    def write() -> None:
        with Session(it.server.port, it.name) as session:
            while not is_done.is_set():
                session("INSERT INTO log (n) VALUES (1); DO SLEEP(0.002)")

    def flushes() -> list[Any]:
        return it.sql("SHOW GLOBAL STATUS LIKE 'Com_flush'")

    it.sql("CREATE TABLE log (n int); INSERT INTO log VALUES (0)")
    it.stream({"auto.repair": "true"})
    before = flushes()
    is_done = threading.Event()
    it.sql("ALTER TABLE log ADD level int NOT NULL DEFAULT 3")
    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(write) for _ in range(2)]
        try:
            events = await_reads(it, "log")
        finally:
            is_done.set()
    for writer in writers:
        writer.result()
    levels = Counter(event["after"]["level"] for event in events if event["source"]["snapshot"] == "incremental")
    expect(list(levels) == [3] and flushes() == before, f"{levels} {flushes()}")


def indexes(it: Pipeline) -> None:
    """Without a primary key, only an index that changes the events' key stops a strict task."""
    it.sql("CREATE TABLE t (a int NOT NULL, b int, KEY plain (b)); CREATE TABLE u (a int NOT NULL, KEY plain (a))")
    it.stream({"inexact.copy.handling.mode": "strict"})
    it.sql("INSERT INTO t VALUES (1, 1); DROP INDEX plain ON t; DROP INDEX plain ON u; ALTER TABLE t MAX_ROWS = 9")
    it.catch_up()
    expect("(DDL)" not in str(it.task()) and "t (key)" not in str(it.task()), str(it.task()))
    it.sql("INSERT INTO t VALUES (2, 2); CREATE UNIQUE INDEX one ON t (a)")
    it.fails("indexes.t: DDL may have changed")


SCENARIOS: list[Callable[[Pipeline], None]] = [dropped, busy_log]
