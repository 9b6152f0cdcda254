"""Serdes for dataclasses, pydantic models and msgspec structs as JSON.

Each encoded value is decoded again and compared, because the libraries write some values in a form that loses data:
NaN as null, a secret as asterisks, a subclass without its own fields.
"""

from __future__ import annotations

import dataclasses
import json
import re
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime
from decimal import Decimal
from enum import Enum
from functools import cached_property, lru_cache, reduce
from operator import getitem
from typing import Any, NoReturn, get_args, get_origin, is_typeddict

from . import _native
from ._hints import TYPE_MEMBER, Converter, Converters, SchemaType, dropped, exact_float, field_hints, with_floats
from ._serde import Format, Serde
from ._values import V, parse_exact

_Steps = tuple[str | int, ...]

_MAX_CACHED_TYPES = 1024
_MAX_READ_MEMBERS = 1024
_PROBE = "vltava-streams-probe"
# Matches every number that a float may be unable to hold.
_LONG_NUMBER = re.compile(rb"[:,\[]\s*-?(?=[\d.]{16}|[\d.]+[eE])(\d+(?:\.\d+)?(?:[eE][-+]?\d{1,9})?)")
_NANOSECONDS = re.compile(rb":\d\d[.,]\d{6}0*[1-9]")


def _reject_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not valid JSON")


_parse = json.JSONDecoder(parse_float=Decimal, parse_constant=_reject_constant).decode
_print = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode


class Partial(Serde[V]):
    """Reads values into a model that has only some of their members, and drops the others."""

    def __init__(self, model: type[V]) -> None:
        self.model = model

    def _format(self) -> Format:
        return serde_for(self)._format()


class _Model(Serde[Any]):
    def __init__(self, hint: Any, load: Callable[[bytes], Any], dump: Callable[[Any], bytes], is_partial: bool) -> None:
        self.hint, self.load, self.dump, self.is_partial = hint, load, dump, is_partial

    def bind(self, topic: str, is_key: bool) -> Serde[Any]:
        if is_key and _contains(self.hint, (dict, Mapping, set, frozenset, Any, object), set()):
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

    def __init__(self, hint: Any, format: SchemaType, is_partial: bool) -> None:
        is_struct = hasattr(get_origin(hint) or hint, "__struct_fields__")
        super().__init__(hint, *(_msgspec_functions if is_struct else _pydantic_functions)(hint), is_partial)
        # The paths of members that the model reads but does not write, such as aliases and omitted defaults.
        self._read_members = {f".{TYPE_MEMBER}"} if format == "PROTOBUF" else set()

    def decode(self, data: bytes) -> Any:
        value = self.load(data)
        try:
            dumped = self.dump(value)
        except (TypeError, ValueError):
            # A model may be read although it cannot be written.
            dumped = b"{}"
        if dumped != data:
            missing = _native.missing_members(data, dumped)
            if missing is None or not (self.is_partial or self._read_members.issuperset(missing)):
                self._check_input(data, dumped, type(value).__name__)
        return value

    def _check_input(self, data: bytes, dumped: bytes, model: str) -> None:
        for steps, is_rounded in _losses(parse_exact(data.decode()), parse_exact(dumped.decode()), ()):
            path = "".join(f".{step}" for step in steps if isinstance(step, str))
            if is_rounded:
                raise ValueError(f"{model}{path} would be rounded; declare it as Decimal, int or str")
            if not self.is_partial and path not in self._read_members:
                if not self._reads(data, steps):
                    raise dropped(model + path)
                if len(self._read_members) < _MAX_READ_MEMBERS:
                    self._read_members.add(path)

    def _reads(self, data: bytes, steps: _Steps) -> bool:
        """A model that reads a member either rejects or keeps another value in its place."""
        changed = json.loads(data)
        reduce(getitem, steps[:-1], changed)[steps[-1]] = [_PROBE]
        try:
            return _PROBE in repr(self.load(json.dumps(changed).encode()))
        except Exception:  # noqa: BLE001
            return True


