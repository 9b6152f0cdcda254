"""Dataclasses, pydantic models and msgspec structs: a value comes back unchanged, or it is rejected."""

import dataclasses
import enum
import math
import os
import random
from collections.abc import Iterable
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Any, Generic, Literal, TypedDict, TypeVar
from uuid import UUID

import msgspec
import pydantic
import pytest
from vltava_streams import App, Json, Partial, agg, col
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


@each_kind
@pytest.mark.parametrize("fraction", ["123456189", "1234561"], ids=["Go", ".NET"])
def test_partial_drops_nanoseconds_and_nothing_else(model, fraction):
    at, cls = f'"2026-01-01T00:00:00.{fraction}Z"', model(datetime)
    for serde in [serde_for(Partial(cls)), serde_for(Partial(cls, members=False))]:
        assert serde.decode(f'{{"it": {at}}}'.encode()).it == datetime(2026, 1, 1, 0, 0, 0, 123456, timezone.utc)
    with pytest.raises(ValueError, match="new would be dropped"):
        serde.decode(f'{{"it": {at}, "new": 1}}'.encode())
    with pytest.raises(ValueError, match=r"Partial\(model, members=False\)"):
        serde_for(cls).decode(f'{{"it": {at}}}'.encode())
    with pytest.raises(ValueError, match="Model.it"):
        serde_for(Partial(model(float))).decode(f'{{"it": {LONG_FRACTION}}}'.encode())


@each_kind
def test_member_of_faust_and_printed_floats_are_read(model):
    for hint in (float, Any):
        for price in ("19.989999999999998", "19.98999999999999843681"):
            text = f'{{"it": [{{"it": {price}, "__faust": {{"ns": "a"}}}}], "__faust": {{"ns": "b"}}}}'
            [item] = serde_for(model(list[model(hint)])).decode(text.encode()).it
            assert (type(item.it), item.it) == (float, 19.99)


def test_each_pydantic_class_has_its_own_rule_for_extra_members():
    class Lenient(pydantic.BaseModel, extra="ignore"):
        strict: KINDS["pydantic"](int) | None = pydantic.Field(None, alias="s")

    for outer in (KINDS["pydantic"], KINDS["dataclass"]):
        serde = serde_for(outer(dict[str, list[Lenient]]))
        assert serde.decode(b'{"it": {"a": [{"s": {"it": 1}, "new": {"x": 1}}]}}').it["a"][0].strict.it == 1
        for text in [b'{"it": {"a": [{"s": {"it": 1, "new": 1}}]}}', b'{"it": {}, "new": 1}']:
            with pytest.raises(ValueError, match="new would be dropped"):
                serde.decode(text)


def test_member_that_is_read_but_not_written_is_accepted():
    class Aliased(pydantic.BaseModel):
        count: int = pydantic.Field(0, validation_alias="n")

    class Sparse(msgspec.Struct, omit_defaults=True):
        count: int = msgspec.field(default=0, name="n")

    for serde in [serde_for(Aliased), serde_for(Sparse)] * 2:
        assert serde.decode(b'{"n": 0}').count == 0
        with pytest.raises(ValueError, match="m would be dropped"):
            serde.decode(b'{"m": 0}')


def with_field(**options):
    return lambda hint: pydantic.create_model("Model", it=(hint, pydantic.Field(**options)))


READERS = {
    "pydantic": with_field(alias="n"),
    "input alias": with_field(validation_alias="n"),
    "output alias": with_field(alias="n", serialization_alias="other"),
    "excluded": with_field(alias="n", exclude=True, repr=False),
    "msgspec": lambda hint: msgspec.defstruct("Model", [("it", hint)], rename={"it": "n"}),
}
LONG_FRACTION, NANOSECONDS = "0.1" + "0" * 20 + "1", '"2026-01-01T00:00:00.000001999Z"'


