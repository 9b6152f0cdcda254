"""Seeded inputs and faults against plain models. `LONG=1` runs more seeds."""

import copy
import itertools
import json
import math
import operator
import os
import random
import struct
from collections import defaultdict
from dataclasses import dataclass

import pytest
import vltava_streams as vs
from vltava_streams import App, agg, col
from vltava_streams.testing import TestDriver

seeds = pytest.mark.parametrize("seed", range(60 if os.environ.get("LONG") else 3))

INTS = [0, 1, -1, 3, -7, 2**53, 2**53 + 1, 2**63 - 1, -(2**63), 2**63, -(10**30)]
FLOATS = [0.0, -0.0, 1.0, -2.5, 0.1, 2.0**53, 2.0**63, 1e22, 1.7e308, 5e-324]
TEXTS = ["", "a", " a  B\x1c\x85c ", "12", "+3", " 1_0", "-1.5e3", "inf", "ßİΣ", "😀", "\uffff", '"\\\n\x00']
OPERANDS = [None, True, False, *INTS, *FLOATS, math.inf, *TEXTS, b"a", [], [1, "a", None], (1.0,), {}, {"a": 1}]


def outcome(function, *arguments):
    try:
        return repr(function(*arguments))
    except (ArithmeticError, AttributeError, LookupError, TypeError, ValueError) as error:
        return type(error)


def same(function):
    return function, function


OPERATIONS = {
    **{name: same(getattr(operator, name)) for name in ["add", "sub", "mul", "truediv", "floordiv", "mod", "getitem"]},
    **{name: same(getattr(operator, name)) for name in ["eq", "ne", "lt", "le", "gt", "ge"]},
    "split": same(lambda a, b: a.split(b)),
    "affixes": same(lambda a, b: [a.startswith(b), a.endswith(b)]),
    "replace": same(lambda a, b: a.replace(b, "x")),
    "contains": (lambda a, b: a.contains(b), operator.contains),
    "logic": (lambda a, b: [a & b, a | b, ~a], lambda a, b: [bool(a and b), bool(a or b), not a]),
    "fill": (lambda a, b: a.fill_null(b), lambda a, b: b if a is None else a),
    "fields": (lambda a, b: a.with_fields(z=b, a=b), lambda a, b: {**a, "z": b, "a": b}),
}
UNARY = [
    same(lambda a: (-a, abs(a), 2 - a)),
    same(lambda a: [a.lower(), a.upper(), a.strip()]),
    (lambda a: a.len(), len),
    *((lambda a, to=to: a.cast(to), to) for to in (int, float, str, bool)),
]


@pytest.mark.parametrize("name", OPERATIONS)
def test_binary_expressions_equal_python(name):
    build, function = OPERATIONS[name]
    expression = vs.lit(build(col(0), col(1)))
    # Repeating a sequence 2**53 times would exhaust the memory.
    operands = [it for it in [*OPERANDS, math.nan] if name != "mul" or not hasattr(it, "__len__")]
    pairs = itertools.product(operands, repeat=2)
    assert [pair for pair in pairs if outcome(expression.evaluate, pair) != outcome(function, *pair)] == []


def test_unary_expressions_equal_python():
    for (build, function), operand in itertools.product(UNARY, [*OPERANDS, math.nan]):
        assert outcome(vs.lit(build(col())).evaluate, operand) == outcome(function, operand), operand


def json_value(rng, depth=0):
    kind = rng.randrange(7 if depth < 3 else 3)
    if kind == 0:
        number = struct.unpack("d", rng.randbytes(8))[0]
        return number if math.isfinite(number) else rng.getrandbits(80)
    if kind < 3:
        return rng.choice([None, True, False, *INTS, *FLOATS, *TEXTS])
    if kind == 3:
        return [json_value(rng, depth + 1) for _ in range(rng.randrange(4))]
    return {rng.choice(TEXTS[: rng.choice([2, 99])]): json_value(rng, depth + 1) for _ in range(rng.randrange(5))}


def ruin(value):
    if isinstance(value, dict | list):
        for item in value.values() if isinstance(value, dict) else value:
            ruin(item)
        value.clear()
    return True


@seeds
def test_values_pass_unchanged_beside_functions_that_mutate_them(seed):
    rng, app = random.Random(seed), App("app")
    stream = app.stream("in").peek(ruin).filter(ruin)
    stream.to("plain")
    stream.map_values(copy.deepcopy).repartition("moved").to("function")
    stream.group_by_key().reduce("rows", lambda old, new: ruin(old) and new).filter(ruin)
    driver, rows = TestDriver(app, cache_bytes=rng.choice([0, 2000, 1 << 20])), {}
    for _ in range(120):
        key, value = rng.choice("abc"), [json_value(rng)]
        rows[key] = value
        text = json.dumps(value, ensure_ascii=rng.random() < 0.5, indent=rng.choice([None, 1]))
        driver.send_raw("in", key.encode(), text.encode())
        assert [repr(json.loads(record.value)) for record in driver.read_raw()] == [repr(value)] * 2
    driver.restart()
    assert repr(driver.store("rows").items()) == repr(sorted(rows.items()))


@seeds
def test_corrupt_json_is_rejected_or_read_as_python_reads_it(seed):
    rng, app = random.Random(seed), App("app", on_error="skip")
    app.stream("in").to("out")
    driver = TestDriver(app)

    def parse(data):
        value = json.loads(data.decode())
        return json.dumps(value, ensure_ascii=False).encode()

    for _ in range(400):
        data = bytearray(json.dumps({"a": json_value(rng, 1), "b": json_value(rng, 2)}).encode())
        at = rng.randrange(len(data))
        data[at : at + rng.randrange(3)] = rng.choice([b"", b"a", b"0", b",", b'"', b"}", b"\\", b"\xff", b',"a":1'])
        driver.send_raw("in", None, bytes(data))
        expected = outcome(parse, data)
        assert [outcome(parse, it.value) for it in driver.read_raw()] == [expected] * isinstance(expected, str), data


