"""Aggregations of grouped streams, windows, cogroups and grouped tables.

An aggregator is `function(aggregate, value)`, or an expression of `acc()` and `col()`. It returns the new aggregate or
`DELETE`. If it raises an exception, the row is unchanged.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, Generic, TypeAlias

from . import _native
from ._errors import TopologyError
from ._expr import Expr, acc, col, fields, lit, when
from ._functions import fingerprint
from ._graph import Binary, Graph, Materialized, StoreName, WithKey, check_same_keys
from ._serde import JSON, LONG, Format, SerdeLike
from ._table import Table
from ._values import MAX_TIME, Delete, K, R, V, W, Windowed
from ._windows import Windows
from .agg import Aggregation

if TYPE_CHECKING:
    from ._stream import Stream

Aggregator: TypeAlias = Binary[R, V, R | Delete]
_SerdeOrPart: TypeAlias = SerdeLike[Any] | Aggregation | None

# The initial value of a reduction.
_FIRST_VALUE = object()


def _aggregators(
    graph: Graph, store: Materialized, initial: object, values: Format
) -> Callable[[object], _native.Aggregator]:
    start = None
    if initial is not _FIRST_VALUE:
        is_function = callable(initial) or isinstance(initial, WithKey)
        start = graph.compile("initial", initial if is_function else lit(initial), "initial")
    return lambda step: _native.Aggregator(
        start, graph.compile("aggregate", step, "aggregator"), values.stored, graph.changelog(store)
    )


def _aspects(operator: str, *steps: object) -> dict[str, str]:
    """What a store records about its aggregation. The fingerprint of a function depends on Python's version."""
    steps = tuple(it.function if isinstance(it, WithKey) else it for it in steps)
    fingerprints = " ".join(map(fingerprint, steps))
    if any(map(callable, steps)):
        return {"operator": operator, "function": fingerprints, "interpreter": str(sys.implementation.cache_tag)}
    return {"operator": operator, "expression": fingerprints}


_COUNT = {"operator": "count"}


class _Named:
    """The expressions of `agg()`. A field that a stored row lacks starts from its initial value."""

    def __init__(self, graph: Graph, parts: Mapping[str, Aggregation], value: _SerdeOrPart) -> None:
        if isinstance(value, Aggregation):
            parts, value = {**parts, "value": value}, None
        self.format = graph.format(value, JSON)
        if not parts or not all(isinstance(part, Aggregation) for part in parts.values()):
            raise TypeError('agg() takes named aggregations, such as total=agg.sum("cents")')
        self.parts = {name: (it._in_json or it) if self.format.name == "json" else it for name, it in parts.items()}
        self.aspects = {"operator": "agg", **{f"field {name}": it._describe() for name, it in parts.items()}}
        # Windows pass tombstones to the aggregator.
        self.add = self.each(lambda _, part, state: when(col().is_null(), state, part._apply(part._add, state)))
        self.merge = self.each(lambda name, part, state: part._combine(state, col().get(name)))

    def each(self, build: Callable[[str, Aggregation, Expr], Expr]) -> Expr:
        return fields(**{name: build(name, it, acc().get(name, it._initial)) for name, it in self.parts.items()})

    def subtract(self) -> Expr:
        def build(name: str, part: Aggregation, state: Expr) -> Expr:
            if part._subtract is None:
                raise TopologyError(f"{name} cannot remove a row's old value; a table has count, sum and mean")
            return part._apply(part._subtract, state)

        return self.each(build)

    def finish(self, store: StoreName, table: Table[K, Any]) -> Table[K, Any]:
        results = {name: it._finish(col().get(name, it._initial)) for name, it in self.parts.items() if it._finish}
        if not results:
            return table
        finish = col().with_fields(**results)
        table._graph.stores[store if isinstance(store, str) else store.name].finish = finish
        return replace(table.map_values(finish), _states=(table._handle, finish))


