"""Converts between JSON values and the types in the hints of dataclasses. Nothing is coerced or rounded."""

from __future__ import annotations

import base64
import dataclasses
import json
import math
import re
import types
import typing
from collections import abc
from collections.abc import Callable
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from typing import Any, Literal, NamedTuple, TypeVar, get_args, get_origin
from uuid import UUID

from . import _native
from ._typed import from_numpy, type_name

SchemaType = Literal["JSON", "AVRO", "PROTOBUF"]
Function = Callable[[Any], Any]

# The JSON of a Protobuf record names its message in this member.
TYPE_MEMBER = "@type"
# Faust names a record's class in this member.
FAUST_MEMBER = "__faust"
DROP_NANOSECONDS = "drop them with Partial(model, members=False)"
MAX_CACHED_TYPES = 1024

_MISMATCH = (TypeError, ValueError, ArithmeticError)
_FRACTION = re.compile(r"[.,](\d+)")


class MayDrop(NamedTuple):
    """What a model may leave out of its input."""

    members: bool = False
    nanoseconds: bool = False


class Converter(NamedTuple):
    """`load` takes a JSON value in which fractions are `Decimal`. `dump` returns one in which they are `float`."""

    load: Function
    dump: Function
    fields: frozenset[str] = frozenset()


class Converters:
    """Builds the converters of one format. `other` returns those of the classes that a library converts."""

    def __init__(self, format: SchemaType, other: Callable[[Any], Converter | None], may_drop: MayDrop) -> None:
        self._may_drop = may_drop
        self._other = other
        self._format = format
        self._classes: dict[object, Converter] = {
            **{cls: _checked(cls) for cls in (type(None), bool, int, str)},
            float: Converter(self._load_float, self._dump_float),
            Decimal: Converter(lambda it: Decimal(_expect(it, str, int, Decimal)), _text(Decimal, Decimal, str).dump),
            UUID: _text(UUID, UUID, str),
            date: _text(date, date.fromisoformat, date.isoformat),
            time: _text(time, lambda text: time.fromisoformat(self._microseconds(text)), time.isoformat),
            datetime: _text(datetime, lambda it: datetime.fromisoformat(self._microseconds(it)), datetime.isoformat),
            bytes: _text(bytes, lambda text: text.encode("latin-1"), lambda data: data.decode("latin-1"))
            if format == "AVRO"
            else _text(bytes, lambda it: base64.b64decode(it, validate=True), lambda it: base64.b64encode(it).decode()),
        }

    def of(self, hint: Any) -> Converter:
        cls, arguments = get_origin(hint) or hint, get_args(hint)
        if hint is Any or hint is object or isinstance(hint, TypeVar):
            return Converter(with_floats, lambda value: value)
        if cls in (typing.Annotated, typing.Final):
            return self.of(arguments[0])
        if inner := getattr(hint, "__supertype__", None) or getattr(hint, "__value__", None):
            return self.of(inner)
        if cls in (typing.Union, types.UnionType):
            # An integer stays an integer in `float | int`.
            return _union(hint, [self.of(it) for it in sorted(arguments, key=lambda it: it is not int)])
        if cls is Literal:
            return _union(hint, [_constant(value, self.of(type(value))) for value in arguments])
        known = None if arguments and dataclasses.is_dataclass(cls) else self._classes.get(cls)
        if isinstance(cls, type) and (converter := known or self._other(hint) or self._new(cls, hint)):
            return converter
        raise TypeError(f"{hint!r} has no JSON form; use a dataclass, a pydantic model, a msgspec struct or a Serde")

    def _new(self, cls: Any, hint: Any) -> Converter | None:
        arguments = get_args(hint)
        if dataclasses.is_dataclass(cls):
            return self._classes.get(hint) or self._dataclass(cls, hint)
        if issubclass(cls, Enum):
            return Converter(lambda value: cls(with_floats(value)), lambda member: _expect(member, cls).value)
        if typing.is_typeddict(cls):
            return self._typed_dict(cls)
        if cls in (dict, abc.Mapping):
            key, item = arguments or (str, Any)
            return _mapping(_text(int, _integer_key, str) if key is int else self.of(key), self.of(item))
        if cls is tuple and arguments and arguments[-1] is not ...:
            return _tuple([self.of(it) for it in arguments])
        if cls in (list, tuple, set, frozenset, abc.Sequence):
            return _collection(list if cls is abc.Sequence else cls, self.of(arguments[0] if arguments else Any))
        return None

    def _typed_dict(self, cls: type) -> Converter:
        hints, other = field_hints(cls), self.of(Any)
        members: dict[str, Converter] = {}
        self._classes[cls] = Converter(
            lambda value: {name: members.get(name, other).load(it) for name, it in _expect(value, dict).items()},
            lambda value: {name: members.get(name, other).dump(it) for name, it in _expect(value, dict).items()},
            frozenset(hints),
        )
        members.update((name, self.of(hint)) for name, hint in hints.items())
        return self._classes[cls]

    def _dataclass(self, cls: Any, hint: Any) -> Converter:
        def load(members: Any) -> Any:
            if not known.issuperset(_expect(members, dict)) and not self._may_drop.members:
                raise dropped(f"{cls.__name__}.{min(members.keys() - known)}")
            values: dict[str, Any] = dict.fromkeys(nullable)
            for name, converter in converters:
                if name in members:
                    values[name] = convert(name, converter.load, members[name])
            assigned = [(name, values.pop(name)) for name in without_init if name in values]
            instance = cls(**values)
            for name, value in assigned:
                object.__setattr__(instance, name, value)
            return instance

        def dump(instance: Any) -> Any:
            if type(instance) is not cls:
                raise TypeError(f"expected {cls.__name__}, found {type(instance).__name__}")
            return {name: convert(name, converter.dump, getattr(instance, name)) for name, converter in converters}

        def convert(name: str, function: Function, value: Any) -> Any:
            try:
                return function(value)
            except _MISMATCH as error:
                raise ValueError(f"{cls.__name__}.{name}: {error}") from error

        arguments = dict(zip(getattr(cls, "__parameters__", ()), get_args(hint), strict=False))
        hints, fields = {name: _bound(it, arguments) for name, it in field_hints(cls).items()}, dataclasses.fields(cls)
        # The class may contain itself.
        self._classes[hint] = Converter(load, dump, frozenset(field.name for field in fields))
        converters = [(field.name, self.of(hints[field.name])) for field in fields]
        known = self._classes[hint].fields | {TYPE_MEMBER if self._format == "PROTOBUF" else FAUST_MEMBER}
        without_init = [field.name for field in fields if not field.init]
        required = [it.name for it in fields if it.init and it.default is it.default_factory is dataclasses.MISSING]
        nullable = [name for name in required if _is_optional(hints[name])]
        return self._classes[hint]

    def _microseconds(self, text: str) -> str:
        """ISO 8601 in the form that Python 3.10 parses. Later versions would drop the nanoseconds."""
        if fraction := _FRACTION.search(text):
            if fraction[1][6:].strip("0") and not self._may_drop.nanoseconds:
                raise ValueError(f"Python cannot hold the nanoseconds of {text}; use str, or {DROP_NANOSECONDS}")
            text = text.replace(fraction[0], f".{fraction[1][:6]:0<6}", 1)
        return text.replace("Z", "+00:00")

    def _load_float(self, value: Any) -> float:
        if self._format != "JSON" and str(value).partition(":")[0] in ("NaN", "Infinity", "-Infinity"):
            return float(value.partition(":")[0])
        return exact_float(_expect(value, Decimal, int))

    def _dump_float(self, value: Any) -> float | str:
        value = value if type(value) is float else _expect(value, float, int)
        number = value if isinstance(value, float) else exact_float(value)
        if math.isfinite(number):
            return number
        if self._format == "JSON":
            raise ValueError("JSON has no NaN or infinity; use Avro or Protobuf")
        return json.dumps(number)


