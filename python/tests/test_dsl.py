"""Operators, errors and processors in the test driver."""

import asyncio
import math
import pickle
import sys
import traceback
from collections import Counter
from dataclasses import dataclass
from decimal import Decimal

import pytest
import vltava_streams as vs
from vltava_streams import App, Windowed, agg, col
from vltava_streams.testing import TestDriver


def pairs(driver, topic="out"):
    return [(record.key, record.value) for record in driver.read(topic)]


@dataclass(frozen=True)
class OwnError(Exception):
    pass


def fail(*_):
    raise OwnError


async def fail_later(*_):
    await asyncio.sleep(0)
    return fail()


class Failing(vs.Serde):
    encode = decode = fail


def self_join(stream, joiner):
    return stream.join(stream, joiner, window=vs.join_window(1, grace=0), name="join")


STEPS = ["filter", "map", "map_values", "flat_map", "flat_map_values", "select_key", "peek", "for_each", "branch", "to"]
SKIPPABLE = {
    **{step: lambda app, f, step=step: getattr(app.stream("in"), step)(f) for step in [*STEPS, "process"]},
    "timestamp": lambda app, f: app.stream("in", timestamp=f),
    "table timestamp": lambda app, f: app.table("in", timestamp=f),
    "initial": lambda app, f: app.stream("in").group_by_key().aggregate("rows", f, col()),
    "aggregate": lambda app, f: app.stream("in").group_by_key().aggregate("rows", 0, f),
    "stream join": lambda app, f: self_join(app.stream("in"), f),
    "table look-up": lambda app, f: app.stream("in").left_join(app.table("other"), f),
    "global key": lambda app, f: app.stream("in").join(app.global_table("other"), into="row", on=f),
    "transform": lambda app, f: app.table("in").transform_values(f),
    "decode": lambda app, _: app.stream("in", value=Failing()),
    "encode": lambda app, _: app.stream("in").to_table("rows", value=Failing()),
}
FATAL = {
    "table filter": lambda app, f: app.table("in").filter(f),
    "table map": lambda app, f: app.table("in").map_values(f),
    "table join": lambda app, f: app.table("in").left_join(app.table("other"), f),
    "foreign key": lambda app, f: app.table("in").join(app.table("other"), into="row", on=f, name="join"),
    "foreign joiner": lambda app, f: app.table("in").left_join(app.table("other"), f, on=vs.key(), name="join"),
    "table group": lambda app, f: app.table("in").group_by(f).count("rows"),
    "table adder": lambda app, f: app.table("in").group_by(vs.key()).aggregate("rows", 0, f, f),
}


@pytest.mark.parametrize("function", [fail, fail_later])
@pytest.mark.parametrize("place", [*SKIPPABLE, *FATAL])
def test_exception_keeps_its_type_traceback_and_position(place, function):
    def send(on_error):
        app = App("app", on_error=on_error)
        (SKIPPABLE | FATAL)[place](app, function)
        driver = TestDriver(app)
        driver.send_raw("in", b"key", b"1")
        return driver

    with pytest.raises(OwnError) as raised:
        send("skip" if place in FATAL else "fail")
    assert traceback.extract_tb(raised.tb)[-1].name == "fail"
    topic, partition, offset = vs.position(raised.value)
    assert (topic == "in" or place in ("foreign joiner", "table adder")) and (partition, offset) == (0, 0)
    assert raised.value.__notes__[-1] == f"raised at topic {topic}, partition 0, offset 0"
    if place in SKIPPABLE:
        assert send(lambda error: "skip" if isinstance(error, OwnError) else "fail").counts().failed == 1


def test_aggregator_that_fails_in_its_second_window_stops():
    app = App("app", on_error="skip")
    windowed = app.stream("in").group_by_key().window(vs.hopping(2, 1, grace=0))
    windowed.aggregate("rows", 0, lambda total, value: 1 / (total + value))
    driver = TestDriver(app)
    driver.send("in", "a", 2, 0)
    with pytest.raises(ZeroDivisionError):
        driver.send("in", "a", 0, 1500)
    assert driver.store("rows").fetch("a") == [(Windowed("a", 0, 2000), 0.5)]


def test_skipped_records_are_logged_and_kept_but_exit_stops(caplog):
    app = App("app", dead_letter_topic="dead")
    app.stream("in").map_values(lambda value: sys.exit(3) if value else 1 / value).to("out")
    driver, inputs = TestDriver(app), [pickle.dumps(1), b"0", b"[" * 1000]
    for data in inputs:
        driver.send_raw("in", b"a", data)
    assert pairs(driver, "dead") == [(b"a", data) for data in inputs]
    assert "offset 1: ZeroDivisionError" in caplog.text
    with pytest.raises(SystemExit):
        driver.send("in", "a", 1)


def cycle():
    items = []
    items += [items, items]
    return items


