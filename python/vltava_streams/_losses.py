"""Finds the input that pydantic or msgspec has dropped or rounded, which neither library reports.

A member that the model writes back unchanged is safe. Any other may be renamed, omitted or lost. To tell these apart,
the input is loaded again with another value in the member's place.
"""

from __future__ import annotations

import json
import re
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime, time, timedelta
from decimal import Decimal
from functools import reduce
from itertools import islice
from operator import getitem
from typing import Any

from . import _native
from ._hints import DROP_NANOSECONDS, FAUST_MEMBER, TYPE_MEMBER, MayDrop, SchemaType, dropped, field_names
from ._serde import Json
from ._values import IMMUTABLE, parse_exact

_Steps = tuple[str | int, ...]
# A test for the result of rounding a value, and another value with a different result.
_Rounding = tuple[Callable[[Any], bool], object]

_MAX_READ_MEMBERS = 1024
_PROBE = "vltava-streams-probe"
_NUMBER = re.compile(r"\s*[-+]?(\d+(\.\d*)?|\.\d+)([eE][-+]?\d{1,4})?\s*")
_NANOSECONDS = re.compile(r"[.,](\d{6})0*[1-9]")
_MICROSECONDS = 10**6


class InputCheck:
    """With `has_variants`, one path can belong to several classes. With `has_arrays`, a list can be a model."""

    def __init__(
        self, load: Callable[[bytes], Any], format: SchemaType, may_drop: MayDrop, has_variants: bool, has_arrays: bool
    ) -> None:
        self._load, self._has_variants, self._has_arrays = load, has_variants, has_arrays
        self._is_partial, self._keeps_times = may_drop.members, not may_drop.nanoseconds
        self._ignored = f".{TYPE_MEMBER}" if format == "PROTOBUF" else None
        # The members that the model reads but does not write, such as aliases and omitted defaults.
        self._read_members: set[object] = {self._ignored}
        # The paths at which a float is not a number of seconds.
        self._plain_floats: set[str] = set()

    def check(self, data: bytes, model: object, dumped: bytes) -> None:
        if paths := _native.missing_members(data, dumped):
            missing, floats = paths
            if self._plain_floats.issuperset(floats) and (self._is_partial or self._read_members.issuperset(missing)):
                return
        parts = _parts(model)
        classes = self._has_variants and hash(tuple(type(it) for it in parts if type(it) not in IMMUTABLE))
        for steps, read, written in _changes(parse_exact(data.decode()), parse_exact(dumped.decode()), ()):
            path, name = "".join(f".{step}" for step in steps if isinstance(step, str)), steps[-1] if steps else 0
            if self._rounds(data, steps, read, parts) or (written is ... and _rounds_key(name, parts)):
                is_time = self._keeps_times and isinstance(read, str) and not _NUMBER.fullmatch(read)
                remedy = f"if it has nanoseconds, {DROP_NANOSECONDS}" if is_time else "or as Decimal or int"
                raise ValueError(f"{type(model).__name__}{path} would be rounded; declare it as str, {remedy}")
            is_plain = paths and not self._has_variants and isinstance(read, Decimal) and any(_roundings(read))
            if is_plain and len(self._plain_floats) < _MAX_READ_MEMBERS:
                self._plain_floats.add(path)
            if written is not ... or self._is_partial or path == self._ignored:
                continue
            if isinstance(name, int):
                if not self._has_arrays:
                    continue
                path += f"[{name}]"
            if (member := (steps, classes) if self._has_variants else path) not in self._read_members:
                if FAUST_MEMBER not in steps and not _is_ignored(model, steps) and not self._reads(data, steps, read):
                    raise dropped(type(model).__name__ + path)
                if len(self._read_members) < _MAX_READ_MEMBERS:
                    self._read_members.add(member)

    def _reads(self, data: bytes, steps: _Steps, value: object) -> bool:
        """A model that reads a member either rejects or keeps another value in its place."""
        parts = self._parts_with(data, steps, [_PROBE])
        if not parts or any(_PROBE in repr(it).lower() for it in parts):
            return True
        # An alias can be a path.
        inner = value.items() if isinstance(value, dict) else ()
        return any(self._reads(data, (*steps, name), item) for name, item in islice(inner, 1))

    def _rounds(self, data: bytes, steps: _Steps, value: object, parts: list[Any]) -> bool:
        for is_result, other in _roundings(value, self._keeps_times):
            # Another member may have the same value as the result, and a set keeps one of both.
            if count := sum(map(is_result, parts)):
                changed = self._parts_with(data, steps, other)
                if sum(map(is_result, changed)) < count or len(changed) > len(parts):
                    return True
        return False

    def _parts_with(self, data: bytes, steps: _Steps, other: object) -> list[Any]:
        """The parts of the model if one member had another value, or none if the model rejects that."""
        # NaN, which only pydantic reads, becomes text.
        root: Any = [json.loads(data, parse_float=Decimal, parse_constant=str)]
        *parents, last = 0, *steps
        reduce(getitem, parents, root)[last] = other
        changed = Json().encode(root[0])
        try:
            return _parts(self._load(changed))
        except Exception:  # noqa: BLE001
            return []