@dataclass(frozen=True, eq=False, repr=False)
class _Aggregatable(Generic[K, V]):
    """`K` is the key of the results. With windows, `final=True` emits each result once, when its window closes."""

    _graph: Graph
    _handle: _native.Grouped
    _key: Format
    _value: Format
    _windows: Windows | None = None
    _uses: set[str] = field(default_factory=set)

    def count(self, store: StoreName, *, final: bool = False) -> Table[K, int]:
        """Counts the records. The changelog holds Kafka's Long, and `to()` writes JSON by default."""
        return replace(self._build(store, _COUNT, 0, acc() + 1, acc() + col(), LONG, final), _value=JSON)

    def reduce(self, store: StoreName, function: Aggregator[V, V], *, final: bool = False) -> Table[K, V]:
        """Takes the first value as it is, and adds each later one with `function(aggregate, value)`."""
        return self._build(store, _aspects("reduce", function), _FIRST_VALUE, function, function, self._value, final)

    def aggregate(
        self,
        store: StoreName,
        initial: Callable[[], R] | R,
        add: Aggregator[R, V],
        *,
        merge: Aggregator[R, R] | None = None,
        value: SerdeLike[Any] | None = None,
        final: bool = False,
    ) -> Table[K, R]:
        """`add(aggregate, value)` returns the new aggregate or `DELETE`. Sessions also need `merge` for two of them."""
        values = self._graph.format(value, JSON)
        return self._build(store, _aspects("aggregate", add), initial, add, merge, values, final)

    def agg(
        self, store: StoreName, /, *, final: bool = False, value: _SerdeOrPart = None, **parts: Aggregation
    ) -> Table[K, dict[str, Any]]:
        """Keeps a dict of named aggregations: `agg("sales", orders=agg.count(), cents=agg.sum("cents"))`.

        `value` is the serde of that dict, such as a `TypedDict`, for types that JSON lacks.
        """
        named = _Named(self._graph, parts, value)
        return named.finish(store, self._build(store, named.aspects, {}, named.add, named.merge, named.format, final))

    def _build(
        self,
        store: StoreName,
        aspects: Mapping[str, str],
        initial: object,
        add: object,
        merge: object,
        values: Format,
        final: bool,
        others: tuple[tuple[_native.Grouped, object], ...] = (),
    ) -> Table[K, Any]:
        handle, windows, keys, kind = self._handle, self._windows, self._key, "key-value"
        if windows is not None:
            keys = keys.windowed({"session": None, "unlimited": MAX_TIME}.get(windows.kind, windows.size_ms))
            kind = "session" if windows.kind == "session" else "window"
            if final and not windows.final_results:
                if "late" in self._uses:
                    raise TopologyError("with late_records(), use the windows' emit_on_close() instead of final=True")
                handle = handle.windowed_by(windows.emit_on_close())
        elif final:
            raise TopologyError("only windows have final results; call windowed_by() first")
        if kind == "session" and merge is None:
            raise TypeError("an aggregate of sessions needs merge=, which combines two aggregates")
        options = self._graph.store(store, kind, aspects)
        build = _aggregators(self._graph, options, initial, values)
        adder, rest = build(add), [(other, build(step)) for other, step in others]
        table = handle.aggregate(options, keys.stored, adder, build(merge) if kind == "session" else adder, rest)
        self._uses.add("aggregate")
        return Table(self._graph, table, keys, values)


class GroupedStream(_Aggregatable[K, V]):
    """A stream that is ready to be aggregated by key. A record with a null key fails, and a null value is dropped."""

    def windowed_by(self, windows: Windows) -> WindowedStream[K, V]:
        """Groups each key's records by time. All windows but sliding ones pass null values to the aggregator."""
        if not isinstance(windows, Windows):
            raise TypeError(f"expected windows such as tumbling(60, grace=10), not {windows!r}")
        return WindowedStream(self._graph, self._handle.windowed_by(windows), self._key, self._value, windows)

    window = windowed_by

    def cogroup(self, initial: Callable[[], R] | R, add: Aggregator[R, V]) -> Cogroup[K, R]:
        """Starts one aggregate of several streams."""
        return Cogroup(self, initial, add)