def dropped(path: str) -> ValueError:
    return ValueError(f"the member {path} would be dropped; add the field, or read values with Partial(model)")


def field_hints(cls: type) -> dict[str, Any]:
    try:
        return typing.get_type_hints(cls, localns={cls.__name__: cls})
    except NameError as error:
        raise TypeError(f"cannot resolve the hints of {cls.__name__}: {error}; define it at module level") from None


def _find_field_names(cls: Any) -> tuple[str, ...] | None:
    if hasattr(cls, "model_fields"):
        return (*cls.model_fields, "model_extra")
    if dataclasses.is_dataclass(cls):
        return tuple(field.name for field in dataclasses.fields(cls))
    return getattr(cls, "__struct_fields__", None)


field_names: Callable[[type], tuple[str, ...] | None] = lru_cache(MAX_CACHED_TYPES)(_find_field_names)


def exact_float(number: Decimal | int) -> float:
    """The float that prints as this number."""
    result = float(number)
    if result == number if isinstance(number, int) else _native.fits_float(str(number)):
        return result
    raise ValueError(f"a float cannot hold {number}; use Decimal")


def with_floats(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: with_floats(item) for key, item in value.items()}
    if isinstance(value, list):
        return [with_floats(item) for item in value]
    if not isinstance(value, Decimal):
        return value
    if Decimal(repr(float(value))) != value and not _native.fits_float(str(value)):
        raise ValueError(f"a float would change {value}; read it into a field of the dataclass")
    return float(value)


