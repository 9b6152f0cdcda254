"""Serdes for dataclasses, pydantic models and msgspec structs as JSON.

Each encoded value is decoded again and compared, because the libraries write some values in a form that loses data:
NaN as null, a secret as asterisks, a subclass without its own fields.
"""

from __future__ import annotations

import dataclasses
import json
import logging
import re
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime
from decimal import Decimal
from enum import Enum
from functools import cached_property, lru_cache
from typing import Any, NoReturn, get_args, get_origin, is_typeddict

from ._hints import Converter, Converters, SchemaType, exact_float, field_hints, with_floats
from ._serde import Serde

_MAX_CACHED_TYPES = 1024
_MAX_MEMBER_COUNTS = 256
_MAX_WARNINGS = 16
# Matches every number that a float may be unable to hold.
_LONG_NUMBER = re.compile(rb"[:,\[]\s*-?(?=[\d.]{16}|[\d.]+[eE])(\d+(?:\.\d+)?(?:[eE][-+]?\d{1,9})?)")
_NANOSECONDS = re.compile(rb":\d\d[.,]\d{6}0*[1-9]")


def _reject_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not valid JSON")


_parse = json.JSONDecoder(parse_float=Decimal, parse_constant=_reject_constant).decode
_print = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode


class _Model(Serde[Any]):
    def __init__(self, hint: Any, load: Callable[[bytes], Any], dump: Callable[[Any], bytes]) -> None:
        self.hint, self.load, self.dump = hint, load, dump
        self._is_key = False
        # Only the first value with each number of members is searched for members that the model drops.
        self._member_counts: set[int] = set()
        self._warned: set[str] = set()

    def bind(self, topic: str, is_key: bool) -> Serde[Any]:
        if is_key and _contains(self.hint, (dict, Mapping, set, frozenset, Any, object), set()):
            raise TypeError("equal keys could differ in the order of a dict or a set; use a tuple or a nested model")
        bound = _Model(self.hint, self.load, self.dump)
        bound._is_key = is_key
        return bound

    def encode(self, value: Any) -> bytes:
        data = self.dump(value)
        try:
            restored = self.load(data)
        except Exception as error:
            raise ValueError(f"{type(value).__name__} cannot be read back from its JSON: {error}") from error
        if (path := _difference(value, restored)) is not None:
            raise ValueError(f"{type(value).__name__}{path} would be read back changed; change its type or its value")
        return data

    def decode(self, data: bytes) -> Any:
        value, members = self.load(data), data.count(b":")
        is_new = members not in self._member_counts and len(self._member_counts) < _MAX_MEMBER_COUNTS
        if is_new:
            self._member_counts.add(members)
        if is_new or self._is_key or _NANOSECONDS.search(data) or _exceeds_float(data):
            self._check_input(data, value)
        return value

    def _check_input(self, data: bytes, value: Any) -> None:
        try:
            if (dumped := self.dump(value)) == data:
                return
            read, written = _parse(data.decode()), _parse(dumped.decode())
        except (TypeError, ValueError):
            # A model may be read although it cannot be written.
            return
        for path, is_rounded in _losses(read, written, type(value).__name__):
            if is_rounded:
                raise ValueError(f"{path} would be rounded; declare it as Decimal, int or str")
            if self._is_key:
                raise ValueError(f"the key's member {path} would be dropped, which merges keys; add the field")
            if path not in self._warned and len(self._warned) < _MAX_WARNINGS:
                self._warned.add(path)
                logging.getLogger(__package__).warning("the model drops the input's member %r; add the field", path)


def _exceeds_float(data: bytes) -> bool:
    try:
        for number in _LONG_NUMBER.findall(data):
            exact_float(int(number) if number.isdigit() else Decimal(number.decode()))
    except (ValueError, OverflowError):
        return True
    return False


def _losses(read: Any, written: Any, path: str) -> Iterator[tuple[str, bool]]:
    """The members of the input that a model has dropped or, with `True`, rounded."""
    if isinstance(read, dict) and isinstance(written, dict):
        for name, item in read.items():
            if name in written:
                yield from _losses(item, written[name], f"{path}.{name}")
            elif name != "@type":
                yield f"{path}.{name}", False
    elif isinstance(read, list) and isinstance(written, list):
        for item, written_item in zip(read, written, strict=False):
            yield from _losses(item, written_item, path)
    elif read != written:
        is_float = isinstance(written, Decimal | None) and _exceeds_float(f":{read}".encode())
        if is_float or (_NANOSECONDS.search(str(read).encode()) and not _NANOSECONDS.search(str(written).encode())):
            yield path, True


def serde_for(cls: Any, format: SchemaType = "JSON") -> Serde[Any]:
    """The serde of a model, or of a hint such as `list[Order]`. Raises `TypeError` for a type without a JSON form."""

    def nested(hint: Any) -> Converter | None:
        if (model := _library_model(hint, format)) is None:
            return None
        return Converter(
            lambda value: model.load(_print(with_floats(value)).encode()),
            lambda value: json.loads(model.dump(value)),
            frozenset(_field_names(hint) or ()),
        )

    if model := _library_model(cls, format):
        return model
    load, dump, _ = Converters(format, nested).of(cls)
    return _Model(cls, lambda data: load(_parse(data.decode())), lambda value: _print(dump(value)).encode())