@pytest.mark.parametrize("value", [None, math.nan, (math.inf,), Counter(), {object()}, "\ud800", cycle()])
def test_store_rejects_what_it_would_change(value):
    app = App("app")
    app.stream("in").group_by_key().aggregate("rows", 0, lambda *_: value)
    with pytest.raises((TypeError, ValueError)):
        TestDriver(app, cache_bytes=1 << 20).send("in", "a", 1)


def test_long_numbers_and_null_keep_their_meaning():
    app, numbers = App("app"), b"[0.12345678901234567890123,123456789012345678901234567890,1E+999]"
    stream = app.stream("in")
    stream.to("out")
    stream.non_null_values().map_values(lambda value: value).to_table("rows").to("rows")
    driver = TestDriver(app)
    for data in (numbers, b"null", None):
        driver.send_raw("in", b"a", data)
    assert [record.value for record in driver.read_raw("out")] == [numbers, b"null", None]
    assert driver.read_raw("rows")[0].value == numbers


async def same(value):
    return value


@pytest.mark.parametrize("build", [
    lambda app: app.stream("in").map_values(lambda value: value),
    lambda app: app.stream("in").map_values(same),
    lambda app: app.stream("in").process(lambda record, context: context.forward(record.key, record.value)),
    lambda app: app.table("in").map_values(lambda value: value),
])
def test_json_null_does_not_become_a_tombstone(build):
    build(app := App("app")).to("out")
    with pytest.raises(ValueError, match="JSON text null"):
        TestDriver(app).send_raw("in", b"a", b"null")


def test_tombstone_does_not_mix_its_timestamp_with_extracted_ones():
    app = App("app", on_error=lambda error: "skip" if "has a null key" in str(error) else "fail")
    app.table("in", vs.Materialized("rows", expire_after=60), timestamp=col())
    app.table("history", vs.Materialized("versions", versioned=60), timestamp=col())
    driver = TestDriver(app, wall_clock=10**12)
    for key, value in [("a", 1), ("b", 2), ("b", None), (None, 2), ("c", 3)]:
        driver.send("in", key, value)
    assert dict(driver.store("rows").items()) == {"a": 1, "c": 3}
    with pytest.raises(vs.StreamsError, match="versioned table"):
        driver.send("history", "a", None)


def test_negative_window_does_not_replace_the_first_one():
    app = App("app")
    store = app.window_store("windows", 1)
    app.stream("in").process(lambda _, context: context.store(store).put("a", -1000, 1), store=store)
    with pytest.raises(ValueError, match="negative time"):
        TestDriver(app).send("in", "a", 1)


def test_sum_of_long_numbers_may_be_short():
    app = App("app")
    app.table("in").group_by(lambda _: "all").agg("rows", total=agg.sum(), mean=agg.mean())
    driver = TestDriver(app)
    for key, text in [("a", "0.1" + "3" * 20), ("a", "0." + "3" * 20), ("b", "0." + "6" * 19 + "7")]:
        driver.send("in", key, Decimal(text))
    assert driver.store("rows")["all"] == {"total": 1, "mean": 0.5}


def test_sum_accepts_long_fractions_among_floats():
    app = App("app")
    app.stream("in").group_by_key().agg("rows", value=agg.sum())
    driver, long = TestDriver(app), Decimal("0.5" + "0" * 40 + "1")
    for value, total in [(long, long), (0.25, Decimal("0.75" + "0" * 39 + "1"))]:
        driver.send("in", "a", value)
        assert driver.store("rows")["a"] == {"value": total}


def test_generator_may_change_what_it_has_yielded():
    def totals(words):
        counts = Counter()
        for word in words:
            counts[word] += 1
            yield counts

    app = App("app")
    app.stream("in").flat_map_values(totals).to("out")
    driver = TestDriver(app)
    driver.send("in", "a", "xx")
    assert pairs(driver) == [("a", {"x": 1}), ("a", {"x": 2})]


def test_equal_json_keys_share_a_row():
    app = App("app")
    app.stream("in").group_by(col(), key=vs.Json()).count("rows")
    driver = TestDriver(app, partitions=3)
    driver.send("in", None, {"a": 1, "b": 2})
    driver.send("in", None, {"b": 2, "a": 1})
    assert driver.store("rows").items() == [({"a": 1, "b": 2}, 2)]


@pytest.mark.parametrize(
    ("build", "remedy"),
    [
        (lambda app, it: it.map(lambda value: value), "map_values"),
        (lambda app, it: it.filter(lambda key, value: True), "with_key"),
        (lambda app, it: it.filter(0 < col() < 2), "&"),
        (lambda app, it: it.group_by("name"), "col"),
        (lambda app, it: it.map_values(vs.acc()), "cannot use acc"),
        (lambda app, it: it.select_key(col()).join(app.table("rows"), into="row"), "repartition"),
        (lambda app, it: it.join(app.table("rows", key=Failing()), into="row"), "one key serde"),
        (lambda app, it: it.merge(App("other").stream("in")), "two applications"),
        (lambda app, it: it.group_by_key().window(vs.session(1, grace=0)).aggregate("rows", 0, max), "merge="),
        (lambda app, it: app.table("rows").group_by(col()).agg("least", n=agg.min()), "count, sum and mean"),
        (lambda app, it: (app.stream("in"), TestDriver(app)), "read it once"),
        (lambda app, it: (TestDriver(app), it.to("out")), "add all operators before"),
    ],
)
def test_mistakes_name_their_remedy(build, remedy):
    app = App("app")
    with pytest.raises((TypeError, vs.TopologyError), match=remedy):
        build(app, app.stream("in"))


