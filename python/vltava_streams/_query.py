"""Queries of state, from any thread."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from typing import Any, Generic

from . import _native
from ._graph import Graph
from ._values import MAX_TIME, K, Timestamp, V, Windowed, to_timestamp


class Store(Generic[K, V]):
    """The committed state of the partitions that this instance has. Rows are in the order of their encoded keys."""

    def __init__(self, graph: Graph, name: str, query: Callable[[], _native.Query]) -> None:
        if name not in graph.stores:
            raise LookupError(f"there is no store named {name!r}; the stores are {sorted(graph.stores)}")
        self.name, self._info, self._query = name, graph.stores[name], query

    def _open(self, *kinds: str) -> _native.Query:
        if (kind := self._info.kind) not in kinds:
            method = "get(key) or items()" if kind == "key-value" else "fetch(key)"
            raise TypeError(f"{self.name} is a {kind} store; use {method}")
        return self._query()

    def _result(self, value: Any) -> Any:
        return value if self._info.finish is None or value is None else self._info.finish.evaluate(value)

    def _results(self, rows: list[tuple[Any, Any]]) -> list[tuple[Any, V]]:
        return [(key, self._result(value)) for key, value in rows]

    def get(self, key: K, default: V | None = None) -> V | None:
        """Raises `StoreUnavailableError` if another instance has the key; see `App.locate_key`."""
        value = self.get_as_of(key, MAX_TIME)
        return default if value is None else value

    def get_as_of(self, key: K, timestamp: Timestamp) -> V | None:
        """The value in a versioned store at a time."""
        value: V | None = self._result(self._open("key-value").get(self.name, key, to_timestamp(timestamp)))
        return value

    def __getitem__(self, key: K) -> V:
        if (value := self.get(key)) is None:
            raise KeyError(key)
        return value

    def __contains__(self, key: K) -> bool:
        return self.get(key) is not None

    def __iter__(self) -> Iterator[K]:
        return iter(self.keys())

    def keys(self) -> list[K]:
        return [key for key, _ in self.items()]

    def items(self) -> list[tuple[Any, V]]:
        """All rows. In a window store, the keys are `Windowed`."""
        return self.fetch_all() if self._info.kind == "window" else self.range()

    def range(self, start: K | None = None, stop: K | None = None, limit: int = sys.maxsize) -> list[tuple[K, V]]:
        """The first `limit` rows from `start` to before `stop`."""
        return self._results(self._open("key-value").range(self.name, start, stop, limit))

    def fetch(self, key: K, start: Timestamp = 0, end: Timestamp = MAX_TIME) -> list[tuple[Windowed[K], V]]:
        """The key's windows that start in `start` to `end` inclusive, or its sessions that overlap that time."""
        query = self._open("window", "session")
        return self._results(query.fetch(self.name, key, to_timestamp(start), to_timestamp(end)))

    def fetch_all(self, start: Timestamp = 0, end: Timestamp = MAX_TIME) -> list[tuple[Windowed[K], V]]:
        """The windows of all keys that start in `start` to `end` inclusive."""
        return self._results(self._open("window").fetch_all(self.name, to_timestamp(start), to_timestamp(end)))
