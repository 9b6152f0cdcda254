"""Ordinary data and ordinary slips: what is read, written and stored, and what the messages say."""

import json
import random
from collections import deque
from dataclasses import make_dataclass
from datetime import date, datetime, time, timedelta, timezone, tzinfo
from decimal import Decimal
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import numpy as np
import pytest
import vltava_streams as vs
from vltava_streams import DELETE, App, Json, col
from vltava_streams.testing import TestDriver


@pytest.mark.parametrize("form", ["%.16g", "%.17g", "%.18e", "%.20f", "%.60f"])
def test_printed_float_is_a_float_and_passes_through_unchanged(form):
    rng, app = random.Random(form), App("app")
    stream = app.stream("in")
    stream.filter(col("price") > 0).to("same")
    stream.map_values(lambda it: it["price"] * 1.21).to("taxed")
    stream.map_values(col("price") * 1.21).to("taxed")
    driver = TestDriver(app)
    for _ in range(100):
        text = form % (rng.randrange(1, 10 ** rng.randint(1, 12)) / 100)
        driver.send_raw("in", None, data := f'{{"price":{text}}}'.encode())
        assert [it.value for it in driver.read("taxed")] == [float(text) * 1.21] * 2
        passed, sent = (json.loads(it, parse_float=Decimal) for it in (driver.read_raw("same")[0].value, data))
        assert passed == sent


@pytest.mark.parametrize("number", [1e15 + 0.25, 1.2345678e25])
def test_large_float_with_six_places_is_a_float(number):
    assert repr(Json().decode(b"%f" % number)) == repr(number)


def test_amounts_and_exact_json_stay_decimal():
    for serde, text in [
        (Json(), "80046999920793.59"), (Json(), "80046999920793.590000"), (Json(exact=True), "19.989999999999998"),
    ]:
        assert repr(serde.decode(text.encode())) == repr(Decimal(text))


@pytest.mark.parametrize("value, text", [
    (datetime(2026, 1, 2, tzinfo=timezone.utc), '"2026-01-02T00:00:00+00:00"'),
    (deque([date(2026, 1, 2), time(3), Decimal("1.10")]), '["2026-01-02","03:00:00",1.10]'),
    ({UUID(int=1): {10, 9}, 2: None}, '{"00000000-0000-0000-0000-000000000001":[9,10],"2":null}'),
    ([np.int64(1), np.bool_(True), np.float32(0.5), np.float64(0.1), np.str_("a")], '[1,true,0.5,0.1,"a"]'),
    ([np.arange(4).reshape(2, 2), np.datetime64("2026-01-02")], '[[[0,1],[2,3]],"2026-01-02"]'),
])
def test_usual_types_can_be_written(value, text):
    assert Json().encode(value).decode() == text


@pytest.mark.parametrize("define", [make_dataclass, msgspec.defstruct])
def test_model_may_hold_numpy_scalars(define):
    cls = define("Row", [("x", float), ("n", int), ("b", bool)])
    assert Json().encode(cls(np.float32(0.5), np.int64(1), np.bool_(True))) == b'{"x":0.5,"n":1,"b":true}'


def test_uuid_and_numpy_scalar_can_be_a_key_and_a_value_of_output():
    app = App("app")
    app.stream("in").map(lambda _, number: (UUID(int=number), np.int64(number))).to("out", value=int)
    driver = TestDriver(app)
    driver.send("in", None, 1)
    assert [(it.key, it.value) for it in driver.read("out")] == [(str(UUID(int=1)), 1)]


@pytest.mark.parametrize("value, message", [
    ({1: "a", "1": "b"}, "same text"), ({(1, 2): 3}, "tuple keys"), (np.complex64(1), "numpy.complex64 has no JSON"),
    ([DELETE], "use None"),
])
def test_value_without_json_form_is_named(value, message):
    with pytest.raises((TypeError, ValueError), match=message):
        Json().encode(value)