def test_async_calls_overlap_and_keep_their_order():
    last_started = asyncio.Event()

    async def twice(value):
        if value == 2:
            last_started.set()
        await last_started.wait()
        yield value
        yield value

    app = App("app", async_timeout=60)
    app.stream("in").flat_map_values(range).flat_map_values(twice).map_values(lambda it: asyncio.sleep(0, it)).to("out")
    driver = TestDriver(app)
    driver.send("in", "a", 3)
    assert [value for _, value in pairs(driver)] == [0, 0, 1, 1, 2, 2]


def test_async_call_times_out():
    app = App("app", async_timeout=0.01)
    app.stream("in").map_values_async(2, lambda _: asyncio.Event().wait())
    with pytest.raises(TimeoutError, match="async_timeout"):
        TestDriver(app).send("in", "a", 1)


def test_functions_choose_topics_and_partitions():
    app = App("app")
    stream = app.stream("in")
    stream.to("topic-" + vs.key())
    stream.to("out", partition=col().fill_null(0))
    driver = TestDriver(app, partitions=3)
    driver.send("in", "a", 5)
    driver.send("in", "b", None)
    assert [(it.partition, it.value) for it in driver.read_raw("out")] == [(2, b"5"), (0, None)]
    assert pairs(driver, "topic-a") + pairs(driver, "topic-b") == [("a", 5), ("b", None)]


def test_idle_window_closes_in_virtual_time():
    app = App("app")
    windows = app.stream("in", timestamp=col("at")).group_by_key().window(vs.tumbling(1, grace=0).close_when_idle(5))
    windows.late_records().to("late")
    table = windows.agg("rows", a=agg.first("n"), z=agg.last("n"), all=agg.collect("n"), mean=agg.mean("n"))
    table.to("out", key=vs.Json())
    driver, row = TestDriver(app), {"a": 1, "z": 4, "all": [1, 4], "mean": 2.5}
    for n in (None, 1, 4, None):
        driver.send("in", "a", {"at": 1500, "n": n})
    assert (pairs(driver), driver.store("rows").items()) == ([], [(Windowed("a", 1000, 2000), row)])
    driver.advance(6)
    assert pairs(driver) == [({"key": "a", "start": 1000, "end": 2000}, row)]
    driver.send("in", "a", {"at": 1600})
    assert pairs(driver, "late") == [("a", {"at": 1600})]


def test_table_aggregates_subtract_old_rows():
    app = App("app")
    table = app.table("in", timestamp=col("n")).group_by(col("team")).agg("rows", n=agg.count(), mean=agg.mean("n"))
    table.suppress("held", 0).to("out")
    driver = TestDriver(app)
    for key, team, n in [("a", "x", 1), ("b", "y", 3), ("a", "y", 5)]:
        driver.send("in", key, {"team": team, "n": n})
    assert driver.read("out")[2:] == [vs.Record("x", {"n": 0, "mean": None}, 5), vs.Record("y", {"n": 2, "mean": 4}, 5)]


def test_processor_has_timers_headers_and_windowed_stores():
    app, contexts = App("app"), []
    windows, sessions = app.window_store("windows", 10), app.session_store("sessions", 10, value=vs.Pickle())
    names = app.global_table("names")

    class Reminder(vs.Processor):
        async def process(self, record, context):
            contexts.append(context)
            context.store(windows).put(record.key, 0, [context.look_up(names, record.key)])
            context.store(sessions).put(Windowed(record.key, 1, 2), {record.value})
            context.forward("new", 1, timestamp=7, headers=[*record.headers, ("b", None)])
            context.forward("same", 2)
            self.timer = context.schedule(1, wall_clock=True)

        def punctuate(self, timer, context):
            assert timer == self.timer
            context.cancel(timer)
            [(session, values)] = context.store(sessions).fetch("a", 2, 9)
            context.store(windows).get("a", 0).extend(values)
            context.store(sessions).delete(session)

    app.stream("in").process(Reminder, stores=[windows, sessions]).to("out")
    driver = TestDriver(app)
    driver.send("names", "a", "Ann")
    driver.send("in", "a", 5, 3, headers={"a": b"1"})
    first = ("a", b"1")
    assert driver.read("out") == [vs.Record("new", 1, 7, [first, ("b", None)]), vs.Record("same", 2, 3, [first])]
    driver.advance(1)
    driver.advance(1)
    assert driver.store("windows").fetch("a") == [(Windowed("a", 0, 10_000), ["Ann", 5])]
    assert driver.store("sessions").fetch("a") == []
    with pytest.raises(RuntimeError, match="only during the call"):
        contexts[0].store(windows).put("a", 0, 1)
