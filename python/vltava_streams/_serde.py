"""Serdes convert keys and values to and from bytes. Null never reaches one: it is `None`."""

from __future__ import annotations

import pickle
from dataclasses import dataclass, replace
from functools import cache
from typing import Any, Generic, TypeAlias

from . import _native
from ._values import Duration, K, V, Windowed, millis


class Serde(Generic[V]):
    """Subclass it for your own format. Equal keys must have equal bytes."""

    def encode(self, value: V) -> bytes:
        raise NotImplementedError(f"{type(self).__name__} has no encode()")

    def decode(self, data: bytes) -> V:
        raise NotImplementedError(f"{type(self).__name__} has no decode()")

    def bind(self, topic: str, is_key: bool) -> Serde[V]:
        """Returns the serde for one topic, which may be a changelog or a repartition topic."""
        return self

    def _compile(self) -> _native.Codec:
        bind = cache(self.bind)
        return _native.Codec.python(
            lambda topic, is_key, data: bind(topic, is_key).decode(data),
            lambda topic, is_key, value: bind(topic, is_key).encode(value),
            self._format_name(),
        )

    def _format_name(self) -> str:
        """What a store records as its codec."""
        return type(self).__name__

    def _format(self) -> Format:
        codec = self._compile()
        return Format(codec, codec, type(self).__qualname__, True)


SerdeLike: TypeAlias = Serde[V] | type[V]


@dataclass(frozen=True)
class Format:
    """A compiled serde."""

    output: _native.Codec
    # For stores and repartition topics, which must return what they were given.
    stored: _native.Codec
    # Keys whose formats have different names may be in different partitions.
    name: str
    uses_python: bool = False

    def windowed(self, size: int | None) -> Format:
        return Format(self.output.windowed(size), self.stored.windowed(size), f"windowed {self.name}", self.uses_python)


def _builtin(name: str) -> Format:
    stored = f"stored-{name}" if name in ("json", "str") else name
    return Format(_native.Codec.named(name), _native.Codec.named(stored), name)


JSON, TEXT, LONG = _builtin("json"), _builtin("str"), _builtin("int")
EXACT_JSON = Format(_native.Codec.named("exact-json"), _native.Codec.named("stored-exact-json"), "json")


class Json(Serde[Any]):
    """JSON, the default for values. NaN is rejected. Times, UUIDs, sets and numpy's scalars are converted for output.

    A number that a program has printed from a float, with any number of digits, is a `float`. Other numbers that a
    float would round are `Decimal`. With `exact=True`, a number is a `float` only if that prints with the same digits.

    Keys are written without spaces and with sorted fields. Read keys as `str` or `bytes` to keep their bytes.
    """

    _compiled = JSON

    def __init__(self, *, exact: bool = False) -> None:
        self._compiled = EXACT_JSON if exact else JSON

    def encode(self, value: Any) -> bytes:
        return self._compiled.output.dump("", False, value) or b"null"

    def decode(self, data: bytes) -> Any:
        return self._compiled.output.load("", False, data)

    def _format(self) -> Format:
        return self._compiled if type(self) is Json else super()._format()


class Pickle(Serde[Any]):
    """Python's pickle, for values only. Anyone who can write the topic can run code in the application."""

    def encode(self, value: Any) -> bytes:
        return pickle.dumps(value, protocol=5)

    def decode(self, data: bytes) -> Any:
        return pickle.loads(data)

    def bind(self, topic: str, is_key: bool) -> Serde[Any]:
        if is_key:
            raise TypeError("pickle can give equal keys different bytes; use key=Json()")
        return self


class TimeWindowed(Serde[Windowed[K]]):
    """Kafka Streams' format for the keys of tumbling, hopping and sliding windows."""

    def __init__(self, inner: SerdeLike[K], size: Duration) -> None:
        self._compiled = resolve(inner).windowed(millis(size))

    def _format(self) -> Format:
        return self._compiled


class SessionWindowed(Serde[Windowed[K]]):
    """Kafka Streams' format for the keys of sessions."""

    def __init__(self, inner: SerdeLike[K]) -> None:
        self._compiled = resolve(inner).windowed(None)

    def _format(self) -> Format:
        return self._compiled


def resolve(serde: Any) -> Format:
    if isinstance(serde, Serde):
        return serde._format()
    if serde in (str, bytes, int, float):
        return _builtin(serde.__name__)
    if serde in (dict, list):
        return JSON
    if Serde in getattr(serde, "__mro__", ()):
        raise TypeError(f"pass an instance of the serde: {serde.__name__}(...)")
    from ._models import serde_for

    return replace(serde_for(serde)._format(), name=repr(serde))
