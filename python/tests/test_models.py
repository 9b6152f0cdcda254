"""Dataclasses, pydantic models and msgspec structs: a value comes back unchanged, or it is rejected."""

import dataclasses
import enum
import math
import os
import random
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Any, Literal, TypedDict
from uuid import UUID

import msgspec
import pydantic
import pytest
from vltava_streams import App, Partial, agg, col
from vltava_streams._models import serde_for
from vltava_streams.testing import TestDriver

KINDS = {
    "dataclass": lambda hint: dataclasses.make_dataclass("Model", [("it", hint)]),
    "pydantic": lambda hint: pydantic.create_model("Model", it=(hint, ...)),
    "msgspec": lambda hint: msgspec.defstruct("Model", [("it", hint)]),
}
each_kind = pytest.mark.parametrize("model", KINDS.values(), ids=KINDS)


class Color(enum.Enum):
    RED = "red"


@dataclasses.dataclass(eq=False)
class Base:
    id: int


@dataclasses.dataclass
class Derived(Base):
    note: str


@dataclasses.dataclass
class Tree:
    children: "list[Tree]"
    size: int = dataclasses.field(default=0, init=False)


SCALARS = {
    int: [0, -1, 2**53 + 1, 2**63 - 1],
    float: [0.1, -0.0, 5e-324, 1e22, 0.1 + 0.2],
    str: ["", "NaN", '\0"é😀'],
    bool: [True, False],
    bytes: [b"", b"tea"],
    Decimal: [Decimal("1.10"), Decimal("12345678901234567890.123456789")],
    UUID: [UUID(int=7)],
    date: [date.min, date.max],
    time: [time(1, 2, 3, 4000)],
    datetime: [datetime.max, datetime(2026, 1, 2, tzinfo=timezone(timedelta(hours=5, minutes=30)))],
    Color: [Color.RED],
    Literal["a", 1]: ["a", 1],
    Any: [{"a": [1, 2.5, None]}],
}


def generate(rng, model, depth):
    """A hint and a value of it."""
    if depth == 0:
        hint = rng.choice(list(SCALARS))
        return hint, rng.choice(SCALARS[hint])
    hint, value = generate(rng, model, depth - 1)
    if rng.random() < 0.2:
        return (cls := model(hint)), cls(it=value)
    return rng.choice([
        (list[hint], [value, value]),
        (tuple[hint, int], (value, 1)),
        (tuple[hint, ...], (value,)),
        (dict[int, hint], {-3: value}),
        (dict[str, hint] | None, rng.choice([None, {"": value}])),
    ])


@each_kind
def test_generated_values_come_back_unchanged(model):
    for seed in range(3000 if os.environ.get("LONG") else 150):
        hint, value = generate(random.Random(seed), model, seed % 4)
        cls = model(hint)
        serde = serde_for(cls)
        assert serde.decode(serde.encode(cls(it=value))).it == value, seed


@each_kind
@pytest.mark.parametrize("hint, value", [
    (float | None, math.nan), (float | None, math.inf), (Any, (1, 2)), (Any, {1: 2}), (Any, Decimal(1)),
    (Any, date.min), (Any, enum.IntEnum("Level", "LOW").LOW), (Base, Derived(1, "lost")),
])
def test_value_that_would_change_is_rejected(model, hint, value):
    cls = model(hint)
    serde, instance = serde_for(cls), cls(it=value)
    with pytest.raises((TypeError, ValueError)):
        serde.encode(instance)


@each_kind
def test_input_is_not_rounded_or_dropped_silently(model):
    numbers = [(float, it) for it in (2**53 + 1, "0." + "123" * 8, "800469999207935.62")]
    for hint, text in [*numbers, (datetime, '"2026-01-01T00:00:00.000000001Z"')]:
        with pytest.raises(ValueError, match="Model.it"):
            serde_for(model(list[hint])).decode(f'{{"it": [{text}]}}'.encode())
    cls, wider = model(list[model(int)]), b'{"it": [{"it": 1}, {"it": 2, "tenant": "a"}]}'
    for serde in [serde_for(cls), serde_for(cls | None)] * 2:
        with pytest.raises(ValueError, match="tenant would be dropped"):
            serde.decode(wider)
    assert serde_for(Partial(cls)).decode(wider).it[1].it == 2
    with pytest.raises(TypeError, match="merges keys"):
        serde_for(Partial(cls)).bind("topic", True)
    with pytest.raises(ValueError, match="tombstone"):
        serde_for(cls | None).decode(b"null")


