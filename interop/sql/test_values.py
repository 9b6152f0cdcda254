"""Without a schema, a query invents no value: it is right, or it fails or warns with the record and the way on."""

import json
import time
from decimal import Decimal

import pytest

from connect.servers import Worker
from harness.topics import create_topic
from harness.waiting import wait_for
from sql.support import START_MS, Record
from sql.test_standing import WORKER_SETTINGS, written


def records(values):
    return [Record(None, json.dumps(value), START_MS + number) for number, value in enumerate(values)]


@pytest.fixture(scope="module", autouse=True)
def topics(sql):
    amounts = ["7.00", "n/a", "5000.00", "n/a"]
    sql.fill("pay", records({"shop": f"s{number % 2}", "amount": amount, "in": {"amount": amount}}
                            for number, amount in enumerate(amounts)))
    times = [time.time() - age for age in (9_000, 5_000, 60, 30)]
    sql.fill("clocks", records({"ts": it, "in": {"ts": int(it)}, "micros": int(it * 1e6),
                                "at": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(it))} for it in times))
    sql.fill("visits", records([{"who": {"id": "42"}, "data": {"status": "paid", "order": {"lines": [1, 2]}}}]))
    sql.fill("users", records([{"who": {"id": 42, "score": 0.1 + 0.2}}]))


@pytest.mark.parametrize(("text", "expected"), [
    ("SELECT sum(try_cast(amount AS REAL)), count(try_cast(\"in\" ->> 'amount' AS INTEGER)) FROM pay", [(5007, 2)]),
    ("SELECT amount * 2 FROM pay WHERE shop = 's0'", [(14,), (10_000,)]),
    ("SELECT count(*) FROM clocks WHERE 1000 * ts > ago('1h') AND micros / 1000.0 > ago('1h')", [(2,)]),
    ("SELECT count(*) FROM clocks WHERE at > ago('1h')", [(2,)]),
    ("SELECT count(*) FROM visits v JOIN users u ON v.who ->> 'id' = u.who ->> 'id'", [(1,)]),
    ("SELECT count(*) FROM visits, json_each(data -> 'order.lines') WHERE data -> 'status' = 'paid'", [(2,)]),
    ("SELECT length(json_object('a', data -> 'order')) FROM visits", [(len('{"a":{"lines":[1,2]}}'),)]),
    ("SELECT max(who ->> 'score'), max(who ->> 'score') * 1 FROM users",
     [(Decimal("0.30000000000000004"), Decimal("0.3"))]),
])
def test_answers_come_without_a_warning(sql, text, expected):
    assert sql.rows(text) == expected
    assert sql.run(text).stderr == ""


@pytest.mark.parametrize(("text", "remedy", "record"), [
    ("SELECT shop, sum(amount * 2) FROM pay GROUP BY 1", "try_cast(amount AS REAL)", "offset 1 of pay-0"),
    ("SELECT total(a) FROM (SELECT \"in\" ->> 'amount' AS a FROM pay)", "try_cast(a AS REAL)", "offset 1 of pay-0"),
    ("SELECT CAST(amount AS INT) FROM pay WHERE _offset >= 2", "try_cast(amount AS INTEGER)", "offset 3 of pay-0"),
    ("SELECT 1 FROM pay WHERE \"in\" ->> 'amount' > 1000", "write CAST(", "offset 0 of pay-0"),
    ("SELECT 1 FROM clocks WHERE ts > ago('1h')", "write 1000 * (ts)", "offset 0 of clocks-0"),
    ("SELECT 1 FROM clocks WHERE \"in\" ->> 'ts' > ago('1h')", "looks like seconds", "offset 0 of clocks-0"),
    ("SELECT 1 FROM clocks WHERE _timestamp < micros", "(micros) / 1000.0", "offset 0 of clocks-0"),
])
def test_an_error_names_the_record_and_the_way_on(sql, text, remedy, record):
    error = sql.error(text)
    assert remedy in error
    assert record in error


@pytest.mark.parametrize(("text", "warning"), [
    ("SELECT count(*) / 3 FROM pay", "divides integers"),
    ("SELECT who ->> 'id' / 5 FROM users", "divides integers"),
    ("SELECT amount, count(*) FROM pay GROUP BY shop", "amount is neither grouped nor aggregated"),
    ("SELECT data ->> 'order.line' FROM visits", "has the path 'order.line'"),
    ("SELECT 1 FROM pay ORDER BY \"in\" ->> 'amount'", "9 sorts after 10"),
    ("SELECT 1 FROM visits WHERE data ->> 'status' = 1", "an enum has the name"),
])
def test_warnings(sql, text, warning):
    done = sql.run(text)
    assert done.returncode == 0
    assert warning in done.stderr


