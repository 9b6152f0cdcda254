"""A query gives the right answer or fails with a remedy, and it can only read."""

import json
import struct
import subprocess
from decimal import Decimal

import pytest

from harness.environment import VLTAVA
from sql.support import START_MS, Record


@pytest.fixture(scope="module", autouse=True)
def topics(sql):
    values = ['{"amount": 10, "code": "9", "ok": true, "inner": {"n": 0.1, "long": 0.12345678901234567891}}',
              '{"amount": 2.50, "code": "100", "ok": false, "inner": {"n": 0.2}}', None]
    sql.fill("shop.sales", [Record(f"k{number}", value) for number, value in enumerate(values)])
    sql.fill("odd", [Record(None, it) for it in ['{"n": 1, "x": 1}', '{"n": 2}', '{"n": "n/a"}', '{"n": 1e999}', "{"]])
    sql.fill("wide-numbers", [Record(None, '{"n": 12345678901234.56, "big": 18446744073709551615}')])
    sql.fill("binary", [Record(struct.pack(">q", 1_767_225_600_000), struct.pack(">d", 1.5))])
    sql.fill("many", [Record(str(number), json.dumps({"n": number, "pad": "x" * 100})) for number in range(20_000)])


@pytest.mark.parametrize(("text", "expected"), [
    ('SELECT amount / 4 FROM "shop.sales"', [(Decimal("2.5"),), (Decimal("0.625"),), (None,)]),
    ("""SELECT sum("inner" ->> 'n'), sum(code), 0.1 + 0.2 FROM "shop.sales" """,
     [(Decimal("0.3"), 109, Decimal("0.3"))]),
    ('SELECT ok, _key FROM "shop.sales" WHERE _offset = 1', [(False, "k1")]),
    ('SELECT max(n) FROM "wide-numbers"', [(Decimal("12345678901234.56"),)]),
    ("SELECT _key, _value FROM binary", [(1_767_225_600_000, {"base64": "P/gAAAAAAAA="})]),
    ("SELECT * FROM (SELECT date(1767225600000) AS date)", [("2026-01-01",)]),
    ("SELECT count(*) FROM odd", [(5,)]),
    ("SELECT n FROM many WHERE _offset BETWEEN 19998 AND 30000 AND _partition = 0", [(19_998,), (19_999,)]),
    ("SELECT count(*) FROM many a JOIN many b ON b._key = a.n", [(20_000,)]),
    ("""SELECT sum(value) FROM "shop.sales", json_each("inner") WHERE key = 'n'""", [(Decimal("0.3"),)]),
])
def test_answers(sql, text, expected):
    assert sql.rows(text) == expected


@pytest.mark.parametrize(("text", "message"), [
    ('SELECT amont FROM "shop.sales"', "there is no column amont; did you mean amount?"),
    ('SELECT * FROM "shop.sales" WHERE code = "nine hundred"', "Text needs single quotes"),
    ("SELECT * FROM shop.sales", 'double quotes: "shop.sales"'),
    ("SELECT * FROM wide-numbers", 'double quotes: "wide-numbers"'),
    ("SELECT * FROM mayn", 'there is no topic mayn; did you mean "many"?'),
    ('SELECT * FROM "shop.sales" WHERE code > 50', "write CAST(code AS REAL)"),
    ("""SELECT * FROM "shop.sales" WHERE ok = 'true'""", "true or false, without quotes"),
    ("SELECT * FROM many WHERE _timestamp > '2026-01-01'", "epoch_ms("),
    ("SELECT * FROM many WHERE _timestamp > datetime('now', '-1 hour')", "ago('15m')"),
    ("SELECT * FROM many WHERE pad > ago('1h')", "epoch_ms(pad)"),
    ("SELECT /* it's */ CAST(n AS DECIMAL(10, 2)) / 100 FROM many", "SQLite has no type DECIMAL"),
    ("SELECT * FROM many JOIN archive.many", 'double quotes: "archive.many"'),
    (f"SELECT {'(' * 1000}1{')' * 1000}", "ecursion"),
    ("SELECT zeroblob(20000000), zeroblob(20000000)", "longer than 32 MiB"),
    ("SELECT CAST(_timestamp AS DATE) FROM many", "SQLite has no type DATE"),
    ("SELECT date(pad) FROM many", "is not a time"),
    ("SELECT sum(pad) FROM many", "sum: a value is not a number"),
    ("SELECT sum(n) FROM odd", "cannot read n at offset 2 of odd-0: it is text"),
    ("SELECT x FROM odd", "cannot read _value at offset 4 of odd-0"),
    ('SELECT big FROM "wide-numbers"', "an integer beyond 64 bits; --text COLUMN"),
    ("""SELECT "inner" ->> 'long' FROM "shop.sales" """, "more digits than a double keeps"),
    ("SELECT extract(hour FROM m._timestamp) FROM many m", "strftime('%H'"),
    ("SELECT 1; SELECT 2", "one statement at a time"),
    ("SELECT :other", "there is no parameter :other"),
    ("ATTACH 'file' AS other", "only SELECT is allowed"),
    ("PRAGMA hard_heap_limit = 1", "only SELECT is allowed"),
    ("CREATE TABLE other (x)", "only SELECT is allowed"),
    ("DELETE FROM many", "only SELECT is allowed"),
    ("VACUUM INTO 'file'", "only SELECT is allowed"),
    ("SELECT load_extension('file')", "only SELECT is allowed"),
    ("SELECT zeroblob(1000000000) || 'x'", "longer than 32 MiB"),
])
def test_errors(sql, text, message):
    assert message in sql.error(text)


