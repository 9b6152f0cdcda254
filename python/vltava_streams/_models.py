"""Serdes for dataclasses, pydantic models and msgspec structs as JSON.

Each encoded value is decoded again and compared, because the libraries write some values in a form that loses data:
NaN as null, a secret as asterisks, a subclass without its own fields.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from datetime import datetime
from decimal import Decimal
from enum import Enum
from functools import cached_property, lru_cache
from types import UnionType
from typing import Any, NoReturn, Union, get_args, get_origin, is_typeddict

from . import _native
from ._hints import MAX_CACHED_TYPES, Converter, Converters, MayDrop, SchemaType, field_hints, field_names
from ._losses import InputCheck
from ._serde import Format, Json, Serde
from ._typed import from_numpy, type_name
from ._values import IMMUTABLE, V


def _reject_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not valid JSON")


_parse = json.JSONDecoder(parse_float=Decimal, parse_constant=_reject_constant).decode
_print = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode


class Partial(Serde[V]):
    """Reads values into a model that cannot hold all of them.

    It drops the `members` that the model lacks, and the `nanoseconds` of times, which Go and .NET write. Pass `False`
    to make either an error.
    """

    def __init__(self, model: type[V], *, members: bool = True, nanoseconds: bool = True) -> None:
        self.model = model
        self._may_drop = MayDrop(members, nanoseconds)

    def _format(self) -> Format:
        return serde_for(self)._format()


class _Model(Serde[Any]):
    def __init__(self, hint: Any, load: Callable[[bytes], Any], dump: Callable[[Any], bytes], drop: MayDrop) -> None:
        self.hint, self.load, self.dump, self.is_partial = hint, load, dump, any(drop)

    def _format_name(self) -> str:
        """A store's model may be renamed or get new fields."""
        return "Json"

    def bind(self, topic: str, is_key: bool) -> Serde[Any]:
        if is_key and _contains(self.hint, (dict, Mapping, set, frozenset, Any, object)):
            raise TypeError("equal keys could differ in the order of a dict or a set; use a tuple or a nested model")
        if is_key and self.is_partial:
            raise TypeError("dropping members merges keys; use a model with all of them instead of Partial")
        return self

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
        if (value := self.load(data)) is None:
            raise ValueError("the JSON text null would become a tombstone; read it with Json()")
        return value


class _LibraryModel(_Model):
    """pydantic and msgspec drop and round input without an error, so each input is compared with its output."""

    def __init__(self, hint: Any, format: SchemaType, may_drop: MayDrop) -> None:
        is_struct = hasattr(get_origin(hint) or hint, "__struct_fields__")
        super().__init__(hint, *(_msgspec_functions if is_struct else _pydantic_functions)(hint), may_drop)
        try:
            is_lazy, has_variants = _contains(hint, (Iterable, Generator)), any(map(_is_variant, _hints(hint, set())))
        except TypeError:
            # pydantic also resolves the names of local classes.
            is_lazy, has_variants = False, True
        if is_lazy:
            raise TypeError("a field of type Iterable can be read only once; use list")
        self._check = InputCheck(self.load, format, may_drop, has_variants, is_struct).check

    def decode(self, data: bytes) -> Any:
        value = self.load(data)
        try:
            dumped = self.dump(value)
        except (TypeError, ValueError):
            # A model may be read although it cannot be written.
            dumped = b"{}"
        if dumped != data:
            self._check(data, value, dumped)
        return value


def serde_for(cls: Any, format: SchemaType = "JSON") -> Serde[Any]:
    """The serde of a model, or of a hint such as `list[Order]`. Raises `TypeError` for a type without a JSON form."""
    cls, may_drop = (cls.model, cls._may_drop) if isinstance(cls, Partial) else (cls, MayDrop())

    def nested(hint: Any) -> Converter | None:
        if (model := _library_model(hint, format, may_drop)) is None:
            return None
        return Converter(
            lambda value: model.decode(Json().encode(value)),
            lambda value: json.loads(model.dump(value)),
            frozenset(field_names(hint) or ()),
        )

    if model := _library_model(cls, format, may_drop):
        return model
    load, dump, _ = Converters(format, nested, may_drop).of(cls)
    return _Model(cls, lambda data: load(_parse(data.decode())), lambda value: _print(dump(value)).encode(), may_drop)


_cached_serde: Callable[[type], Serde[Any]] = lru_cache(MAX_CACHED_TYPES)(serde_for)