@pytest.mark.parametrize(("text", "remedy"), [
    ("SELECT 1 FROM visits WHERE who ->> 'id' IN (SELECT who ->> 'id' FROM users)", "CAST both"),
    ('SELECT 1 FROM pay WHERE shop = "stop"', "the text 'stop', in single quotes"),
    ("SELECT position('a' IN 'ba')", "instr(TEXT, PART)"),
    ("SELECT strftime(at, '%H') FROM clocks", "the format comes first"),
    ("SELECT strftime('%b', at) FROM clocks", "no names of months"),
    ("SELECT date(at, '-1 week') FROM clocks", "'-7 days'"),
    ("SELECT time_bucket('1 month', at) FROM clocks", "date_trunc"),
    ("SELECT sum(who) FROM users", "who ->> 'NAME'"),
])
def test_errors_of_a_statement_show_the_way_on(sql, text, remedy):
    assert remedy in sql.error(text)


def test_a_field_is_not_read_for_one_that_differs_in_case(sql):
    sql.fill("cased", records([{"userId": 1}, {"userid": 2}]))
    assert "write userId_2 for the field userId" in sql.error("SELECT sum(userId) FROM cased")
    assert sql.rows("SELECT sum(userId_2) AS first, sum(userid) FROM cased") == [(1, 2)]


def test_describe_says_which_texts_are_times(sql):
    columns = json.loads(sql.run("--describe", "clocks", "--json").stdout)["columns"]
    assert {it["name"]: it["meaning"] for it in columns if it["meaning"]} == {"at": "date or time"}
    assert "text (date or time)" in sql.run("--describe", "clocks").stdout


def test_checked_columns_keep_their_names(sql):
    done = sql.run("SELECT amount+1, try_cast(amount AS REAL) FROM pay LIMIT 1", "--json")
    assert list(json.loads(done.stdout)) == ["amount+1", "try_cast(amount AS REAL)"]


def test_a_checked_bound_still_limits_the_scan(sql):
    sql.fill("broken-start", [Record(None, "{"), Record(None, '{"n": 1}'), Record(None, '{"n": 2}')])
    text = """SELECT sum(n) FROM "broken-start" WHERE _offset >= (SELECT who ->> 'id' FROM visits) - 41"""
    assert sql.rows(text) == [(3,)]


def test_only_a_new_connector_stops_at_an_invalid_value(sql, folder):
    def status(name):
        return json.dumps(worker.call("GET", f"/connectors/{name}/status"))

    text = "SELECT amount * 2 AS twice FROM pay WHERE \"in\" ->> 'amount' > 1000 OR _offset = 1"
    with Worker(folder, sql.node, "values", WORKER_SETTINGS) as worker:
        created = sql.run(text, "--every", "1m", "--from", "earliest", "--into", "new", "--connect-url", worker.url)
        assert created.returncode == 0
        wait_for("the error", lambda: "offset 0 of pay-0" in status("new"))
        assert written(sql, "new") == []

        # This is what an earlier version has stored.
        config = {**worker.call("GET", "/connectors/new/config"), "name": "old", "topic": "old"}
        del config["invalid.values"]
        create_topic(sql.node, "old")
        worker.call("PUT", "/connectors/old/config", config)
        rows = wait_for("the rows", lambda: written(sql, "old"), until=lambda found: len(found) == 2)
        assert rows == [{"twice": None}, {"twice": 10_000}]
        wait_for("the warning", lambda: status("old"), until=lambda it: "takes null" in it and "offset 1 of pay" in it)


def test_skipping_errors_covers_paths_and_times(sql):
    sql.fill("odd", [Record(None, '{"at": "2026-01-31"}'), Record(None, '{"at": ""}'), Record(None, "a line")])
    text = "SELECT count(_value ->> 'at'), count(date(_value ->> 'at')), count(epoch_ms(_value ->> 'at')) FROM odd"
    assert "a value is not" in sql.error(text)
    assert sql.rows(text, "--skip-errors") == [(2, 1, 1)]
    assert "takes null" in sql.run(text, "--skip-errors").stderr


@pytest.mark.parametrize(("text", "expected"), [
    ("SELECT sum(log2(ms)) FROM {}", 3),
    ("SELECT count(*) FROM {}, json_each(a ->> 'tags')", 2),
    ("SELECT sum(json_array_length(a ->> 'tags')) FROM {}", 2),
])
def test_a_function_names_the_record_that_it_cannot_take_or_skips_it(sql, request, text, expected):
    topic = f"tagged{request.node.callspec.indices['text']}"
    sql.fill(topic, records([{"ms": 8, "a": {"tags": ["x", "y"]}}, {"ms": -1, "a": {"tags": "x,y"}}]))
    assert f"offset 1 of {topic}-0" in sql.error(text.format(topic))
    assert sql.rows(text.format(topic), "--skip-errors") == [(expected,)]