_cached_serde: Callable[[type], Serde[Any]] = lru_cache(_MAX_CACHED_TYPES)(serde_for)


def to_plain(value: object) -> object:
    """The JSON value of a model. Raises `TypeError` for other objects."""
    if _field_names(type(value)) is None:
        raise TypeError(f"{type(value).__name__} has no JSON form; convert it, or make it a field of a dataclass")
    return json.loads(_cached_serde(type(value)).encode(value))


def _library_model(hint: Any, format: SchemaType) -> _Model | None:
    cls = get_origin(hint) or hint
    is_struct = hasattr(cls, "__struct_fields__")
    if not isinstance(cls, type) or not (is_struct or hasattr(cls, "__pydantic_validator__")):
        return None
    if format != "JSON" and _contains(hint, (bytes, bytearray, memoryview), set()):
        raise TypeError(f"{cls.__name__} encodes bytes differently from {format.title()}; use a dataclass")
    if not is_struct:
        return _pydantic_model(hint)
    import msgspec

    return _Model(hint, msgspec.json.Decoder(hint).decode, msgspec.json.Encoder().encode)


def _pydantic_model(hint: Any) -> _Model:
    import pydantic

    adapter = pydantic.TypeAdapter(hint)

    def load(data: bytes) -> Any:
        # pydantic's parser reads every fraction as a float, even for a Decimal.
        if _LONG_NUMBER.search(data) and (exact := json.loads(data, parse_float=_number)) != json.loads(data):
            return adapter.validate_python(exact, strict=False)
        return adapter.validate_json(data)

    return _Model(hint, load, lambda value: adapter.dump_json(value, by_alias=True, round_trip=True, warnings=False))


def _number(text: str) -> float | Decimal:
    return float(text) if Decimal(repr(float(text))) == Decimal(text) else Decimal(text)


def _contains(hint: Any, classes: tuple[object, ...], seen: set[type]) -> bool:
    cls, inner = get_origin(hint) or hint, [*get_args(hint)]
    inner += [getattr(hint, name) for name in ("__supertype__", "__value__") if hasattr(hint, name)]
    if isinstance(cls, type) and cls not in seen:
        seen.add(cls)
        fields = getattr(cls, "model_fields", None)
        inner += field_hints(cls).values() if fields is None else [it.annotation for it in fields.values()]
    return (dict if is_typeddict(cls) else cls) in classes or any(_contains(it, classes, seen) for it in inner)


def _find_field_names(cls: Any) -> tuple[str, ...] | None:
    if hasattr(cls, "model_fields"):
        return (*cls.model_fields, "model_extra")
    if dataclasses.is_dataclass(cls):
        return tuple(field.name for field in dataclasses.fields(cls))
    return getattr(cls, "__struct_fields__", None)


_field_names: Callable[[type], tuple[str, ...] | None] = lru_cache(_MAX_CACHED_TYPES)(_find_field_names)


def _difference(old: Any, new: Any) -> str | None:
    """The path of a value that differs. The `==` of a model may ignore fields, or compare identities."""
    if (names := _field_names(type(old))) is not None:
        if type(new) is not type(old):
            return ""
        parts = [(name, getattr(old, name), getattr(new, name)) for name in names]
        if state := _other_state(old, names):
            parts += [(name, item, getattr(new, name, None)) for name, item in state]
    elif isinstance(old, dict) and isinstance(new, dict) and old.keys() == new.keys():
        parts = [(key, item, new[key]) for key, item in old.items()]
    elif isinstance(old, list | tuple) and type(new) is type(old) and len(old) == len(new):
        parts = [(str(index), item, new[index]) for index, item in enumerate(old)]
    elif isinstance(old, Enum) or isinstance(new, Enum):
        return None if old is new else ""
    else:
        return None if old == new or _prints_alike(old, new) else ""
    for name, old_part, new_part in parts:
        if old_part is not new_part and (path := _difference(old_part, new_part)) is not None:
            return f".{name}{path}"
    return None


def _other_state(model: Any, fields: tuple[str, ...]) -> list[tuple[str, Any]]:
    """The attributes beside the fields, except for caches and for objects without a value, such as locks."""
    attributes = getattr(model, "__dict__", {}) | (getattr(model, "__pydantic_private__", None) or {})
    return [
        (name, item)
        for name, item in attributes.items()
        if name not in fields
        and not name.startswith("__")
        and item.__class__.__eq__ is not object.__eq__
        and not isinstance(getattr(type(model), name, None), cached_property)
    ]


def _prints_alike(old: object, new: object) -> bool:
    """`==` is false for NaN, and across time zones in the hour that repeats when daylight saving time ends."""
    return type(old) is type(new) and isinstance(old, float | Decimal | datetime) and str(old) == str(new)