def _exceeds_float(data: bytes) -> bool:
    try:
        for number in _LONG_NUMBER.findall(data):
            exact_float(int(number) if number.isdigit() else Decimal(number.decode()))
    except (ValueError, OverflowError):
        return True
    return False


def _losses(read: Any, written: Any, path: _Steps) -> Iterator[tuple[_Steps, bool]]:
    """The members of the input that the output lacks or, with `True`, has rounded. `...` is a missing output."""
    if isinstance(read, dict):
        for name, item in read.items():
            kept = written.get(name, ...) if isinstance(written, dict) else ...
            if kept is ...:
                yield (*path, name), False
            yield from _losses(item, kept, (*path, name))
    elif isinstance(read, list):
        for index, item in enumerate(read):
            kept = written[index] if isinstance(written, list) and index < len(written) else ...
            yield from _losses(item, kept, (*path, index))
    elif written is not ... and read != written:
        is_float = isinstance(written, Decimal | None) and _exceeds_float(f":{read}".encode())
        if is_float or (_NANOSECONDS.search(str(read).encode()) and not _NANOSECONDS.search(str(written).encode())):
            yield path, True


def serde_for(cls: Any, format: SchemaType = "JSON") -> Serde[Any]:
    """The serde of a model, or of a hint such as `list[Order]`. Raises `TypeError` for a type without a JSON form."""
    cls, is_partial = (cls.model, True) if isinstance(cls, Partial) else (cls, False)

    def nested(hint: Any) -> Converter | None:
        if (model := _library_model(hint, format, is_partial)) is None:
            return None
        return Converter(
            lambda value: model.decode(_print(with_floats(value)).encode()),
            lambda value: json.loads(model.dump(value)),
            frozenset(_field_names(hint) or ()),
        )

    if model := _library_model(cls, format, is_partial):
        return model
    load, dump, _ = Converters(format, nested, is_partial).of(cls)
    return _Model(cls, lambda data: load(_parse(data.decode())), lambda value: _print(dump(value)).encode(), is_partial)


_cached_serde: Callable[[type], Serde[Any]] = lru_cache(_MAX_CACHED_TYPES)(serde_for)


def to_plain(value: object) -> object:
    """The JSON value of a model. Raises `TypeError` for other objects."""
    if _field_names(type(value)) is None:
        raise TypeError(f"{type(value).__name__} has no JSON form; convert it, or make it a field of a dataclass")
    return json.loads(_cached_serde(type(value)).encode(value))


def _library_model(hint: Any, format: SchemaType, is_partial: bool) -> _Model | None:
    cls = get_origin(hint) or hint
    is_struct = hasattr(cls, "__struct_fields__")
    if not isinstance(cls, type) or not (is_struct or hasattr(cls, "__pydantic_validator__")):
        return None
    if format != "JSON" and _contains(hint, (bytes, bytearray, memoryview), set()):
        raise TypeError(f"{cls.__name__} encodes bytes differently from {format.title()}; use a dataclass")
    return _LibraryModel(hint, format, is_partial)


def _msgspec_functions(hint: Any) -> tuple[Callable[[bytes], Any], Callable[[Any], bytes]]:
    import msgspec

    return msgspec.json.Decoder(hint).decode, msgspec.json.Encoder().encode


def _pydantic_functions(hint: Any) -> tuple[Callable[[bytes], Any], Callable[[Any], bytes]]:
    import pydantic

    adapter = pydantic.TypeAdapter(hint)

    def load(data: bytes) -> Any:
        # pydantic's parser reads every fraction as a float, even for a Decimal.
        if _LONG_NUMBER.search(b":" + data) and (exact := json.loads(data, parse_float=_number)) != json.loads(data):
            return adapter.validate_python(exact, strict=False)
        return adapter.validate_json(data)

    return load, lambda value: adapter.dump_json(value, by_alias=True, round_trip=True, warnings=False)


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