@pytest.mark.parametrize("value", [
    Decimal("1.50"), Decimal("19.989999999999998"), (1, [2.5, ("list", None)]), {1: {2}, (3,): frozenset("a")}, b"\xff",
    {"id": UUID(int=1), "on": date.min, "for": timedelta(-1, 2, 3), "big": 10**30, "at": time(1, tzinfo=timezone.utc)},
    datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Prague")), deque([1.5, (2,)], maxlen=10),
], ids=repr)
def test_default_store_returns_other_types_unchanged(value):
    app = App("app")
    app.stream("in").group_by_key().aggregate("rows", 0, lambda *_: value)
    app.stream("other").process(lambda record, context: context.state.update(a=value), store="state")
    driver = TestDriver(app)
    driver.send("in", "a", 1)
    driver.send("other", "a", 1)
    driver.restart()
    assert repr(driver.store("rows")["a"]) == repr(driver.store("state")["a"]) == repr(value)


def test_default_store_rejects_a_time_zone_whose_rules_it_would_lose():
    class Seasonal(tzinfo):
        def utcoffset(self, moment):
            return moment and timedelta(hours=2 if 3 < moment.month < 11 else 1)

    app = App("app")
    app.stream("in").group_by_key().aggregate("rows", 0, lambda *_: datetime(2026, 1, 2, tzinfo=Seasonal()))
    with pytest.raises(TypeError, match="astimezone"):
        TestDriver(app).send("in", "a", 1)


@pytest.mark.parametrize("text, millis", [
    ("2026-01-01T00:00:00.123999999Z", 123), ("2026-01-01T01:00:00.9999999+01:00", 999),
    ("2026-01-01T00:00:00.5Z", 500), ("2026-01-01 00:00:01+00:00", 1000), ("2026-01-01T00:00:00", None),
])
def test_timestamp_may_be_text_with_a_time_zone(text, millis):
    app = App("app", on_error="skip")
    app.stream("in", timestamp=col("at")).to("out")
    driver = TestDriver(app)
    driver.send("in", None, {"at": text})
    assert [it.timestamp - 1767225600000 for it in driver.read("out")] == ([] if millis is None else [millis])


def test_default_store_sums_decimals_and_keeps_numpy_scalars_as_json():
    app = App("app")
    groups = app.stream("in", value=Decimal).group_by_key()
    groups.agg("sums", total=vs.agg.sum())
    groups.aggregate("means", 0, lambda *_: {"mean": np.mean([1, 2])})
    driver = TestDriver(app)
    for _ in range(3):
        driver.send("in", "a", Decimal("0.1"))
    assert repr(driver.store("sums")["a"]) == "{'total': Decimal('0.3')}"
    assert driver.records("app-means-changelog")[-1].value == b'{"mean":1.5}'


@pytest.mark.parametrize("serdes, key, value, message", [
    ({}, b"a", b"tea", "the value of .* pass value=str"),
    ({}, b"a", b"\0\0\0\0\7\2", r"the value of .* pass value=Avro\("),
    ({}, b"\xff", b"1", "the key of .* pass key=bytes"),
    ({"key": int}, b"42", b"1", r"the key of .* Java's Long.* pass key=Json\(\)"),
])
def test_decoding_error_names_the_part_and_a_serde(serdes, key, value, message):
    app = App("app")
    app.stream("in", **serdes).to("out")
    with pytest.raises(vs.StreamsError, match=message):
        TestDriver(app).send_raw("in", key, value)


def test_exception_of_a_model_names_the_part():
    app = App("app")
    app.table("in", value=list[int])
    with pytest.raises(TypeError, match=r"add `\| None`") as raised:
        TestDriver(app).send_raw("in", b"a", b"[null]")
    assert "while decoding the value" in raised.value.__notes__[0]


def test_header_may_be_text():
    app = App("app")
    app.stream("in").process(lambda record, context: context.forward("a", 1, headers={"id": "é"})).to("out")
    driver = TestDriver(app)
    driver.send("in", "a", 1)
    assert driver.read("out")[0].headers == [("id", "é".encode())]
    with pytest.raises(TypeError, match="header 'id' must be bytes, str or None, not int"):
        driver.send("in", "a", 1, headers={"id": 5})