def to_plain(value: object) -> object:
    """The JSON value of a model. Raises `TypeError` for other objects."""
    if field_names(type(value)) is None:
        raise TypeError(f"{type_name(value)} has no JSON form; convert it, or make it a field of a dataclass")
    return Json(exact=True).decode(_cached_serde(type(value)).encode(value))


def _library_model(hint: Any, format: SchemaType, may_drop: MayDrop) -> _Model | None:
    cls = get_origin(hint) or hint
    is_struct = hasattr(cls, "__struct_fields__")
    if not isinstance(cls, type) or not (is_struct or hasattr(cls, "__pydantic_validator__")):
        return None
    if format != "JSON" and _contains(hint, (bytes, bytearray, memoryview)):
        raise TypeError(f"{cls.__name__} encodes bytes differently from {format.title()}; use a dataclass")
    return _LibraryModel(hint, format, may_drop)


def _msgspec_functions(hint: Any) -> tuple[Callable[[bytes], Any], Callable[[Any], bytes]]:
    import msgspec

    return msgspec.json.Decoder(hint).decode, msgspec.json.Encoder(enc_hook=_scalar).encode


def _scalar(value: object) -> object:
    if type(scalar := from_numpy(value)) is type(value):
        raise TypeError(f"{type_name(value)} has no JSON form; convert it")
    return scalar


def _pydantic_functions(hint: Any) -> tuple[Callable[[bytes], Any], Callable[[Any], bytes]]:
    import pydantic

    adapter = pydantic.TypeAdapter(hint)
    try:
        number = _number if _contains(hint, (Decimal,)) else _printed_number
    except TypeError:
        number = _number

    def load(data: bytes) -> Any:
        # pydantic's parser reads every fraction as a float, even for a Decimal.
        if _native.has_long_number(data) and (exact := json.loads(data, parse_float=number)) != json.loads(data):
            return adapter.validate_python(exact, strict=False)
        return adapter.validate_json(data)

    return load, lambda value: adapter.dump_json(value, by_alias=True, round_trip=True, warnings=False)


def _number(text: str) -> float | Decimal:
    return float(text) if Decimal(repr(float(text))) == Decimal(text) else Decimal(text)


def _printed_number(text: str) -> float | Decimal:
    return float(text) if _native.fits_float(text) else Decimal(text)


def _contains(hint: Any, classes: tuple[object, ...]) -> bool:
    found = (get_origin(it) or it for it in _hints(hint, set()))
    return any((dict if is_typeddict(cls) else cls) in classes for cls in found)


def _is_variant(hint: Any) -> bool:
    """Whether this is a tuple of several types, or a union of several that may have members."""
    if get_origin(hint) is tuple:
        return any(it not in (..., get_args(hint)[0]) for it in get_args(hint))
    is_union = get_origin(hint) in (Union, UnionType)
    return is_union and sum(not (isinstance(it, type) and it in IMMUTABLE) for it in get_args(hint)) > 1


def _hints(hint: Any, seen: set[int]) -> Iterator[Any]:
    """The hint and all hints in it."""
    yield hint
    cls, inner = get_origin(hint) or hint, [*get_args(hint)]
    if id(cls) not in seen:
        seen.add(id(cls))
        inner += [getattr(cls, name) for name in ("__supertype__", "__value__") if hasattr(cls, name)]
        if isinstance(cls, type):
            fields = getattr(cls, "model_fields", None)
            inner += field_hints(cls).values() if fields is None else [it.annotation for it in fields.values()]
    for it in inner:
        yield from _hints(it, seen)


def _difference(old: Any, new: Any) -> str | None:
    """The path of a value that differs. The `==` of a model may ignore fields, or compare identities."""
    if (names := field_names(type(old))) is not None:
        if type(new) is not type(old):
            return ""
        parts = [(name, getattr(old, name), getattr(new, name)) for name in names]
        if "model_extra" in names and getattr(old, "model_config", {}).get("use_enum_values"):
            # pydantic converts only the values that it validates, which excludes defaults.
            parts = [(name, it.value if isinstance(it, Enum) and it is not to else it, to) for name, it, to in parts]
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
        is_same = old_part is new_part or (type(old_part) is type(new_part) in IMMUTABLE and old_part == new_part)
        if not is_same and (path := _difference(old_part, new_part)) is not None:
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
