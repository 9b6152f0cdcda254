"""Expressions: computations on records that run in Rust, with the results and the exceptions of Python."""

from __future__ import annotations

import operator
import zlib
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from dataclasses import is_dataclass
from typing import Any, NoReturn

from . import _native
from ._values import IMMUTABLE

_Native = _native.Expr
_MAX_TEXT = 200


def _is_model(value: object) -> bool:
    return is_dataclass(value) or hasattr(value, "_fields") or not (value is None or hasattr(value, "__getitem__"))


def _item(value: Any, index: Any) -> Any:
    if isinstance(value, defaultdict) and value.default_factory and index not in value:
        return value.default_factory()
    is_attribute = isinstance(index, str) and not isinstance(value, int | float) and _is_model(value)
    return getattr(value, index) if is_attribute else value[index]


def _get(value: Any, index: Any, default: Any) -> Any:
    if isinstance(value, dict):
        return value.get(index, default)
    try:
        return default if value is None else _item(value, index)
    except (LookupError, AttributeError):
        return default


def _merge(value: Any, added: dict[str, Any]) -> dict[str, Any]:
    if not isinstance(value, Mapping):
        raise TypeError(f"only a dict can get more fields, not {type(value).__name__}; use fields() or a function")
    return {**value, **added}


def _combine(name: str, build: Callable[[list[_Native]], _Native], operands: Iterable[object]) -> Expr:
    parts = [lit(operand) for operand in operands]
    inputs = frozenset[str]().union(*(part._inputs for part in parts))
    return Expr(build([part._node for part in parts]), inputs, f"{name}({', '.join(part._text for part in parts)})")


def constant_text(value: object) -> str:
    """The same text in each process: it has neither an address nor the order of a set."""
    if isinstance(value, list | tuple | set | frozenset):
        return f"[{', '.join(sorted(map(constant_text, value)))}]"
    if isinstance(value, dict):
        return constant_text([f"{constant_text(key)}: {constant_text(item)}" for key, item in value.items()])
    return repr(value) if type(value) in IMMUTABLE or isinstance(value, slice) else type(value).__name__


def _operation(name: str, function: Callable[..., Any], *operands: object) -> Expr:
    """`function` defines the operation, and runs for the operands that Rust does not handle."""
    return _combine(name, lambda nodes: _Native.operation(name, function, nodes), operands)


def _method(name: str, *operands: object) -> Expr:
    return _operation(name, lambda text, *arguments: getattr(text, name)(*arguments), *operands)


def _binary(name: str) -> Callable[[Expr, object], Expr]:
    return lambda self, other: _operation(name, getattr(operator, name), self, other)


def _reflected(name: str) -> Callable[[Expr, object], Expr]:
    return lambda self, other: _operation(name, getattr(operator, name), other, self)


