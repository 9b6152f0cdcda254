"""Named aggregations for `agg()`, which run in Rust.

Each takes a field's name or an expression, or nothing for the whole value. `None` is ignored. `first`, `last` and
`collect` follow the order of arrival.
"""

from __future__ import annotations

import decimal
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

from . import _native
from ._expr import Expr, _operation, col, lit, when
from ._serde import Json

__all__ = ["Aggregation", "collect", "count", "first", "last", "max", "mean", "min", "sum"]

_Step = Callable[[Expr, Expr], Expr]
_EXACT = decimal.Context(prec=1000, traps=[decimal.Inexact, decimal.InvalidOperation])


def _as_json(number: Any) -> Any:
    """The number as JSON returns it."""
    return Json(exact=True).decode(str(number).encode())


def _total(a: Any, b: Any, sign: int, is_json: bool) -> Any:
    """JSON numbers can be a mix of floats and decimals, which Python does not add. A decimal keeps its digits."""
    if {type(a), type(b)} == {float, decimal.Decimal}:
        if not (_native.fits_float(str(a)) and _native.fits_float(str(b))):
            return _as_json(_total(decimal.Decimal(str(a)), decimal.Decimal(str(b)), sign, False))
        a, b = float(a), float(b)
    with decimal.localcontext(_EXACT):
        total = a + b if sign > 0 else a - b
    # The sum of long JSON numbers can be short. The short decimals of a model must not become floats.
    is_decimal = is_json and isinstance(total, decimal.Decimal)
    return _as_json(total) if is_decimal and all(type(_as_json(it)) is type(it) for it in (a, b)) else total


def _summing(build: Callable[[_Step, _Step], Aggregation]) -> Aggregation:
    """`build` takes the steps that add and subtract."""

    def step(name: str, sign: int, is_json: bool) -> _Step:
        return lambda total, value: _operation(name, lambda a, b: _total(a, b, sign, is_json), total, value)

    typed, plain = (build(step("add", 1, is_json), step("sub", -1, is_json)) for is_json in (False, True))
    return replace(typed, _in_json=plain)


@dataclass(frozen=True, eq=False)
class Aggregation:
    """One field of an aggregate."""

    _of: str | Expr | None
    _initial: object
    _add: _Step
    # Combines the states of two sessions. The default is `_add`.
    _merge: _Step | None = None
    _subtract: _Step | None = None
    _finish: Callable[[Expr], Expr] | None = None
    # Replaces this aggregation in a store without a typed serde.
    _in_json: Aggregation | None = None
    _name: str = ""

    def _describe(self) -> str:
        return f"{self._name}({self._input()._text})"

    def _input(self) -> Expr:
        return col() if self._of is None else self._of if isinstance(self._of, Expr) else col(self._of)

    def _apply(self, step: _Step, state: Expr) -> Expr:
        value = self._input()
        return when(value._is_none(), state, step(state, value))

    def _combine(self, state: Expr, other: Expr) -> Expr:
        return when(other._is_none(), state, (self._merge or self._add)(state, other))


def count(of: str | Expr | None = None) -> Aggregation:
    return Aggregation(of, 0, lambda n, _: n + 1, lambda n, other: n + other, lambda n, _: n - 1, _name="count")


def sum(of: str | Expr | None = None) -> Aggregation:
    return _summing(lambda plus, minus: Aggregation(of, 0, plus, _subtract=minus, _name="sum"))


def mean(of: str | Expr | None = None) -> Aggregation:
    """The changelog holds the sum and the count."""
    return _summing(
        lambda plus, minus: Aggregation(
            of,
            [0, 0],
            lambda state, value: lit([plus(state[0], value), state[1] + 1]),
            lambda state, other: lit([plus(state[0], other[0]), state[1] + other[1]]),
            lambda state, value: lit([minus(state[0], value), state[1] - 1]),
            lambda state: when(state[1], state[0] / state[1], None),
            _name="mean",
        )
    )


def min(of: str | Expr | None = None) -> Aggregation:
    return Aggregation(of, None, lambda low, value: when(low._is_none() | (value < low), value, low), _name="min")


def max(of: str | Expr | None = None) -> Aggregation:
    return Aggregation(of, None, lambda most, value: when(most._is_none() | (value > most), value, most), _name="max")


def first(of: str | Expr | None = None) -> Aggregation:
    return Aggregation(of, None, lambda kept, value: when(kept._is_none(), value, kept), _name="first")


def last(of: str | Expr | None = None) -> Aggregation:
    return Aggregation(of, None, lambda _, value: value, _name="last")


def collect(of: str | Expr | None = None) -> Aggregation:
    """A list of the values. It must fit into one record of the changelog."""
    return Aggregation(of, [], lambda items, value: items + [value], lambda items, more: items + more, _name="collect")