class WindowedStream(_Aggregatable[Windowed[K], V]):
    """A stream that is ready to be aggregated by key and window."""

    def late_records(self) -> Stream[K, V]:
        """The records whose windows have all closed. Call it before the aggregation."""
        from ._stream import Stream

        self._graph.edit()
        if "aggregate" in self._uses:
            raise TopologyError("late_records() is called after the aggregation; call it before")
        self._uses.add("late")
        return Stream(self._graph, self._handle.late_records(), self._key, self._value)


@dataclass(frozen=True, eq=False, repr=False)
class Cogroup(Generic[K, R]):
    """Grouped streams that each have their own aggregator for one shared aggregate."""

    _first: GroupedStream[Any, Any]
    _initial: object
    _add: object
    _others: tuple[tuple[_native.Grouped, object], ...] = ()
    _windows: Windows | None = None

    def with_(self, stream: GroupedStream[K, W], add: Aggregator[R, W]) -> Cogroup[K, R]:
        self._first._graph.edit(stream._graph)
        check_same_keys(self._first._key, stream._key)
        return replace(self, _others=(*self._others, (stream._handle, add)))

    def windowed_by(self, windows: Windows) -> Cogroup[Windowed[K], R]:
        return Cogroup(self._first, self._initial, self._add, self._others, windows)

    def aggregate(
        self,
        store: StoreName,
        *,
        merge: Aggregator[R, R] | None = None,
        value: SerdeLike[Any] | None = None,
        final: bool = False,
    ) -> Table[K, R]:
        first: _Aggregatable[Any, Any] = self._first.windowed_by(self._windows) if self._windows else self._first
        values = first._graph.format(value, JSON)
        aspects = _aspects("aggregate", self._add, *(add for _, add in self._others))
        return first._build(store, aspects, self._initial, self._add, merge, values, final, self._others)


@dataclass(frozen=True, eq=False, repr=False)
class GroupedTable(Generic[K, V]):
    """When a row changes, its old value is subtracted from its group, and its new value is added to its group."""

    _graph: Graph
    _table: _native.Table
    _group: _native.Expr
    _key: Format
    _value: Format

    def count(self, store: StoreName) -> Table[K, int]:
        return replace(self._build(store, _COUNT, 0, acc() + 1, acc() - 1, LONG), _value=JSON)

    def reduce(self, store: StoreName, add: Aggregator[V, V], subtract: Aggregator[V, V]) -> Table[K, V]:
        return self._build(store, _aspects("reduce", add, subtract), _FIRST_VALUE, add, subtract, self._value)

    def aggregate(
        self,
        store: StoreName,
        initial: Callable[[], R] | R,
        add: Aggregator[R, V],
        subtract: Aggregator[R, V],
        *,
        value: SerdeLike[Any] | None = None,
    ) -> Table[K, R]:
        aspects = _aspects("aggregate", add, subtract)
        return self._build(store, aspects, initial, add, subtract, self._graph.format(value, JSON))

    def agg(self, store: StoreName, /, *, value: _SerdeOrPart = None, **parts: Aggregation) -> Table[K, dict[str, Any]]:
        """Takes `count`, `sum` and `mean`."""
        named = _Named(self._graph, parts, value)
        return named.finish(store, self._build(store, named.aspects, {}, named.add, named.subtract(), named.format))

    def _build(
        self,
        store: StoreName,
        aspects: Mapping[str, str],
        initial: object,
        add: object,
        subtract: object,
        values: Format,
    ) -> Table[K, Any]:
        options, codecs = self._graph.store(store, aspects=aspects), (self._key.stored, self._value.stored)
        build = _aggregators(self._graph, options, initial, values)
        table = self._table.aggregate(options, self._group, codecs, build(add), build(subtract))
        return Table(self._graph, table, self._key, values)
