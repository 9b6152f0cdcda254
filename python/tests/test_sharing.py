"""A function may keep and change an object that it has returned or read, without changing records or state."""

import asyncio
from collections import defaultdict
from dataclasses import dataclass

import pytest
import vltava_streams as vs
from vltava_streams import App, col
from vltava_streams.testing import TestDriver


@dataclass
class Box:
    items: list[int]


async def later(value):
    await asyncio.sleep(0)
    return value


def remember(box):
    def process(record, context):
        context.forward(record.key, context.state.get(record.key))
        context.state[record.key] = box(record.value)

    return process


def totals(table):
    return table.group_by(lambda _: "all", value=Box).agg("totals", total=vs.agg.sum(col("items", 0)))


TOPOLOGIES = {
    "flat": lambda app, box: app.stream("in").flat_map_values(lambda it: [box(it)]).peek(lambda _: box(0)),
    "table": lambda app, box: app.stream("in").map_values(box).to_table("rows", value=Box),
    "async": lambda app, box: app.stream("in").map_values(box).filter(later),
    "reduce": lambda app, box: app.stream("in").map_values(box).group_by_key(value=Box).reduce("rows", vs.acc()),
    "key": lambda app, box: app.stream("in").map(lambda _, it: (box(it), it)).repartition("by", key=Box)
    .group_by_key().count("counts"),
    "materialize": lambda app, box: app.table("in").map_values(box).materialize("rows", value=Box),
    "old value": lambda app, box: totals(app.table("in").map_values(box)),
    "transform": lambda app, box: totals(
        app.table("in").transform_values(lambda it, _: box(it.value)).materialize("rows", value=Box)
    ),
    "table join": lambda app, box: totals((rows := app.table("in")).join(rows.filter(col()), lambda it, _: box(it))),
    "state": lambda app, box: app.stream("in").process(remember(box), store=app.key_value_store("rows", value=Box)),
    "fork": lambda app, box: (boxes := app.stream("in").map_values(box)).map_values(lambda _: box(0)).merge(boxes),
}


@pytest.mark.parametrize("cache_bytes", [0, 1 << 20])
@pytest.mark.parametrize("build", TOPOLOGIES.values(), ids=TOPOLOGIES)
def test_reused_object_gives_the_results_of_new_ones(build, cache_bytes):
    def results(box, changes_rows):
        app = App("app")
        build(app, box).to("out")
        driver = TestDriver(app, cache_bytes=cache_bytes)
        for number, key in enumerate("abacab", 1):
            driver.send("in", key, number)
            if changes_rows and "rows" in app.describe() and (row := driver.store("rows").get(key)):
                row.items.clear()
            if number % 3 == 0:
                driver.commit()
        return driver.read_raw()

    def refill(number):
        shared.items[:] = [number]
        return shared

    shared, expected = Box([]), results(lambda it: Box([it]), False)
    assert expected and results(lambda it: Box([it]), True) == expected
    assert results(refill, False) == expected
    assert results(lambda it: Box(refill(it).items), False) == expected


def test_new_object_is_not_copied(monkeypatch):
    monkeypatch.setattr(Box, "__deepcopy__", lambda *_: pytest.fail("copied"), raising=False)
    app = App("app")
    app.stream("in").map_values(lambda it: Box([it])).to("out")
    driver = TestDriver(app)
    driver.send("in", "a", 1)
    assert driver.read("out")[0].value == {"items": [1]}


def test_generator_of_an_async_function_may_reuse_its_item():
    async def expand(row):
        return (row.update(n=n) or row for n in range(2))

    app = App("app")
    app.stream("in").flat_map_values(expand).to("out")
    driver = TestDriver(app)
    driver.send("in", "a", {})
    assert [record.value for record in driver.read("out")] == [{"n": 0}, {"n": 1}]


def test_expression_does_not_add_to_a_defaultdict():
    counts = defaultdict(int)
    assert (col("a").evaluate(counts), col().get("b", 7).evaluate(counts), counts) == (0, 7, {})
