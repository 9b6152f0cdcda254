"""Generated calls of the functions give DuckDB's results, and a call that cannot be answered fails with its reason."""

import random
from datetime import UTC, datetime
from decimal import Decimal

import duckdb
import pytest

from harness.environment import IS_LONG
from sql.support import SEED, START_MS, Record, to_json

ROWS = 300
ROUNDS = 30 if IS_LONG else 2
COLUMNS = {"id": "BIGINT", "kind": "BIGINT", "n": "BIGINT", "amount": "DECIMAL(12, 2)", "x": "DOUBLE", "line": "TEXT",
           "ms": "BIGINT"}
ZONES = ["UTC", "Europe/Prague", "Asia/Kolkata", "America/New_York"]
UNITS = ["millisecond", "second", "minute", "hours", "day", "WEEK", "month", "quarter", "year"]


def generate_row(chance, number):
    words = ["GET", "get", "/a/b", "/", "200", "5ms", "ab", "aab", "a.b", "→", "", "\n"]
    row = {"n": chance.choice([chance.randrange(-9, 9), chance.randrange(10**9)]),
           "amount": Decimal(chance.randrange(-10**4, 10**6)).scaleb(-2),
           "x": chance.choice([chance.uniform(-1, 1), chance.lognormvariate(3, 2), 0.5]),
           "line": " ".join(chance.choices(words, k=chance.randrange(6))),
           "ms": START_MS + chance.randrange(-10**11, 10**11)}
    # The last kind has a single row.
    kind = chance.randrange(6) if number else 6
    return {"id": number, "kind": kind, **{name: None if chance.random() < 0.1 else it for name, it in row.items()}}


@pytest.fixture(scope="module")
def judge(sql):
    chance = random.Random(SEED)
    rows = [generate_row(chance, number) for number in range(ROWS)]
    sql.fill("t", [Record(None, to_json(row)) for row in rows])
    database = duckdb.connect()
    database.execute(f"CREATE TABLE t ({', '.join(f'{name} {kind}' for name, kind in COLUMNS.items())})")
    database.executemany(f"INSERT INTO t VALUES ({', '.join('?' * len(COLUMNS))})", [[*it.values()] for it in rows])
    return database


def compare(sql, judge, calls, rest):
    """A call is a text for both, or a pair of ours and DuckDB's."""
    pairs = [(it, it) if isinstance(it, str) else it for it in calls]
    found = sql.rows(f"SELECT {', '.join(ours for ours, _ in pairs)} FROM t {rest}")
    expected = judge.execute(f"SELECT {', '.join(theirs for _, theirs in pairs)} FROM t {rest}").fetchall()
    assert len(found) == len(expected) > 0
    for number, rows in enumerate(zip(found, expected, strict=True)):
        for (call, _), ours, theirs in zip(pairs, *rows, strict=True):
            where = f"{call} in row {number}, with seed {SEED}"
            if isinstance(theirs, float):
                assert ours is not None and float(ours) == pytest.approx(theirs, rel=1e-10, abs=1e-12), where
            else:
                assert ours == theirs, where


def aggregates(chance):
    for column in ("n", "amount", "x"):
        fraction = chance.choice([0, 1, 0.5, 0.99, chance.randrange(100) / 100])
        # DuckDB cuts an interpolated decimal to its column's places, and PostgreSQL does not.
        double = f"CAST({column} AS DOUBLE)"
        yield f"median({column})", f"median({double})"
        for name in ("percentile", "quantile"):
            yield f"{name}_cont({column}, {fraction})", f"quantile_cont({double}, {fraction})"
            yield f"{name}_disc({column}, {fraction})", f"quantile_disc({column}, {fraction})"
        for name in ("stddev", "stddev_samp", "stddev_pop", "variance", "var_samp", "var_pop"):
            yield f"{name}({column})", f"{name}({column})"
        yield f"total({column})", f"sum(coalesce({double}, 0))"


@pytest.mark.parametrize("round_number", range(ROUNDS))
def test_aggregates_of_groups_and_windows(sql, judge, round_number):
    chance = random.Random(f"{SEED} {round_number}")
    compare(sql, judge, list(aggregates(chance)), "GROUP BY kind ORDER BY kind")

    window = f"OVER (PARTITION BY kind % 2 ORDER BY id ROWS {chance.choice([1, 4, 90])} PRECEDING)"
    calls = [(f"{ours} {window}", f"{theirs} {window}") for ours, theirs in aggregates(chance)]
    compare(sql, judge, calls, "ORDER BY id")


def test_mathematics(sql, judge):
    calls = ["pi()", "mod(n, 7)", "mod(n, kind - 3)", "mod(amount, 0.1)", "mod(x, 0.7)", "power(x, 2)", "pow(2, kind)",
             "atan2(x, n)", "log(2, abs(x))", "asin(sin(x))", "acos(cos(x))", "exp(ln(abs(x)))",
             "least(n, kind)", "least(x, NULL)", "greatest(line, 'a')", "trunc(amount, 1)", "trunc(n, -2)",
             "round(amount * 3, 1)", "greatest(n, amount, 3)"]
    for column in ("n", "amount", "x"):
        anywhere = ["abs", "sign", "floor", "ceil", "ceiling", "trunc", "cbrt", "sin", "cos", "tan", "atan", "degrees",
                    "radians"]
        calls += [f"{name}({column})" for name in anywhere]
        calls += [f"{name}(abs({column}) + 0.25)" for name in ("sqrt", "ln", "log", "log10", "log2")]
    compare(sql, judge, calls, "ORDER BY id")