def test_member_that_is_read_but_not_written_is_accepted():
    class Aliased(pydantic.BaseModel):
        count: int = pydantic.Field(0, validation_alias="n")

    class Sparse(msgspec.Struct, omit_defaults=True):
        count: int = msgspec.field(default=0, name="n")

    for serde in [serde_for(Aliased), serde_for(Sparse)] * 2:
        assert serde.decode(b'{"n": 0}').count == 0
        with pytest.raises(ValueError, match="m would be dropped"):
            serde.decode(b'{"m": 0}')


def test_typed_dict_stores_the_decimals_of_a_partial_model():
    class Totals(TypedDict):
        total: Decimal

    app = App("app")
    prices = app.stream("in", value=Partial(KINDS["dataclass"](Decimal)))
    prices.group_by_key().agg("totals", value=Totals, total=agg.sum("it"))
    driver = TestDriver(app)
    for _ in range(3):
        driver.send_raw("in", b"a", b'{"it": 0.1, "other": 1}')
    assert driver.store("totals")["a"] == {"total": Decimal("0.3")}


def test_state_outside_the_fields_is_rejected():
    class Visitors(pydantic.BaseModel):
        _seen: set = pydantic.PrivateAttr(default_factory=set)

    for model in [Visitors(), Base(1)]:
        serde_for(type(model)).encode(model)
        model._seen = {"eva"}
        with pytest.raises(ValueError, match="_seen would be read back changed"):
            serde_for(type(model)).encode(model)


def test_masked_secret_is_rejected():
    cls = KINDS["pydantic"](pydantic.SecretStr)
    with pytest.raises(ValueError, match="Model.it would be read back changed"):
        serde_for(cls).encode(cls(it="password"))


@each_kind
def test_decimal_keeps_all_digits_of_a_json_number(model):
    number = "12345678901234567890.123456789"
    assert serde_for(model(Decimal)).decode(f'{{"it": {number}}}'.encode()).it == Decimal(number)
    assert serde_for(pydantic.RootModel[Decimal]).decode(number.encode()).root == Decimal(number)


@pytest.mark.parametrize("hint, text", [
    (int, "1.5"), (int, "true"), (int, '"1"'), (str, "null"), (float, "9007199254740993"), (float, "1e999"),
    (Any, "0.12345678901234567890123"), (datetime, '"2026-01-01T00:00:00.000000001Z"'), (tuple[int, int], "[1,2,3]"),
    (dict[int, int], '{"1": 1, "01": 2}'), (bytes, '"no base64"'), (Literal[1], "true"), (Any, "800469999207935.62"),
])
def test_dataclass_neither_coerces_nor_rounds(hint, text):
    with pytest.raises(ValueError, match="Model.it"):
        serde_for(KINDS["dataclass"](hint)).decode(f'{{"it": {text}}}'.encode())


def test_unions_and_recursive_classes_keep_their_fields():
    tree = Tree([Tree([])])
    tree.size = 2
    serde = serde_for(list[Base | Derived | Tree])
    base, *others = serde.decode(serde.encode([Base(1), Derived(2, "kept"), tree]))
    assert (type(base), others) == (Base, [Derived(2, "kept"), tree])


@each_kind
def test_key_without_a_fixed_order_is_rejected(model):
    with pytest.raises(TypeError, match="use a tuple"):
        serde_for(model(frozenset[str])).bind("topic", True)


@each_kind
def test_models_pass_through_expressions_stores_and_topics(model):
    cls, app = model(int), App("models")
    groups = app.stream("in", value=cls).filter(col("it") > 0).group_by(lambda _: "all", name="all")
    sums = groups.reduce("sums", lambda left, right: cls(it=left.it + right.it))
    sums.to("typed", value=cls)
    sums.to_stream().map_values(lambda total: {"total": total}).to("plain")
    with TestDriver(app) as driver:
        for number in [1, -5, 2]:
            driver.send("in", "key", cls(it=number))
        assert driver.read("typed")[-1].value == driver.store("sums").get("all") == cls(it=3)
        assert driver.read("plain")[-1].value == {"total": {"it": 3}}