def test_unreadable_values_can_be_text_or_skipped(sql):
    assert sql.rows('SELECT big FROM "wide-numbers"', "--text", "big") == [("18446744073709551615",)]
    done = sql.run("SELECT sum(n) AS n FROM odd", "--skip-errors", "--csv")
    assert done.stdout == '"n"\n3.0\n'
    assert "skipped 3 records; cannot read n at offset 2" in done.stderr


def test_times_and_numbers_in_text_do_not_mislead(sql):
    sql.fill("texts", [Record(None, json.dumps({"at": f"2026-01-31T{hour:02}:30:00Z", "in": {"n": hour}}))
                       for hour in (6, 23)])
    sql.fill("forms", [Record(None, json.dumps({"at": f"2026-01-31{it}"}))
                       for it in ("T06:30:00.5Z", "T06:30:00Z", " 07:30:00+01:00")])
    assert sql.rows("SELECT count(*) FILTER (WHERE at > '2026-01-31 12:00') FROM texts") == [(1,)]
    assert sql.rows("SELECT max(at), count(DISTINCT at) FROM forms") == [("2026-01-31T06:30:00.5Z", 2)]
    assert sql.rows("SELECT count(*) FROM texts JOIN forms USING (at)") == [(2,)]
    assert sql.rows("SELECT date(at, 'Europe/Prague'), strftime('%H', at, 'Europe/Prague') FROM texts") == [
        ("2026-01-31", "07"), ("2026-02-01", "00")]
    assert sql.rows("""SELECT count(*) FROM texts WHERE "in" ->> 'n' = '6'""") == [(1,)]
    for text, warning in [("SELECT date(time_bucket('1d', at, 'Europe/Prague')) FROM texts", "date gives UTC"),
                          ("SELECT time_bucket('1d', 1700000000)", "multiply seconds by 1000"),
                          ('SELECT max(code) FROM "shop.sales"', "CAST(code AS REAL) sorts as a number")]:
        assert warning in sql.run(text).stderr


def test_a_time_range_that_empties_a_joined_table_gets_a_warning(sql):
    sql.fill("recent", [Record("k0", '{"n": 1}', START_MS + 60_000)])
    join = 'SELECT count(amount) FROM recent LEFT JOIN "shop.sales" USING (_key)'
    assert "shop.sales has no records between" in sql.run(join, "--from", str(START_MS + 1)).stderr
    assert not sql.run(join, "--from", str(START_MS)).stderr


def test_older_records_have_the_newest_defaults(sql, folder):
    day = {"name": "day", "type": {"type": "int", "logicalType": "date"}, "default": 1}
    fields = [{"name": "cents", "type": "int"}, {"name": "qty", "type": "int", "default": 1}, day]
    # During a deployment, a producer with the old schema may write last.
    old = (1, '{"cents": 5}')
    for count, value in [old, (3, '{"cents": 7, "qty": 2, "day": "2026-01-31"}'), old]:
        file = folder / "sale.avsc"
        file.write_text(json.dumps({"type": "record", "name": "Sale", "fields": fields[:count]}))
        arguments = [VLTAVA, "produce", "evolved", "--schema", file, "--registry", sql.registry, "-b", sql.node.address]
        subprocess.run(arguments, input=value, text=True, check=True)
    assert sql.rows("SELECT sum(cents * qty), min(day) FROM evolved") == [(24, "1970-01-02")]


def test_an_overflow_gets_a_warning(sql):
    assert "exceeds 64 bits" in sql.run("SELECT sum(n * 9007199254740993) FROM many WHERE _offset = 2000").stderr


def test_a_join_keeps_only_the_rows_within_its_constant_bounds(sql):
    join = ("SELECT count(a.pad || b.pad) FROM many a JOIN many b USING (n) "
            "WHERE a._offset < 100 AND b._offset < 50 + 50")
    assert sql.rows(join, "--max-memory", "1MiB") == [(100,)]


def test_limits_name_their_flags(sql):
    assert "--max-memory" in sql.error("SELECT a.pad, b.pad FROM many a JOIN many b USING (n)", "--max-memory", "1MiB")
    assert "@latest; raise --max-memory" in sql.error('SELECT count(*) FROM "many@latest"', "--max-memory", "1MiB")
    endless = ("WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r) "
               "SELECT hex(randomblob(500)) FROM r ORDER BY 1")
    assert "--max-disk" in sql.error(endless, "--max-disk", "1MiB")
    wide = "SELECT " + ", ".join(f"length(printf('%.*c', {900_000 + it}, 'x'))" for it in range(400))
    assert "for computed values" in sql.error(wide, "--max-memory", "1MiB")


def test_star_and_describe_show_the_fields(sql):
    assert sql.run('SELECT * FROM "shop.sales" LIMIT 1').stdout.split()[:8] == [
        "_timestamp", "_key", "amount", "code", "ok", "inner", "2026-01-01T00:00:00.000Z", "k0"]
    columns = json.loads(sql.run("--describe", "shop.sales", "--json").stdout)["columns"]
    assert [(it["name"], it["type"]) for it in columns[:4]] == [
        ("amount", "real"), ("code", "text"), ("ok", "boolean"), ("inner", "json")]


def test_star_warns_of_a_field_that_the_sample_lacks(sql):
    sql.fill("rare", [Record(None, '{"a": 1, "b": 2}' if it == 1_000 else '{"a": 1}') for it in range(2_000)])
    assert "* leaves out the field b" in sql.run("SELECT * FROM rare").stderr
    assert sql.rows("SELECT sum(_value ->> 'b') FROM rare") == [(2,)]
