"""Records and windowed keys, and the conversions that the native module leaves to Python."""

from __future__ import annotations

import copy
import enum
import gc
import json
import operator
import re
import sys
from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, is_dataclass
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final, Generic
from uuid import UUID

# The native module finds these here.
from ._typed import dump_typed, from_numpy, load_typed, type_name  # noqa: F401

if TYPE_CHECKING:
    from typing_extensions import TypeVar

    K = TypeVar("K", default=Any)
    V = TypeVar("V", default=Any)
    R = TypeVar("R", default=Any)
    W = TypeVar("W", default=Any)
    TextKey = TypeVar("TextKey", default=str)
else:
    from typing import TypeVar

    K, V, R, W, TextKey = map(TypeVar, ["K", "V", "R", "W", "TextKey"])

Duration = timedelta | float
Timestamp = int | datetime
Headers = Mapping[str, bytes | str | None] | Iterable[tuple[str, bytes | str | None]]

MAX_TIME = 2**63 - 1
_EPOCH = datetime.fromtimestamp(0, timezone(timedelta()))
_RFC_3339 = re.compile(r"(\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d)(?:\.(\d+))?(?:Z|([+-]\d\d:\d\d))")
_MILLISECOND = timedelta(milliseconds=1)
IMMUTABLE = frozenset({type(None), bool, int, float, str, bytes, Decimal, UUID, date, datetime, time, timedelta})
# What the native module needs to find out whether an object is shared.
SHARING = IMMUTABLE, (type, enum.Enum), sys.getrefcount, gc.get_referents


class Delete(enum.Enum):
    """An aggregator returns `DELETE` to delete its row. For `map_values` and joiners, it is a tombstone."""

    DELETE = enum.auto()


DELETE: Final = Delete.DELETE


@dataclass(frozen=True, order=True)
class Windowed(Generic[K]):
    """A key with its window, in milliseconds. `end` is inclusive only for sliding windows and sessions."""

    key: K
    start: int
    end: int


@dataclass
class Record(Generic[K, V]):
    """A decoded record. Null is `None`."""

    key: K
    value: V
    timestamp: int
    headers: list[tuple[str, bytes | None]] = field(default_factory=list)
    topic: str | None = field(default=None, compare=False)
    partition: int = field(default=0, compare=False)
    offset: int = field(default=-1, compare=False)


def millis(duration: Duration) -> int:
    if not isinstance(duration, timedelta | int | float):
        raise TypeError(f"a duration is a timedelta or a number of seconds, not {duration!r}")
    whole, rest = divmod(duration if isinstance(duration, timedelta) else timedelta(seconds=duration), _MILLISECOND)
    if whole < 0 or rest:
        raise ValueError(f"a duration must be whole milliseconds and not negative, unlike {duration!r}")
    return whole


def optional_millis(duration: Duration | None) -> int | None:
    return None if duration is None else millis(duration)


def to_timestamp(value: Any) -> int:
    if isinstance(value, str) and (found := _RFC_3339.fullmatch(value)):
        # Python 3.10 parses neither `Z` nor the nanoseconds of Go and .NET.
        value = datetime.fromisoformat(f"{found[1]}.{(found[2] or '')[:3]:0<3}{found[3] or '+00:00'}")
    if isinstance(value, datetime) and value.utcoffset() is not None:
        return (value - _EPOCH) // _MILLISECOND
    if isinstance(value, bool) or not hasattr(value, "__index__"):
        raise TypeError(
            f"a timestamp is an int of milliseconds, or a datetime or RFC 3339 text with a time zone, not {value!r}"
        )
    return operator.index(value)


def header_list(headers: Headers) -> list[tuple[str, bytes | None]]:
    """Text is encoded as UTF-8."""
    pairs = headers.items() if isinstance(headers, Mapping) else headers
    return [(name, value if type(value) is bytes else _header_value(name, value)) for name, value in pairs]


def _header_value(name: str, value: Any) -> bytes | None:
    if value is None or isinstance(value, str):
        return None if value is None else value.encode()
    if isinstance(value, bytes | bytearray | memoryview | list | tuple):
        return bytes(value)
    raise TypeError(f"the header {name!r} must be bytes, str or None, not {type_name(value)}; convert it with str()")


def parse_exact(text: str) -> object:
    return json.loads(text, parse_float=Decimal)


def isolate(value: Any) -> Any:
    """A copy that a function may change."""
    cls = type(value)
    if cls in IMMUTABLE or cls is object or isinstance(value, enum.Enum):
        return value
    # Flat models are common, and `deepcopy` is slow.
    is_simple = cls.__base__ is object and is_dataclass(cls) and not hasattr(cls, "__slots__")
    if is_simple and IMMUTABLE.issuperset(map(type, vars(value).values())):
        twin = object.__new__(cls)
        vars(twin).update(vars(value))
        return twin
    is_pydantic = getattr(value, "__pydantic_private__", True) is None and not value.__pydantic_extra__
    if is_pydantic and IMMUTABLE.issuperset(map(type, vars(value).values())):
        return copy.copy(value)
    if (names := getattr(cls, "__struct_fields__", ())) and all(type(getattr(value, it)) in IMMUTABLE for it in names):
        return copy.copy(value)
    try:
        return copy.deepcopy(value)
    except TypeError as error:
        raise TypeError(f"a key or value must support copy.deepcopy, unlike {cls.__name__}: {error}") from error


def to_text(value: object) -> object:
    """What an output topic with text gets for another type."""
    if isinstance(value, date | time):
        return value.isoformat()
    return str(value) if isinstance(value, UUID | Decimal) else from_numpy(value)


def to_json(value: object) -> object:
    """What an output topic gets for a type that JSON lacks."""
    if isinstance(value, Windowed):
        return {"key": value.key, "start": value.start, "end": value.end}
    if isinstance(value, enum.Enum) and value is not DELETE:
        return value.value
    if isinstance(value, Mapping):
        members = {_member_name(name): item for name, item in value.items()}
        if len(members) < len(value):
            raise ValueError("two keys of a dict have the same text in JSON; convert them to distinct str")
        return members
    if isinstance(value, list | tuple | deque):
        return list(value)
    if value is DELETE:
        raise TypeError("DELETE can only be the result of an aggregator, a joiner or map_values' function; use None")
    if isinstance(value, timedelta):
        raise TypeError("timedelta has no JSON form; write its total_seconds()")
    if isinstance(value, set | frozenset):
        try:
            return sorted(value)
        except TypeError:
            return sorted(value, key=repr)
    if (scalar := from_numpy(value)) is not value and type(scalar) is not type(value):
        return scalar
    if (numpy := sys.modules.get("numpy")) and isinstance(value, numpy.datetime64):
        return None if numpy.isnat(value) else str(value)
    if numpy and isinstance(value, numpy.ndarray):
        return list(value) if value.ndim else value[()]
    for base, convert in _BASES:
        if isinstance(value, base):
            return convert(value)
    from ._models import to_plain

    return to_plain(value)


def _member_name(key: object) -> str:
    name = key if type(key) in (str, int) else to_json(key) if isinstance(key, _NAMES) else from_numpy(key)
    if type(name) not in (str, int):
        raise TypeError(f"a dict with {type_name(key)} keys has no JSON form; convert the keys to str")
    return str(name)


_NAMES = str, enum.Enum, UUID, date, time
_BASES: list[tuple[Any, Any]] = [
    (str, str.__str__),
    (int, int.__int__),
    (float, float.__float__),
    ((date, time), lambda it: it.isoformat()),
    (UUID, str),
]