def test_an_odd_value_does_not_change_the_order_of_the_others(sql):
    pairs = [("9ms", "9.000"), ("80ms", "0.5"), ("1.2s", "12.000")] * 3 + [("timeout", "0.004, 0.010")]
    sql.fill("retried", records({"took": took, "rt": rt, "line": f"GET took={took}"} for took, rt in pairs))
    for took in ["took", "split_part(line, '=', 2)", "regexp_extract(line, '=(.*)', 1)", "substr(line, 10)"]:
        text = f"SELECT max({took}), sum({took} > '500ms') FROM retried WHERE took <> 'timeout'"
        assert sql.rows(text) == [("1.2s", 3)]
    assert "9 sorts after 10" in sql.run("SELECT max(rt) FROM retried").stderr


def test_an_outlier_beyond_the_sample_is_not_missed(sql):
    texts = [f"0.{number % 1000:03}" for number in range(3_000)]
    texts[1_500:1_502] = ["12.345", "2.500"]
    sql.fill("outliers", records({"rt": text, "in": {"rt": text}} for text in texts))
    for text in ["SELECT max(rt) FROM outliers", "SELECT * FROM outliers ORDER BY rt DESC LIMIT 1",
                 "SELECT max(\"in\" ->> 'rt') FROM outliers"]:
        assert "9 sorts after 10" in sql.run(text).stderr
    assert sql.run("SELECT max(rt) FROM outliers WHERE _offset < 1500").stderr == ""
    for condition in ["rt > '2.000'", "rt BETWEEN '2.000' AND '9.000'"]:
        assert "offset 1500 of outliers-0" in sql.error(f"SELECT count(*) FROM outliers WHERE {condition}")


def test_the_values_of_a_log_need_no_cleaning(sql):
    lines = [("12.5ms", 1, 100), ("250\u00b5s", 2, 100), ("1.5s", 3, 100), ("900ms", 4, 2 * 10**12 + 1), ("-", "-", 1)]
    sql.fill("go-log", records({"took": took, "ms": ms, "bytes": size} for took, ms, size in lines))
    assert sql.rows('SELECT max(took), sum(took > \'200ms\') FROM "go-log"') == [("1.5s", 2)]
    assert sql.rows('SELECT sum(try_cast(ms AS INTEGER)), count(*) FROM "go-log"') == [(10, 5)]
    assert sql.rows('SELECT count(*) FROM "go-log" WHERE bytes > 1610612736') == [(1,)]

    total = 'SELECT sum(duration(took)) FROM "go-log"'
    assert "offset 4 of go-log-0" in sql.error(total)
    assert sql.rows(total, "--skip-errors") == [(Decimal("2412.75"),)]


@pytest.mark.parametrize(("text", "expected"), [
    ("SELECT time('2026-01-01T10:00:00.123+0100'), time('2026-01-01 10:00:00,123')", [("09:00:00", "10:00:00")]),
    ("SELECT date('2026-03-31', '-1 month'), date('2026-03-31', '-1 month', 'ceiling')",
     [("2026-02-28", "2026-03-03")]),
    (("SELECT time_bucket('1h', column1, 'Europe/Prague') FROM (VALUES ('2026-10-25T01:30Z'), ('2026-10-25T00:30Z')) "
      "ORDER BY 1"), [("2026-10-25T02:00:00+02:00",), ("2026-10-25T02:00:00+01:00",)]),
])
def test_times_follow_the_calendar(sql, text, expected):
    assert sql.rows(text) == expected


def test_a_cut_fraction_gets_a_warning(sql):
    assert "is cut off" in sql.run("SELECT CAST(avg(_offset) AS INTEGER) FROM pay").stderr
    assert "cuts off a fraction" in sql.run("SELECT try_cast('12.9' AS INTEGER)").stderr


def test_change_events_without_a_schema_do_not_mislead(sql):
    rows = [{"referrer": referrer, "due": 20_711} for referrer in ("ads", "mail", "ads")]
    sql.fill("leads", records({"before": None, "after": row, "source": {"connector": "postgresql"}, "op": "c",
                               "ts_ms": 1} for row in rows))
    text = "SELECT referrer AS source, count(*) FROM leads GROUP BY source ORDER BY 1"
    assert sql.rows(text) == [("ads", 2), ("mail", 1)]
    for expression in ["date_trunc('month', due)", "due > ago('30d')"]:
        assert "86400000" in sql.run(f"SELECT {expression} FROM leads").stderr