@pytest.mark.parametrize(
    "wrap",
    [lambda cls: cls, lambda cls: Partial(cls, nanoseconds=False), lambda cls: cls | None],
    ids=["whole", "partial", "nested"],
)
@pytest.mark.parametrize("model", READERS.values(), ids=READERS)
def test_renamed_or_unwritten_field_does_not_round(model, wrap):
    for lossy, exact, short, long in [
        (float, int, 1, 2**53 + 1),
        (float, Decimal, "0.10000000000000001", LONG_FRACTION),
        (datetime, str, '"2026-01-01T00:00:00.000001000Z"', NANOSECONDS),
        (time, str, '"01:02:03"', '"01:02:03.9999999"'),
        (timedelta, str, '"PT1.5S"', '"-PT1.0000012S"'),
        (dict[datetime, int], dict[str, int], "{}", f"{{{NANOSECONDS}: 1}}"),
    ]:
        for hint, text in [(lambda it: it, '{"n": %s}'), (lambda it: list[model(it)], '{"n": [{"n": %s}]}')]:
            serde_for(wrap(model(hint(exact)))).decode((text % long).encode())
            serde = serde_for(wrap(model(hint(lossy))))
            serde.decode((text % short).encode())
            with pytest.raises(ValueError, match="would be rounded"):
                serde.decode((text % long).encode())


@pytest.mark.parametrize("hint, short, long", [
    (datetime, "1700000000.1234567", "1700000000.123456789"), (timedelta, "0.30000000000000004", "1e-7"),
    (float, '"0.1"', f'"{LONG_FRACTION}"'), (float, '"1e-9"', '"1e-999"'),
    (int, "1e18", "1.234567890123457e18"), (pydantic.Json[Any], '"[0.1 ]"', '"[80046999920793.59]"'),
    (tuple[Decimal, timedelta], "[1e-7, 1]", "[1e-7, 1e-7]"),
])
def test_coerced_input_is_not_rounded(hint, short, long):
    serde = serde_for(pydantic.RootModel[hint])
    serde.decode(short.encode())
    with pytest.raises(ValueError, match="would be rounded"):
        serde.decode(long.encode())


def test_rounding_is_told_apart_from_an_equal_value():
    serde = serde_for(Partial(msgspec.defstruct("Model", [("it", set[float])])))
    assert serde.decode(f'{{"it": [0.1], "other": {LONG_FRACTION}}}'.encode()).it == {0.1}
    with pytest.raises(ValueError, match="would be rounded"):
        serde.decode(f'{{"it": [0.1, {LONG_FRACTION}]}}'.encode())


def test_member_that_another_class_of_a_union_reads_is_not_dropped():
    sale = msgspec.defstruct("Sale", [("tip", int, 0)], tag=True, omit_defaults=True)
    serde = serde_for(KINDS["msgspec"](sale | msgspec.defstruct("Refund", [], tag=True)))
    serde.decode(b'{"it": {"type": "Sale", "tip": 0}}')
    with pytest.raises(ValueError, match="tip would be dropped"):
        serde.decode(b'{"it": {"type": "Refund", "tip": 5}}')


def test_item_after_the_fields_of_an_array_is_not_dropped():
    serde = serde_for(msgspec.defstruct("Row", [("a", set[int]), ("b", int, 0)], array_like=True, omit_defaults=True))
    serde.decode(b"[[1, 1], 0]")
    with pytest.raises(ValueError, match=r"Row\[2\] would be dropped"):
        serde.decode(b"[[1], 2, 3]")


def test_field_that_can_be_read_only_once_is_rejected():
    with pytest.raises(TypeError, match="use list"):
        serde_for(KINDS["pydantic"](Iterable[int]))


def test_alias_path_and_enum_default_are_accepted():
    class Car(pydantic.BaseModel, use_enum_values=True, populate_by_name=True):
        color: Color = Color.RED
        size: int = pydantic.Field(0, validation_alias=pydantic.AliasPath("body", "size"))

    serde = serde_for(Car)
    assert serde.encode(serde.decode(b'{"body": {"size": 2}}')) == b'{"color":"red","size":2}'
    with pytest.raises(ValueError, match="body.doors would be dropped"):
        serde.decode(b'{"body": {"size": 2, "doors": 5}}')


def test_model_in_plain_json_keeps_long_numbers():
    model = KINDS["msgspec"](msgspec.Raw)(msgspec.Raw(LONG_FRACTION))
    assert Json().encode(model).decode() == f'{{"it":{LONG_FRACTION}}}'


def test_generic_dataclass_follows_its_arguments():
    T = TypeVar("T")

    @dataclasses.dataclass
    class Page(Generic[T]):
        first: T
        rest: list[T] | None

    serde = serde_for(tuple[Page, Page[Decimal]])
    pages = serde.decode(b'[{"first": 0.1}, {"first": 0.1, "rest": [0.2]}]')
    assert serde.decode(serde.encode(pages)) == (Page(0.1, None), Page(Decimal("0.1"), [Decimal("0.2")]))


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
    (dict[Decimal, int], '{"1": 1, "1.0": 2}'),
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