@pytest.mark.parametrize("round_number", range(ROUNDS))
def test_text(sql, judge, round_number):
    chance = random.Random(f"{SEED} {round_number}")
    atoms = ["a", "b", ".", r"\d", r"\w", r"\s", "[^ ]", "get", "/", r"\.", "(?:a|ab)", "→"]

    def piece():
        return chance.choice(atoms) + chance.choice(["", "", "+", "*", "?", "+?", "{2}"])

    calls = []
    for _ in range(8):
        pattern = f"'{chance.choice(['', '', '^'])}({piece()}){piece()}{chance.choice(['', '', '$'])}'"
        flags = chance.choice(["c", "i", "s"])
        matches = f"regexp_matches(line, {pattern}, '{flags}')"
        part = f"split_part(line, '{chance.choice([' ', '/', 'a', ' a'])}', {chance.choice([-3, -1, 1, 2, 4])})"
        calls += [
            matches, part, (f"regexp_like(line, {pattern}, '{flags}')", matches),
            (f"line REGEXP {pattern}", f"regexp_matches(line, {pattern})"),
            (f"regexp_substr(line, {pattern})",
             f"if(regexp_matches(line, {pattern}), regexp_extract(line, {pattern}), NULL)"),
            f"regexp_full_match(line, {pattern})", f"regexp_extract(line, {pattern}, 1, '{flags}')",
            rf"regexp_replace(line, {pattern}, '<\1|\0$1\\>')", f"regexp_replace(line, {pattern}, '-', 'g{flags}')",
        ]
    compare(sql, judge, calls, "ORDER BY id")


@pytest.mark.parametrize("zone", ZONES)
def test_date_trunc(sql, judge, zone):
    """DuckDB gets the zone's clock, and its result is compared with the clock in ours."""
    def clock(text):
        return text and datetime.fromisoformat(text).replace(tzinfo=None)

    argument = "" if zone == "UTC" else f", '{zone}'"
    found = sql.rows(f"SELECT {', '.join(f'date_trunc({it!r}, ms{argument})' for it in UNITS)} FROM t ORDER BY id")
    local = f"timezone('{zone}', timezone('UTC', epoch_ms(ms)))"
    calls = ", ".join(f"CAST(date_trunc('{it}', {local}) AS TIMESTAMP)" for it in UNITS)
    assert [tuple(map(clock, row)) for row in found] == judge.execute(f"SELECT {calls} FROM t ORDER BY id").fetchall()


@pytest.mark.parametrize(("call", "expected"), [
    ("date_trunc('month', '2026-03-31T22:30:00Z', 'Europe/Prague')", "2026-04-01T00:00:00+02:00"),
    ("greatest('2026-01-01T12:00:00+05:00', '2026-01-01T08:00:00Z')", "2026-01-01T08:00:00Z"),
    ("greatest(3, 2.5) / 2", Decimal("1.5")),
    ("percentile_disc(9007199254740993, 0.5)", 9007199254740993),
    ("median(column1) FROM (VALUES (1.01), ('1.02'))", Decimal("1.015")),
    ("duration('9.500s') || ' ' || duration('-0.000250s') || ' ' || duration('1h30m')", "9500 -0.25 5400000"),
    ("split_part('a,b', '', 1)", "a,b"),
])
def test_what_duckdb_does_not_judge(sql, call, expected):
    assert sql.rows(f"SELECT {call}") == [(expected,)]


@pytest.mark.parametrize(("call", "message"), [
    *((f"{name}(line) FROM t", "not a number") for name in ("median", "stddev", "total", "abs", "sign")),
    ("percentile_cont(n, 99) FROM t", "a fraction from 0 to 1"),
    ("percentile_cont(0.5, kind / 10.0) FROM t", "the same for all rows"),
    ("ln(-1)", "not defined"),
    ("greatest(n, line) FROM t", "different types"),
    ("split_part('a', ',', 0)", "the first part is 1"),
    ("date_trunc('fortnight', 0)", "'quarter'"),
    ("regexp_like('a', '(')", "not a valid regular expression: unclosed group"),
    ("regexp_full_match('ab', 'a)(b')", "not a valid regular expression"),
    ("regexp_like('a', 'a', 'g')", "the flags are"),
    ("regexp_extract('a', '(a)', 2)", "the number of a group"),
    (r"regexp_replace('a', 'a', '\1')", "the number of a group"),
    ("regexp_like('a', '(a{1000}){1000}')", "the pattern is too large"),
    ("regexp_replace(hex(zeroblob(500)), '', hex(zeroblob(50000)), 'g')", "longer than 32 MiB"),
])
def test_errors(sql, judge, call, message):
    assert message in sql.error(f"SELECT {call}")


def test_a_zone_that_converts_nothing_gets_a_warning(sql):
    noon = datetime(2026, 1, 1, 12, tzinfo=UTC)
    done = sql.run(f"SELECT strftime('%H', '{noon:%F %T}', 'Europe/Prague') AS hour", "--json")
    assert done.stdout == '{"hour":"12"}\n' and "give epoch_ms(TIME) instead" in done.stderr
    assert sql.rows(f"SELECT strftime('%H', epoch_ms('{noon:%F %T}'), 'Europe/Prague')") == [("13",)]