class Expr:
    """A computation on a record. Start with `col()`. `&`, `|` and `~` mean `and`, `or` and `not`."""

    def __init__(self, node: _Native, inputs: frozenset[str] = frozenset(), text: str = "") -> None:
        self._node, self._inputs = node, inputs
        # Stores record this text, so it must not change between versions.
        self._text = text if len(text) <= _MAX_TEXT else f"{text[:40]}...{zlib.crc32(text.encode()):08x}"
        # For a field: the same field, with `None` if it is missing.
        self._lenient: Expr | None = None

    __add__, __radd__ = _binary("add"), _reflected("add")
    __sub__, __rsub__ = _binary("sub"), _reflected("sub")
    __mul__, __rmul__ = _binary("mul"), _reflected("mul")
    __truediv__, __rtruediv__ = _binary("truediv"), _reflected("truediv")
    __floordiv__, __rfloordiv__ = _binary("floordiv"), _reflected("floordiv")
    __mod__, __rmod__ = _binary("mod"), _reflected("mod")
    __lt__, __le__, __gt__, __ge__ = _binary("lt"), _binary("le"), _binary("gt"), _binary("ge")
    __iter__ = None

    def __eq__(self, other: object) -> Expr:  # type: ignore[override]
        return _operation("eq", operator.eq, self, other)

    def __ne__(self, other: object) -> Expr:  # type: ignore[override]
        return _operation("ne", operator.ne, self, other)

    def __neg__(self) -> Expr:
        return _operation("neg", operator.neg, self)

    def __abs__(self) -> Expr:
        return _operation("abs", abs, self)

    def __and__(self, other: Expr | bool) -> Expr:
        return when(self, _condition(other), False)

    def __or__(self, other: Expr | bool) -> Expr:
        return when(self, True, _condition(other))

    def __invert__(self) -> Expr:
        return when(self, False, True)

    def __repr__(self) -> str:
        return f"<Expr {self._text}>"

    def __bool__(self) -> NoReturn:
        raise TypeError("an expression has no truth value yet; use (a > 1) & (b < 2), |, ~, is_in() or when()")

    def __format__(self, spec: str) -> NoReturn:
        raise TypeError("an expression has no text yet; use + and cast(str)")

    def __getitem__(self, index: str | int | slice | Expr) -> Expr:
        if isinstance(index, Expr):
            item = _operation("item", _item, self, index)
        else:
            item = Expr(self._node.item(index, _item), self._inputs, f"{self._text}[{constant_text(index)}]")
        item._lenient = self.get(index)
        return item

    def _or_none(self) -> Expr:
        return self if self._lenient is None else self._lenient

    def _is_none(self) -> Expr:
        return _operation("is_null", lambda value: value is None, self)

    def get(self, index: object, default: object = None) -> Expr:
        """A field or an item, or `default` if it is missing."""
        return _operation("get", _get, self._or_none(), index, default)

    def is_null(self) -> Expr:
        """Whether this is `None` or a missing field."""
        return self._or_none()._is_none()

    def is_not_null(self) -> Expr:
        return ~self.is_null()

    def fill_null(self, default: object) -> Expr:
        """Replaces `None` or a missing field."""
        return when(self.is_null(), default, self)

    def is_in(self, choices: Iterable[object] | Expr) -> Expr:
        return lit(choices if isinstance(choices, Expr | str) else list(choices)).contains(self)

    def contains(self, part: object) -> Expr:
        """Python's `part in self`."""
        return _operation("contains", operator.contains, self, part)

    def len(self) -> Expr:
        return _operation("len", len, self)

    def cast(self, to: type[int | float | str]) -> Expr:
        """Calls `int`, `float`, `str` or `bool`."""
        if to not in (int, float, str, bool):
            raise TypeError(f"cast() takes int, float, str or bool, not {to!r}")
        return when(self, True, False) if to is bool else _operation(to.__name__, to, self)

    def lower(self) -> Expr:
        return _method("lower", self)

    def upper(self) -> Expr:
        return _method("upper", self)

    def strip(self) -> Expr:
        return _method("strip", self)

    def split(self, separator: str | Expr | None = None) -> Expr:
        return _method("split", self, separator)

    def startswith(self, prefix: str | Expr) -> Expr:
        return _method("startswith", self, prefix)

    def endswith(self, suffix: str | Expr) -> Expr:
        return _method("endswith", self, suffix)

    def replace(self, old: str | Expr, new: str | Expr) -> Expr:
        return _method("replace", self, old, new)

    def with_fields(self, /, **values: object) -> Expr:
        """A copy of this dict with these fields added or replaced."""
        return _operation("merge", _merge, self, fields(**values))

    def evaluate(self, value: object, key: object = None) -> Any:
        """The result for one record, to try an expression out."""
        return self._node.evaluate(key, value)


def _condition(operand: object) -> Expr:
    if not isinstance(operand, Expr | bool):
        raise TypeError(f"& and | combine conditions, not {operand!r}; put each comparison in parentheses")
    return when(operand, True, False)


def _input(name: str, index: int, path: Iterable[str | int]) -> Expr:
    expr = Expr(_Native.input(index), frozenset([name]), name)
    for step in path:
        expr = expr[step]
    return expr


def col(*path: str | int) -> Expr:
    """The value, or a field of it: `col("a", 0)` is `value["a"][0]`. A missing field raises `KeyError`."""
    return _input("col", 1, path)


def key(*path: str | int) -> Expr:
    """The key, or a field of it. A windowed key has `key`, `start` and `end`."""
    return _input("key", 0, path)


def acc(*path: str | int) -> Expr:
    """In an aggregator: the aggregate so far."""
    return _input("acc", 2, path)


def left(*path: str | int) -> Expr:
    """In a joiner: the left value."""
    return _input("left", 1, path)


def right(*path: str | int) -> Expr:
    """In a joiner: the right value."""
    return _input("right", 2, path)


def _has_expression(value: object) -> bool:
    if isinstance(value, dict | list | tuple):
        return any(map(_has_expression, value.values() if isinstance(value, dict) else value))
    return isinstance(value, Expr)


def lit(value: object) -> Expr:
    """A constant. A list, a tuple or a dict may contain expressions."""
    if isinstance(value, Expr):
        return value
    if callable(value):
        raise TypeError(f"an expression cannot contain the function {value!r}; call it in a step of its own")
    if not isinstance(value, dict | list | tuple) or not _has_expression(value):
        return Expr(_Native.literal(value), text=constant_text(value))
    if isinstance(value, dict):
        return fields(**value)
    if isinstance(value, tuple):
        return _combine("tuple", _Native.pack, value)
    return _operation("list", lambda *items: list(items), *value)


def fields(**values: object) -> Expr:
    """A dict with these fields."""
    name = f"fields[{', '.join(values)}]"
    return _combine(name, lambda nodes: _Native.fields(list(values), nodes), values.values())


def when(condition: object, then: object, otherwise: object) -> Expr:
    """Python's `then if condition else otherwise`."""
    return _combine("when", lambda nodes: nodes[0].choose(nodes[1], nodes[2]), [condition, then, otherwise])