@pytest.mark.parametrize("keep_text, value, written", [
    (False, Json(), b'"TEA"'), (False, str, b"TEA"), (True, None, b"TEA"),
])
def test_mapped_text_has_the_chosen_format(keep_text, value, written):
    app = App("app", keep_text=keep_text)
    app.stream("in", value=str).map_values(str.upper).filter(bool).to("out", value=value)
    driver = TestDriver(app)
    driver.send("in", None, "tea")
    assert driver.read_raw("out")[0].value == written


def test_mapped_text_without_a_format_cannot_be_skipped():
    app = App("app", on_error="skip")
    app.stream("in", value=str).map_values(json.loads).to("out")
    driver = TestDriver(app)
    driver.send("in", None, "[1]")
    assert driver.read("out")[0].value == [1]
    with pytest.raises(vs.StreamsError, match="in quotes; pass value=str"):
        driver.send("in", None, '"tea"')


@pytest.mark.parametrize("time, unit", [(1767225600, "seconds"), (1767225600 * 10**6, "microseconds")])
def test_timestamp_in_another_unit_fails_unless_the_check_is_off(time, unit):
    def send(**options):
        app = App("app", **options)
        app.stream("in", timestamp=col()).to("out")
        driver = TestDriver(app)
        driver.send("in", None, time)
        return driver.read("out")[0].timestamp

    with pytest.raises(vs.StreamsError, match=f"looks like {unit}"):
        send()
    assert send(check_timestamps=False) == time


def test_aggregation_fails_at_a_record_without_a_key():
    app = App("app")
    app.stream("in").group_by_key().count("rows")
    with pytest.raises(vs.StreamsError, match="has a null key"):
        TestDriver(app).send("in", None, 1)


async def _echo(value):
    return {0: None, 1: DELETE}.get(value)


STEPS = {
    "stream": lambda app, function: app.stream("in").map_values(function),
    "async": lambda app, _: app.stream("in").map_values(_echo),
    "table": lambda app, function: app.table("in").map_values(function),
    "transform": lambda app, function: app.table("in").transform_values(lambda record, _: function(record.value)),
    "joiner": lambda app, function: app.table("in").left_join(app.table("other"), lambda left, _: function(left)),
}


@pytest.mark.parametrize("step", STEPS.values(), ids=STEPS)
@pytest.mark.parametrize("options", [{}, {"on_none": "delete"}])
def test_result_none_fails_unless_it_is_meant(caplog, step, options):
    app = App("app", **options)
    step(app, {0: None, 1: DELETE}.get).to("out")
    driver = TestDriver(app)
    driver.send("in", "a", 1)
    driver.send("in", "a", None)
    assert ({it.value for it in driver.read_raw("out")}, caplog.text) == ({None}, "")
    if options:
        driver.send("in", "a", 0)
    else:
        with pytest.raises(TypeError, match="returned None"):
            driver.send("in", "a", 0)


def test_none_in_a_pair_is_a_tombstone_but_a_missing_pair_fails(caplog):
    app = App("app")
    app.stream("in").map(lambda key, value: (key, None) if value else None).to("out")
    driver = TestDriver(app)
    driver.send("in", "a", 1)
    assert ([it.value for it in driver.read_raw("out")], caplog.text) == ([None], "")
    with pytest.raises(TypeError, match=r"expected a \(key, value\) pair"):
        driver.send("in", "a", 0)


def test_function_without_return_is_reported_before_the_start(caplog):
    def enrich(customer):
        customer["tier"] = "gold"

    stream = App("app").stream("in")
    stream.map_values(lambda it: it if it else None).filter(lambda it: it or None).for_each(enrich)
    assert caplog.text == ""
    with pytest.raises(TypeError, match="enrich in map-values never returns a value"):
        stream.map_values(enrich)
    with pytest.raises(TypeError, match="enrich in table-filter never returns"):
        App("app").table("in").filter(enrich)
