"""Generated values of each type, and generated queries about them that a judge with its own types answers too."""

import random
import re
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, NamedTuple

from harness.expectations import expect
from sql.support import Row, Sql, comparable, parse_rows

EPOCH = datetime(1970, 1, 1)
NUMBERS = ("int", "long", "double", "decimal")
TYPES = (*NUMBERS, "boolean", "string", "date", "timestamp", "time", "duration")
# An error is an acceptable answer, but not the usual one.
MAX_ERROR_SHARE = 0.1


class Column(NamedTuple):
    kind: str
    # The expression in Vltava's statement, and in the judge's.
    ours: str
    theirs: str


class Question(NamedTuple):
    ours: str
    theirs: str


def value_of(chance: random.Random, kind: str) -> Any:
    """Some values repeat, and times have fractions of each length."""
    size = chance.choice([3, 300, 10**7])
    number = chance.randrange(-size, size)
    fraction = timedelta(microseconds=chance.choice([0, 0, 500_000, 1]))
    values = {
        "int": number, "long": number * 1000, "double": number / 4, "decimal": Decimal(number).scaleb(-2),
        "boolean": number > 0, "string": chance.choice(["", "tea", "Béla", f"item {number}"]),
        "date": date(1970, 1, 1) + timedelta(days=int(number / 100) + number % 3),
        "timestamp": EPOCH + timedelta(seconds=number * 100) + fraction,
        "time": (EPOCH + timedelta(seconds=number) + fraction).time(),
        "duration": timedelta(seconds=int(number / 200) + number % 3) + fraction,
    }
    return values[kind]


def literal(value: object) -> str:
    """A value in SQL that DuckDB, PostgreSQL and MySQL read. Vltava reads it too, except for a duration."""
    if value is None:
        return "NULL"
    if isinstance(value, timedelta):
        return f"INTERVAL '{seconds_of(value)} seconds'"
    return f"'{value}'" if isinstance(value, str | date | time) else str(value)


def seconds_of(duration: timedelta) -> Decimal:
    return Decimal(duration // timedelta(microseconds=1)).scaleb(-6)


def question(chance: random.Random, columns: Sequence[Column], tables: Question) -> Question:
    """`tables` has the FROM clauses. Their rows have a unique `id`."""
    column = chance.choice(columns)
    number = chance.choice([it for it in columns if it.kind in NUMBERS] or [Column("int", "id", "id")])
    bound = value_of(chance, column.kind)
    operator = chance.choice(["<", "<=", "=", "<>", ">=", ">"])
    templates = [
        "SELECT id, {x}, {n} FROM {table}",
        f"SELECT id FROM {{table}} WHERE {{x}} {operator} {{bound}}",
        f"SELECT count({{n}}), sum({{n}}), sum({{n}} * 3) FROM {{table}} WHERE {{x}} {operator} {{bound}}",
        "SELECT {x}, count(*), sum({n}) FROM {table} GROUP BY 1",
        "SELECT id, {x} FROM {table} WHERE {x} IS NOT NULL ORDER BY {x} DESC, id LIMIT 7",
        "SELECT count({x}), count(DISTINCT {x}) FROM {table}",
    ]
    if column.kind != "boolean":
        templates.append("SELECT min({x}), max({x}) FROM {table}")
    if column.kind in ("date", "timestamp"):
        templates.append("SELECT {day}, count(*) FROM {table} GROUP BY 1")
    if column.kind == "timestamp":
        templates.append("SELECT id FROM {table} WHERE {x} >= {second}")
    template = chance.choice(templates)

    second = literal(value_of(chance, "timestamp").replace(microsecond=0))
    our_bound = f"'{seconds_of(bound)}s'" if isinstance(bound, timedelta) else literal(bound)
    return Question(
        template.format(x=column.ours, n=number.ours, table=tables.ours, bound=our_bound, day=f"date({column.ours})",
                        second=f"epoch_ms({second})"),
        template.format(x=column.theirs, n=number.theirs, table=tables.theirs, bound=literal(bound),
                        day=f"CAST({column.theirs} AS DATE)", second=second))


def plain(value: Any) -> Any:
    """One form for a time, whether it is Vltava's text or a driver's object. A time of day is its length."""
    if isinstance(value, str):
        if re.fullmatch(r"-?\d+(\.\d+)?s", value):
            return timedelta(microseconds=int(Decimal(value[:-1]).scaleb(6)))
        for pattern, kind in [(r"\d{4}-\d\d-\d\d", date), (r"\d{4}-.*T.*", datetime), (r"\d\d:\d\d:.*", time)]:
            if re.fullmatch(pattern, value):
                return plain(kind.fromisoformat(value))  # type: ignore[attr-defined]
    if isinstance(value, datetime) and value.tzinfo:
        return value.astimezone(UTC).replace(tzinfo=None)
    return datetime.combine(EPOCH, value) - EPOCH if isinstance(value, time) else value


def plain_rows(rows: Iterable[Sequence[Any]]) -> Counter[Row]:
    return comparable([plain(it) for it in row] for row in rows)


def check(sql: Sql, judge: Callable[[str], Iterable[Sequence[Any]]], questions: Sequence[Question]) -> None:
    """Each question gets the judge's answer or an error."""
    errors = []
    for ours, theirs in questions:
        done = sql.run(ours, "--json")
        if done.returncode != 0:
            expect(done.returncode in (1, 2) and "error" in done.stderr, f"{ours} has crashed: {done.stderr}")
            errors.append(f"{ours}: {done.stderr}")
            continue
        found = plain_rows(parse_rows(done.stdout.splitlines()))
        expected = plain_rows(judge(theirs))
        expect(found == expected, f"{ours} has {list(found - expected)[:3]} and lacks {list(expected - found)[:3]}")
    print(*errors, sep="\n")
    expect(len(errors) <= MAX_ERROR_SHARE * len(questions), f"{len(errors)} queries have failed: {errors[:3]}")
