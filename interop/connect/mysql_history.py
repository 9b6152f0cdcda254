"""The scenarios of `mysql_capture.py` on a server whose binlog lacks the names of columns, as by default."""

import contextlib
import os
from collections.abc import Callable, Iterator
from random import Random

from connect.mysql_edges import odd_tables
from connect.mysql_failures import TABLE
from connect.mysql_servers import Pipeline, Session
from harness.environment import IS_LONG
from harness.expectations import expect

# Types, and a value of each that is read wrongly without its signedness, character set or labels.
TYPES = [("int", "-1"), ("integer unsigned", "4294967295"), ("tinyint(3) zerofill", "255"), ("varchar(9)", "'é'"),
         ("text CHARACTER SET latin1", "'ü'"), ("char(2) COLLATE utf16_bin", "'ž'"), ("enum('b', 'é')", "'é'"),
         ("set('x', 'y', 'z') CHARSET ucs2", "'x,z'"), ("bigint COMMENT 'unsigned, first'", "-9")]


@contextlib.contextmanager
def default_metadata(it: Pipeline) -> Iterator[None]:
    it.sql(f"SET GLOBAL binlog_row_metadata = {'NO_LOG' if it.server.is_mariadb else 'MINIMAL'}")
    try:
        yield
    finally:
        it.sql("SET GLOBAL binlog_row_metadata = FULL")


def migration(random: Random, columns: dict[str, str], name: str) -> str:
    """Statements that change the table `t`. `columns` gets a value for each column besides `id`."""
    (kind, value), old = random.choice(TYPES), random.choice(list(columns))
    place = random.choice(["", "FIRST", "AFTER id"])
    match random.randrange(7) if len(columns) > 2 else 0:
        case 0:
            columns[name] = value
            return f"ALTER TABLE t ADD COLUMN {name} {kind} {place}"
        case 1:
            del columns[old]
            return f"ALTER TABLE t DROP {old}, DEFAULT CHARSET {random.choice(['latin1', 'utf8mb4'])}"
        case 2:
            other = random.choice([column for column in columns if column != old])
            columns[old], columns[other] = columns[other], columns[old]
            return f"ALTER TABLE t RENAME COLUMN {old} TO {other}, RENAME COLUMN {other} TO {old}"
        case 3:
            del columns[old]
            columns[name] = value
            return f"DELETE FROM t; ALTER TABLE t CHANGE `{old}` {name} {kind} {place}"
        case 4:
            columns[name] = value
            return (f"CREATE TABLE _t_new LIKE t; ALTER TABLE _t_new ADD {name} {kind} {place};"
                    "RENAME TABLE t TO _t_old, _t_new TO t; DROP TABLE _t_old")
        case 5:
            return "CREATE TABLE IF NOT EXISTS t (other int)"
    columns.clear()
    columns[name] = value
    return f"DROP TABLE t; CREATE TABLE IF NOT EXISTS t ({name} {kind}, id int, PRIMARY KEY (id))"


def history(it: Pipeline) -> None:
    """Each row has the columns of its time, also if the connector restarts and is behind many migrations."""
    random, columns, expected = Random(int(os.environ.get("SEED") or 1)), {"n": "1", "note": "'é'"}, []
    with default_metadata(it), Session(it.server.port, it.name) as session:
        session(TABLE)
        it.stream({"table.include.list": f"{it.name}.t,{it.name}.zz_marks", "skipped.operations": "d"})
        for number in range(120 if IS_LONG else 24):
            if number % 12 == 4:
                it.stop()
            session(migration(random, columns, f"c{number}"))
            session(f"INSERT INTO t (id, {', '.join(columns)}) VALUES ({number}, {', '.join(columns.values())})")
            names = ["id", *columns]
            row = session(f"SELECT {', '.join(names)} FROM t WHERE id = {number}")[0]
            expected.append(dict(zip(names, row, strict=True)))
            if number % 12 == 11:
                it.stream()
    rows = [event["after"] for event in it.events()]
    expect(rows == expected, str([pair for pair in zip(rows, expected, strict=False) if pair[0] != pair[1]][:2]))
    expect(len({record.key for record in it.reader("t").read_to_end()}) == len(rows), "rows lack their key")
    expect("(history)" not in str(it.task()), str(it.task()))


def unknown_history(it: Pipeline) -> None:
    """A history is not used at another position, and DDL outside the binlog is reported."""
    with default_metadata(it):
        it.sql("CREATE TABLE t (id int PRIMARY KEY, a int, b int)")
        it.stream()
        it.sql("SET sql_log_bin = 0; ALTER TABLE t CHANGE b c int; SET sql_log_bin = 1; INSERT INTO t VALUES (1, 1, 2)")
        it.shows("t (history)")
        it.catch_up()
        earlier = {key: value for key, value in it.offset().items() if key != "vltava_history"}
        it.sql("INSERT INTO t VALUES (2, 1, 2); ALTER TABLE t MODIFY a int AFTER c")
        it.catch_up()
        it.stop()
        moved = {"partition": {"server": it.name}, "offset": it.offset() | earlier}
        it.worker.call("PATCH", f"/connectors/{it.name}/offsets", {"offsets": [moved]})
        it.start()
        it.fails("binlog_row_metadata = FULL")
    rows = [event["after"] for event in it.events()]
    expect(rows == [{"id": row, "a": 1, "c": 2} for row in (1, 2)], str(rows))


def odd_tables_without_names(it: Pipeline) -> None:
    """Unusual keys, labels and hidden columns need no names in the binlog either."""
    with default_metadata(it):
        odd_tables(it)


SCENARIOS: list[Callable[[Pipeline], None]] = [unknown_history, odd_tables_without_names]
