"""The format in which the default store keeps a value with types that JSON lacks. Reading it runs no code.

It is JSON in which everything but a scalar is a pair of a type's name and its content.
"""

from __future__ import annotations

import base64
import json
import sys
from collections import deque
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

_SCALARS = (type(None), bool, int, float, str)
_print = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode


def from_numpy(value: object) -> object:
    """Python's bool, int, float or str for a scalar of numpy that it holds exactly. Other values stay as they are."""
    numpy = sys.modules.get("numpy")
    if numpy is None or not isinstance(value, numpy.generic) or value.dtype.kind not in "biufU":
        return value
    return value.item()


def type_name(value: object) -> str:
    """Names a type in an error. Several modules have a `bool`, and a dict can be the problem for its keys."""
    cls = type(value)
    if isinstance(value, dict) and (others := [key for key in value if type(key) is not str]):
        return f"{cls.__name__} with {type_name(others[0])} keys"
    module = cls.__module__.partition(".")[0]
    return f"numpy.{cls.__name__}" if module == "numpy" else cls.__name__


def _dump_time(value: datetime | time) -> object:
    zone = value.tzinfo.key if isinstance(value.tzinfo, ZoneInfo) else None
    # Only a fixed offset is known without a date.
    if zone is None and value.tzinfo is not None and value.tzinfo.utcoffset(None) is None:
        raise TypeError(
            f"the default serde would lose the rules of the time zone {value.tzinfo!r}; convert the time with "
            "astimezone() to a ZoneInfo or to UTC"
        )
    return [value.isoformat(), value.fold, zone]


def _load_time(cls: type[datetime | time], text: str, fold: int, zone: str | None) -> object:
    value = cls.fromisoformat(text)
    return value.replace(fold=fold, tzinfo=ZoneInfo(zone) if zone else value.tzinfo)


def _dump_items(items: Any) -> list[object]:
    return [_dump(item) for item in items]


def _dump_set(items: Any) -> list[object]:
    """The order of a set differs between processes."""
    return sorted(_dump_items(items), key=_print)


_FORMS: dict[type, tuple[Callable[[Any], object], Callable[[Any], object]]] = {
    list: (_dump_items, lambda items: list(map(_load, items))),
    tuple: (_dump_items, lambda items: tuple(map(_load, items))),
    set: (_dump_set, lambda items: set(map(_load, items))),
    frozenset: (_dump_set, lambda items: frozenset(map(_load, items))),
    deque: (lambda it: [it.maxlen, *_dump_items(it)], lambda parts: deque(map(_load, parts[1:]), parts[0])),
    dict: (lambda it: list(map(_dump_items, it.items())), lambda pairs: {_load(k): _load(v) for k, v in pairs}),
    bytes: (lambda data: base64.b64encode(data).decode(), base64.b64decode),
    Decimal: (str, Decimal),
    UUID: (str, UUID),
    date: (date.isoformat, date.fromisoformat),
    time: (_dump_time, lambda parts: _load_time(time, *parts)),
    datetime: (_dump_time, lambda parts: _load_time(datetime, *parts)),
    timedelta: (lambda it: [it.days, it.seconds, it.microseconds], lambda parts: timedelta(*parts)),
}
_LOADERS = {cls.__name__: load for cls, (_, load) in _FORMS.items()}


def _dump(value: object) -> object:
    value = from_numpy(value)
    if type(value) in _SCALARS:
        return value
    if (form := _FORMS.get(type(value))) is None:
        raise TypeError(
            f"the default serde would not return {type_name(value)} unchanged; convert it, or pass its type or a serde "
            "as value=, for example to app.key_value_store()"
        )
    return [type(value).__name__, form[0](value)]


def _load(node: Any) -> object:
    return _LOADERS[node[0]](node[1]) if isinstance(node, list) else node


def dump_typed(value: object) -> bytes:
    try:
        node = _dump(value)
    except RecursionError:
        raise ValueError("the value contains itself, or nests too deeply") from None
    try:
        text = _print(node)
    except ValueError as error:
        raise ValueError("JSON has no NaN or infinity; replace it, for example with None") from error
    return text.encode()


def load_typed(data: bytes) -> object:
    return _load(json.loads(data))