WINDOWS = {
    "none": None,
    "tumbling": vs.tumbling(0.1, grace=10),
    "hopping": vs.hopping(0.1, 0.05, grace=10),
    "session": vs.session(0.02, grace=10),
    "sliding": vs.sliding(0.05, grace=10),
}


def grouped(stream, kind):
    return stream.group_by_key() if kind == "none" else stream.group_by_key().windowed_by(WINDOWS[kind])


def bounds(kind, times):
    """The windows of one key's timestamps."""
    if kind == "session":
        starts = sorted(t for t in times if not any(t - 20 <= other < t for other in times))
        ends = sorted(t for t in times if not any(t < other <= t + 20 for other in times))
        return set(zip(starts, ends, strict=True))
    if kind == "sliding":
        return {(start, start + 50) for t in times for start in (max(t - 50, 0), t + 1)}
    return {(start, start + 100) for start in range(0, 1000, 50 if kind == "hopping" else 100)}


def model(kind, records):
    """The sorted values of each row."""
    rows = defaultdict(list)
    for key in {key for key, _, _ in records}:
        own = sorted((value, time) for other, value, time in records if other == key)
        if kind == "none":
            rows[key] = [value for value, _ in own]
            continue
        for (start, end), (value, time) in itertools.product(bounds(kind, {time for _, time in own}), own):
            if start <= time < end + (kind in ("session", "sliding")):
                rows[vs.Windowed(key, start, end)].append(value)
    return rows


def run(rng, app, values):
    driver = TestDriver(app, partitions=2, cache_bytes=rng.choice([0, 1500, 1 << 20]))
    records = [(rng.choice("abc"), rng.choice(values), rng.randrange(400)) for _ in range(50)]
    for record in records:
        driver.send("in", *record)
        if rng.random() < 0.05:
            driver.restart()
    driver.commit()
    return driver, records


def latest(driver, topic):
    rows = {record.key: record.value for record in driver.read(topic)}
    return {key: value for key, value in rows.items() if value is not None}


def summary(values):
    total = sum(values)
    return {"n": len(values), "sum": total, "min": min(values), "max": max(values), "mean": total / len(values)}


@seeds
@pytest.mark.parametrize("kind", WINDOWS)
def test_functions_equal_expressions_equal_the_model(seed, kind):
    app = App("app")
    stream = app.stream("in")
    groups = grouped(stream.filter(lambda value: value % 5).map_values(lambda value: [value * 3]), kind)
    groups.reduce("lists", operator.add).map_values(summary).to("functions")
    groups = grouped(stream.filter(col() % 5).map_values(col() * 3), kind)
    groups.agg("named", n=agg.count(), sum=agg.sum(), min=agg.min(), max=agg.max(), mean=agg.mean()).to("expressions")
    driver, records = run(random.Random(seed), app, [*range(-9, 30), 2**61, 2**62])
    rows = model(kind, [(key, value * 3, time) for key, value, time in records if value % 5])
    expected = {key: summary(values) for key, values in rows.items()}
    assert latest(driver, "functions") == latest(driver, "expressions") == expected


@dataclass
class Basket:
    items: list[int]


def append_or_fail(items, value):
    """Fails after it has changed the list, with an exception or with an item that cannot be stored."""
    items.append(object() if value == -1 else value)
    if value < -1:
        raise ArithmeticError(value)
    return items


@seeds
@pytest.mark.parametrize("kind", WINDOWS)
def test_failed_aggregator_leaves_no_trace(seed, kind):
    app = App("app", on_error="skip")
    groups = grouped(app.stream("in"), kind)
    groups.aggregate("lists", [], append_or_fail, merge=operator.iadd).map_values(sorted).to("lists")
    groups.aggregate(
        "models",
        Basket([]),
        lambda basket, value: append_or_fail(basket.items, value) and basket,
        merge=lambda basket, other: Basket(basket.items + other.items),
        value=Basket,
    ).map_values(lambda basket: sorted(basket.items)).to("models")
    driver, records = run(random.Random(seed), app, range(-3, 7))
    assert latest(driver, "lists") == latest(driver, "models") == model(kind, [it for it in records if it[1] >= 0])


@seeds
def test_processor_state_is_a_dict_with_atomic_calls(seed):
    def apply(steps, state, emit):
        for step, key, value in steps:
            if step == 0:
                state.pop(key, None)
            elif step == 1:
                emit(key, [list(row) for row in sorted(state.items())])
            elif step == 2 and isinstance(state, dict):
                emit(key, sorted(it for it in state if it >= key)[:2])
            elif step == 2:
                emit(key, [it for it, _ in state.range(key, limit=2)])
            else:
                emit(key, append_or_fail(state.setdefault(key, []), value))

    rng, app, rows = random.Random(seed), App("app", on_error="skip"), {}
    app.stream("in").process(lambda it, cx: apply(it.value, cx.state, cx.forward), store="rows").to("out")
    driver = TestDriver(app)
    for _ in range(80):
        steps = [[rng.randrange(5), rng.choice("abcde"), rng.choice([-2, *range(6)])] for _ in range(4)]
        changed, emitted = copy.deepcopy(rows), []
        if outcome(apply, steps, changed, lambda _, it, to=emitted: to.append(copy.deepcopy(it))) is ArithmeticError:
            changed, emitted = rows, []
        rows = changed
        driver.send("in", "key", steps)
        assert ([it.value for it in driver.read("out")], dict(driver.store("rows"))) == (emitted, rows)
