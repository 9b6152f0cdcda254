"""The operators of tables."""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Generic

from . import _native
from ._expr import Expr
from ._graph import Binary, Function, Graph, StoreName, check_same_keys
from ._processor import Context, transformer
from ._serde import JSON, TEXT, Format, SerdeLike
from ._state import StateStore
from ._values import Duration, K, R, Record, V, W, millis

if TYPE_CHECKING:
    from ._grouped import GroupedTable
    from ._stream import Stream


@dataclass(frozen=True, eq=False, repr=False)
class Table(Generic[K, V]):
    """The latest value of each key.

    Its functions must be deterministic, because they also run for look-ups and old values. The result `DELETE`
    deletes the row. An exception always stops the application, since skipping a change would leave later tables wrong.
    """

    _graph: Graph
    _handle: _native.Table
    _key: Format
    _value: Format
    # For `agg()` with a mean: the table of the stored states, and the expression that gives their results.
    _states: tuple[_native.Table, Expr] | None = None

    def __repr__(self) -> str:
        return f"<Table of {self._graph.id!r} with {self._key.name} keys and {self._value.name} values>"

    def _repr_markdown_(self) -> str:
        return self._graph.picture()

    @property
    def _open(self) -> _native.Table:
        self._graph.edit()
        return self._handle

    def _then(self, handle: _native.Table, value: Format = JSON) -> Table[K, Any]:
        return Table(self._graph, handle, self._key, value)

    def _stream(self, handle: _native.Stream) -> Stream[K, Any]:
        from ._stream import Stream

        return Stream(self._graph, handle, self._key, self._value)

    def filter(self, keep: Function[V, object]) -> Table[K, V]:
        """A row that stops matching is deleted from the result."""
        return self._then(self._open.filter(self._graph.compile("table-filter", keep)), self._value)

    def filter_not(self, reject: Function[V, object]) -> Table[K, V]:
        return self.filter(~Expr(self._graph.compile("table-filter", reject)))

    def map_values(self, function: Function[V, R]) -> Table[K, R]:
        return self._then(self._open.map_values(self._graph.compile("table-map-values", function)))

    def transform_values(
        self, function: Callable[[Record[K, V | None], Context], R | Awaitable[R]], *, stores: Sequence[StateStore] = ()
    ) -> Table[K, R]:
        """Runs once for each change, also for deletions. The context has stores, but cannot forward or run timers."""
        handles = [store._connect(self._graph) for store in stores]
        return self._then(self._open.transform_values(handles, transformer(self._graph, function, stores)))

    def materialize(self, store: StoreName, *, value: SerdeLike[Any] | None = None) -> Table[K, V]:
        """Keeps the rows of a computed table in a store."""
        values = self._graph.format(value, self._value)
        return self._then(self._open.materialize(self._graph.store(store), values.stored), values)

    def join(
        self,
        other: Table[Any, W],
        joiner: Binary[V, W, R] | None = None,
        *,
        into: str | None = None,
        on: Function[V, object] | None = None,
        name: str | None = None,
    ) -> Table[K, R]:
        """Joins rows by key, or by the foreign key that `on` returns. That needs a `name` for its topics."""
        return self._join("inner", other, self._graph.joiner(joiner, into), on, name)

    def left_join(
        self,
        other: Table[Any, W],
        joiner: Binary[V, W | None, R] | None = None,
        *,
        into: str | None = None,
        on: Function[V, object] | None = None,
        name: str | None = None,
    ) -> Table[K, R]:
        """Like `join`. A row without a partner is joined with `None`."""
        return self._join("left", other, self._graph.joiner(joiner, into), on, name)

    def outer_join(
        self, other: Table[K, W], joiner: Binary[V | None, W | None, R] | None = None, *, into: str | None = None
    ) -> Table[K, R]:
        """Has a row for each key of either table."""
        return self._join("outer", other, self._graph.joiner(joiner, into), None, None)

    # The names of the Rust library.
    join_by_foreign_key = join
    left_join_by_foreign_key = left_join

    def _join(self, kind: str, other: object, joiner: _native.Expr, on: object, name: str | None) -> Table[K, Any]:
        if not isinstance(other, Table):
            raise TypeError(f"a table joins only a table, not a {type(other).__name__}; call to_stream() first")
        self._graph.edit(other._graph)
        if on is None:
            check_same_keys(self._key, other._key)
            return self._then(self._open.join(other._open, kind, joiner))
        if name is None:
            raise TypeError("a join with on= needs name= for its topics and its store")
        foreign_key = self._graph.compile("foreign-key-join", on)
        return self._then(self._open.join_by_foreign_key(other._open, kind, name, foreign_key, joiner))

    def group_by(
        self, function: Function[V, R], *, key: SerdeLike[Any] | None = None, value: SerdeLike[Any] | None = None
    ) -> GroupedTable[R, V]:
        """Groups the rows by a new key. A row whose new key is `None` is in no group."""
        from ._grouped import GroupedTable

        graph = self._graph
        group = graph.compile("table-group-by", function)
        return GroupedTable(graph, self._open, group, graph.format(key, TEXT), graph.format(value, self._value))

    def suppress(
        self,
        store: str,
        wait: Duration,
        *,
        max_records: int = sys.maxsize,
        max_bytes: int = sys.maxsize,
        stop_when_full: bool = False,
    ) -> Table[K, V]:
        """Emits a key's latest value when the stream time is `wait` past its first held update, or at a limit."""
        return self._buffer(lambda table: table.suppress(store, millis(wait), max_records, max_bytes, stop_when_full))

    def suppress_until_window_closes(self, store: str) -> Table[K, V]:
        """Emits only the final result of each window. `final=True` does the same without a second store."""
        return self._buffer(lambda table: table.suppress_until_window_closes(store))

    def _buffer(self, suppress: Callable[[_native.Table], _native.Table]) -> Table[K, V]:
        self._graph.edit()
        if self._states is None:
            return self._then(suppress(self._open), self._value)
        return self._then(suppress(self._states[0])).map_values(self._states[1])

    def to_stream(self) -> Stream[K, V | None]:
        """The changes. A deleted row has the value `None`."""
        return self._stream(self._open.to_stream())

    def updates(self) -> Stream[K, V]:
        """The new and updated rows, without the deletions."""
        return self._stream(self._open.updates())

    def to(self, topic: str, *, key: SerdeLike[Any] | None = None, value: SerdeLike[Any] | None = None) -> None:
        """Writes the changes. Windowed keys have Kafka Streams' binary format, unless you pass `key=Json()`."""
        keys, values = self._graph.format(key, self._key), self._graph.format(value, self._value)
        self._open.to(topic, keys.output, values.output)
        self._graph.outputs[topic] = keys, values
