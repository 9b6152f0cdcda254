"""The stores of processors, and their state during one call. Changes are written when the call returns."""

from __future__ import annotations

import sys
from collections.abc import Iterator, MutableMapping
from dataclasses import dataclass
from typing import Any, Generic

from . import _native
from ._graph import Graph, StoreName
from ._serde import Format
from ._values import IMMUTABLE, MAX_TIME, K, Timestamp, V, Windowed, isolate, to_timestamp


@dataclass(frozen=True, eq=False, repr=False)
class GlobalTable(Generic[K, V]):
    """A table that every instance holds completely. Join it, or read it with `context.look_up`."""

    _graph: Graph
    _handle: _native.GlobalTable


class StateStore:
    """A store for processors. Create it with a method of `App`, and pass it to `process`."""

    _kind: str

    def __init__(self, graph: Graph, store: StoreName, key: Format, value: Format, span: int = 0) -> None:
        options, topology = graph.store(store, self._kind), graph.edit()
        self.name = options.name
        self._graph, self._key, self._value, self._span = graph, key.stored, value.stored, span
        self._changelog = graph.changelog(options)
        if self._kind == "key-value":
            self._handle = topology.key_value_store(options, key.stored, value.stored)
        else:
            create = topology.window_store if self._kind == "window" else topology.session_store
            self._handle = create(options, span, key.stored, value.stored)

    def _connect(self, graph: Graph) -> _native.Store:
        graph.edit(self._graph)
        return self._handle


class KeyValueStore(StateStore, Generic[K, V]):
    _kind = "key-value"


class WindowStore(StateStore, Generic[K, V]):
    _kind = "window"


class SessionStore(StateStore, Generic[K, V]):
    _kind = "session"


@dataclass(slots=True)
class _Row:
    key: Any
    value: Any
    is_assigned: bool
    # The bytes of a mutable value when it was read.
    read_as: bytes | None = None


class Changes:
    """The rows that one call has read or assigned, by encoded key, start and end. `None` is an absent row."""

    def __init__(self, store: StateStore, context: _native.Context) -> None:
        self.store, self.context = store, context
        self.rows: dict[tuple[bytes, int, int], _Row] = {}

    def encode_key(self, key: object) -> bytes:
        self.context.clocks()  # Raises an error after the call.
        if (encoded := self.store._key.dump(self.store._changelog, True, key)) is None:
            raise TypeError(f"a key of store {self.store.name} cannot be None; use non_null_keys()")
        return encoded

    def _encode(self, value: object) -> bytes | None:
        return self.store._value.dump(self.store._changelog, False, value)

    def note_read(self, at: tuple[bytes, int, int], key: object, value: object) -> None:
        if at not in self.rows:
            self.rows[at] = _Row(isolate(key), value, False, None if type(value) in IMMUTABLE else self._encode(value))

    def assign(self, key: object, start: int, end: int, value: object) -> None:
        self.rows[self.encode_key(key), start, end] = _Row(isolate(key), value, True)

    def write(self) -> None:
        """Also writes the values that were changed in place. A value that cannot be encoded fails the whole call."""
        for (_, start, end), row in self.rows.items():
            encoded = self._encode(row.value) if row.is_assigned or row.read_as is not None else None
            if row.is_assigned or encoded != row.read_as:
                self.context.put(self.store._handle, row.key, start, end, row.value)


class State(MutableMapping[K, V]):
    """The task's partition of a key-value store, as a dict in the order of its encoded keys. `None` deletes a row."""

    def __init__(self, changes: Changes) -> None:
        self._changes = changes

    def __getitem__(self, key: K) -> V:
        changes = self._changes
        if (at := (changes.encode_key(key), 0, 0)) not in changes.rows:
            changes.note_read(at, key, changes.context.get(changes.store._handle, key, MAX_TIME))
        value: V | None = changes.rows[at].value
        if value is None:
            raise KeyError(key)
        return value

    def __setitem__(self, key: K, value: V) -> None:
        self._changes.assign(key, 0, 0, value)

    def __delitem__(self, key: K) -> None:
        if key not in self:
            raise KeyError(key)
        self._changes.assign(key, 0, 0, None)

    def __iter__(self) -> Iterator[K]:
        return (key for key, _ in self.range())

    def __len__(self) -> int:
        return len(self.range())

    def __bool__(self) -> bool:
        return bool(self.range(limit=1))

    def clear(self) -> None:
        for key in self:
            del self[key]

    def range(self, start: K | None = None, stop: K | None = None, limit: int = sys.maxsize) -> list[tuple[K, V]]:
        """The first `limit` rows from `start` to before `stop`."""
        changes = self._changes
        low, high = (None if key is None else changes.encode_key(key) for key in (start, stop))
        absent = sum(row.value is None for row in changes.rows.values())
        for key, value in changes.context.range(changes.store._handle, start, stop, limit + absent):
            changes.note_read((changes.encode_key(key), 0, 0), key, value)
        found = sorted(at for at in changes.rows if (low or b"") <= at[0] and (high is None or at[0] < high))
        rows = (changes.rows[at] for at in found)
        return [(isolate(row.key), row.value) for row in rows if row.value is not None][:limit]

    def get_as_of(self, key: K, timestamp: Timestamp) -> V | None:
        """The value in a versioned store at a time, without the changes of this call."""
        value: V | None = self._changes.context.get(self._changes.store._handle, key, to_timestamp(timestamp))
        return value


def _window_time(time: int) -> int:
    if time < 0:
        raise ValueError(f"a window cannot have the negative time {time}; start it at 0 or later")
    return time


class _TimedState(Generic[K, V]):
    def __init__(self, changes: Changes) -> None:
        self._changes = changes

    def fetch(self, key: K, start: Timestamp = 0, end: Timestamp = MAX_TIME) -> list[tuple[Windowed[K], V]]:
        """The key's windows that start in `start` to `end` inclusive, or its sessions that overlap that time."""
        changes, start, end = self._changes, to_timestamp(start), to_timestamp(end)
        wanted, is_session = changes.encode_key(key), isinstance(changes.store, SessionStore)
        for window, value in changes.context.fetch(changes.store._handle, key, start, end):
            changes.note_read((wanted, window.start, window.end), key, value)
        found = [
            (Windowed(key, first, last), row.value)
            for (encoded, first, last), row in changes.rows.items()
            if encoded == wanted and row.value is not None and first <= end and (last if is_session else first) >= start
        ]
        return sorted(found, key=lambda row: (row[0].end, row[0].start))


class WindowState(_TimedState[K, V]):
    """The task's partition of a window store."""

    def get(self, key: K, start: Timestamp) -> V | None:
        return next((value for _, value in self.fetch(key, start, start)), None)

    def put(self, key: K, start: Timestamp, value: V | None) -> None:
        start = _window_time(to_timestamp(start))
        self._changes.assign(key, start, start + self._changes.store._span, value)

    def delete(self, key: K, start: Timestamp) -> None:
        self.put(key, start, None)


class SessionState(_TimedState[K, V]):
    """The task's partition of a session store."""

    def put(self, session: Windowed[K], value: V | None) -> None:
        self._changes.assign(session.key, _window_time(session.start), _window_time(session.end), value)

    def delete(self, session: Windowed[K]) -> None:
        self.put(session, None)