def _expect(value: Any, *classes: type) -> Any:
    if type(value) in classes or (isinstance(value, classes) and not isinstance(value, bool)):
        return value
    if (scalar := from_numpy(value)) is not value and type(scalar) in classes:
        return scalar
    expected = " or ".join(cls.__name__ for cls in classes)
    if value is None:
        raise TypeError(f"expected {expected}, found None; add `| None` to the hint to accept it")
    raise TypeError(f"expected {expected}, found {type_name(value)}")


def _bound(hint: Any, arguments: dict[object, object]) -> Any:
    """The hint with the arguments of a generic class in place of its type variables."""
    if arguments and get_origin(hint) and getattr(hint, "__parameters__", ()):
        return hint[tuple(arguments.get(it, it) for it in hint.__parameters__)]
    return arguments.get(hint, hint) if isinstance(hint, TypeVar) else hint


def _is_optional(hint: Any) -> bool:
    return get_origin(hint) in (typing.Union, types.UnionType) and type(None) in get_args(hint)


def _integer_key(text: str) -> int:
    if str(int(text)) != text:
        raise ValueError(f"the key {text!r} is not a plain integer")
    return int(text)


def _checked(cls: type) -> Converter:
    def check(value: Any) -> Any:
        return value if type(value) is cls else _expect(value, cls)

    return Converter(check, check)


def _text(cls: type, parse: Function, show: Function) -> Converter:
    return Converter(lambda text: parse(_expect(text, str)), lambda value: show(_expect(value, cls)))


def _constant(constant: object, converter: Converter) -> Converter:
    def check(value: Any) -> Any:
        if value != constant:
            raise ValueError(f"expected {constant!r}")
        return value

    return Converter(lambda value: check(converter.load(value)), lambda value: converter.dump(check(value)))


def _union(hint: object, branches: list[Converter]) -> Converter:
    def first(functions: list[Function], value: Any) -> Any:
        errors = []
        for function in functions:
            try:
                return function(value)
            except _MISMATCH as error:
                errors.append(str(error))
        raise ValueError(f"nothing in {hint} matches: {'; '.join(errors)}")

    def load(value: Any) -> Any:
        if not isinstance(value, dict):
            return first(loads, value)
        # A class may ignore unknown members, so the one with the most similar fields comes first.
        similar = sorted(branches, key=lambda it: (len(value.keys() - it.fields), len(it.fields)))
        return first([it.load for it in similar], value)

    loads, dumps = [it.load for it in branches], [it.dump for it in branches]
    return Converter(load, lambda value: first(dumps, value))


def _mapping(keys: Converter, items: Converter) -> Converter:
    def load(value: Any) -> Any:
        loaded = {keys.load(key): items.load(item) for key, item in _expect(value, dict).items()}
        if len(loaded) < len(value):
            raise ValueError("two members have equal keys, so one would be dropped; use str keys")
        return loaded

    return Converter(load, lambda it: {keys.dump(key): items.dump(item) for key, item in _expect(it, dict).items()})


def _tuple(items: list[Converter]) -> Converter:
    return Converter(
        lambda value: tuple(it.load(item) for it, item in zip(items, _expect(value, list), strict=True)),
        lambda value: [it.dump(item) for it, item in zip(items, _expect(value, tuple), strict=True)],
    )


def _collection(cls: type, items: Converter) -> Converter:
    def dump(value: Any) -> Any:
        dumped = [items.dump(item) for item in _expect(value, cls)]
        # The order of a set differs between processes.
        return sorted(dumped, key=repr) if cls in (set, frozenset) else dumped

    return Converter(lambda value: cls(map(items.load, _expect(value, list))), dump)