def _is_ignored(part: Any, steps: _Steps) -> bool:
    """Whether the member is an extra one of a pydantic class that declares `extra="ignore"`."""
    ignores = False
    for step in steps:
        while getattr(type(part), "__pydantic_root_model__", False):
            part = part.root
        cls = type(part)
        if (config := getattr(cls, "model_config", getattr(cls, "__pydantic_config__", None))) is not None:
            ignores = config.get("extra") == "ignore"
        if (names := field_names(cls)) is not None:
            fields = getattr(cls, "model_fields", None) or getattr(cls, "__pydantic_fields__", {})
            name = next((it for it in names if step in _input_names(it, fields.get(it))), None)
            if name is None:
                return ignores
            part = getattr(part, name)
        elif isinstance(part, Mapping):
            part = next((item for key, item in part.items() if step in (key, str(key))), None)
        elif isinstance(part, list | tuple | deque) and isinstance(step, int) and step < len(part):
            part = part[step]
        elif isinstance(part, set | frozenset):
            part = next(iter(part), None)
        else:
            return False
    return False


def _input_names(name: str, field: Any) -> list[object]:
    alias = getattr(field, "validation_alias", None)
    return [name, *getattr(alias, "choices", [alias])]


def _changes(read: Any, written: Any, steps: _Steps) -> Iterator[tuple[_Steps, Any, Any]]:
    """The scalars that differ in the output, and the members that it lacks, with `...` as their output."""
    if written is ... or not isinstance(read, dict | list):
        yield steps, read, written
    if isinstance(read, dict):
        items = [(name, it, written.get(name, ...) if isinstance(written, dict) else ...) for name, it in read.items()]
    elif isinstance(read, list):
        outputs = written + [...] * len(read) if isinstance(written, list) else [None] * len(read)
        items = list(zip(range(len(read)), read, outputs, strict=False))
    else:
        return
    for step, item, output in items:
        # A float may print as an integer that it does not hold.
        if item != output or type(item) is not type(output) or isinstance(item, dict | list):
            yield from _changes(item, output, (*steps, step))


def _parts(model: object) -> list[Any]:
    """The model and all values in it."""
    parts: list[Any] = [model]
    seen: set[int] = set()
    for part in parts:
        if type(part) in IMMUTABLE or id(part) in seen:
            continue
        seen.add(id(part))
        if (names := field_names(type(part))) is not None:
            parts.extend([getattr(part, name, None) for name in names])
        elif isinstance(part, Mapping):
            parts.extend([*part, *part.values()])
        elif isinstance(part, list | tuple | set | frozenset | deque):
            parts.extend(part)
        elif hasattr(part, "get_secret_value"):
            parts.append(part.get_secret_value())
        elif hasattr(part, "tolist"):
            parts.append(part.tolist())
    return parts


def _rounds_key(name: str | int, parts: list[Any]) -> bool:
    keys = (key for part in parts if isinstance(part, Mapping) for key in part)
    tests = [is_result for is_result, _ in _roundings(name)]
    return bool(tests) and any(is_result(key) for key in keys for is_result in tests)


def _roundings(value: Any, of_times: bool = True) -> Iterator[_Rounding]:
    """The ways in which a float, a time or a duration could round a JSON value."""
    if isinstance(value, str) and value.lstrip().startswith(("[", "{")):
        # pydantic's `Json` parses text.
        try:
            inner = _parts(parse_exact(value))
        except ValueError:
            return
        yield from ((is_result, "") for it in inner for is_result, _ in _roundings(it, of_times))
    elif isinstance(value, str) and not _NUMBER.fullmatch(value):
        if of_times and (found := _NANOSECONDS.search(value)):
            other = f"{value[: found.start(1)]}{(int(found[1]) + 10) % _MICROSECONDS:06}{value[found.end(1) :]}"
            yield _has_microseconds(int(found[1])), other
    elif type(value) in (int, Decimal, str):
        cls, number = type(value), Decimal(value)
        nearest = float(number)
        if not (nearest == value if cls is int else _native.fits_float(str(number))):
            yield (lambda it: isinstance(it, float) and it == nearest), cls(1 if nearest == 0 else 0)
        elif cls is Decimal and abs(nearest) > 2**53 and nearest != number:
            yield (lambda it: isinstance(it, int) and it == nearest), 0
        elif cls is not int:
            # The last digits of a float such as `time.time()` are noise.
            number = Decimal(f"{nearest:.15g}")
        if not of_times:
            return
        # pydantic reads a large number as milliseconds.
        if abs(nearest) < 1e15 and (count := abs(number) * (1000 if abs(nearest) > 2e10 else _MICROSECONDS)) % 1:
            yield _has_microseconds(int(count)), cls(number + Decimal("0.0123"))


def _has_microseconds(count: int) -> Callable[[Any], bool]:
    near = {sign * (count + up) % _MICROSECONDS for sign in (1, -1) for up in (0, 1)}
    return lambda it: (
        it.microseconds in near
        if isinstance(it, timedelta)
        else isinstance(it, datetime | time) and it.microsecond in near
    )
