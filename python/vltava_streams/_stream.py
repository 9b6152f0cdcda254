"""The operators of streams."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import astuple, dataclass, replace
from typing import Any, Generic, overload

from . import _native
from ._errors import TopologyError
from ._expr import Expr, col, lit, when
from ._expr import key as key_of
from ._graph import Binary, Function, Graph, StoreName, WithKey, check_same_keys, check_signature, is_async
from ._grouped import GroupedStream
from ._processor import Batches, Context, Processor, runner_factory
from ._serde import JSON, TEXT, Format, SerdeLike
from ._state import GlobalTable, KeyValueStore, StateStore
from ._table import Table
from ._values import Duration, K, R, Record, Timestamp, V, W, millis
from ._windows import JoinWindows

_KEY, _VALUE = key_of()._node, col()._node
# Between native steps, a tuple can carry a value and a function's result for it.
_CARRIED, _RESULT = col(0)._node, col(1)._node


@dataclass(frozen=True, eq=False, repr=False)
class Stream(Generic[K, V]):
    """A sequence of records. Each method adds an operator, and a stream can feed any number of them.

    Operators take an expression or a function of the value, which may be `async`. A function gets its own copy of its
    arguments. Keys and values keep their serde until an operator replaces them, and are then text and JSON.
    """

    _graph: Graph
    _handle: _native.Stream
    _key: Format
    _value: Format
    _is_rekeyed: bool = False
    # Whether the values were text until an operator replaced them.
    _was_text: bool = False

    def __repr__(self) -> str:
        return f"<Stream of {self._graph.id!r} with {self._key.name} keys and {self._value.name} values>"

    def _repr_markdown_(self) -> str:
        return self._graph.picture()

    @property
    def _open(self) -> _native.Stream:
        self._graph.edit()
        return self._handle

    def _then(self, handle: _native.Stream, *, new_keys: bool = False, new_values: bool = False) -> Stream[Any, Any]:
        is_text = self._value.name == TEXT.name
        keeps_serde = not new_values or (is_text and self._graph.keeps_text)
        key, value = TEXT if new_keys else self._key, self._value if keeps_serde else JSON
        return Stream(self._graph, handle, key, value, new_keys or self._is_rekeyed, is_text or self._was_text)

    def _evaluate(
        self, step: str, function: object, kind: str = "value", concurrency: int | None = None
    ) -> tuple[_native.Stream, _native.Expr, _native.Expr]:
        """Returns a stream, with the expressions for the original value and for the function's result in it."""
        graph = self._graph
        if concurrency is None and not is_async(function):
            return self._open, _VALUE, graph.compile(step, function, kind)
        concurrency = graph.coroutines.concurrency if concurrency is None else concurrency
        result = graph.new_value(step, function, _RESULT, _CARRIED) if step == "map-values" else _RESULT
        return self._open.call_async(concurrency, graph.starter(step, function, kind)), _CARRIED, result

    def _carry(self, step: str, function: object) -> _native.Stream:
        stream, value, result = self._evaluate(step, function)
        return stream.select(step, _KEY, _native.Expr.pack([value, result]))

    def _keep(self, step: str, function: object, test: Callable[[Expr], Expr]) -> Stream[K, V]:
        stream, value, result = self._evaluate(step, function)
        stream = stream.filter(step, test(Expr(result))._node)
        return self._then(stream if value is _VALUE else stream.select("", _KEY, value))

    def _formats(self, key: object, value: object) -> tuple[Format, Format]:
        return self._graph.format(key, self._key), self._graph.format(value, self._value)

    def _with_serdes(self, key: object, value: object) -> Stream[K, V]:
        keys, values = self._formats(key, value)
        return Stream(self._graph, self._open, keys, values, self._is_rekeyed or keys.name != self._key.name)

    def _partitioned(self, name: str) -> Stream[K, V]:
        return self.repartition(name) if self._is_rekeyed else self

    def _require_partitioned(self, step: str) -> None:
        if self._is_rekeyed:
            raise TopologyError(
                f"the keys may have changed before {step}; call repartition(name) first, or assume_partitioned()"
            )

    def filter(self, keep: Function[V, object]) -> Stream[K, V]:
        return self._keep("filter", keep, lit)

    def filter_not(self, reject: Function[V, object]) -> Stream[K, V]:
        return self._keep("filter", reject, lambda result: ~result)

    def non_null_keys(self) -> Stream[K, V]:
        return self.filter_not(key_of().is_null())

    def non_null_values(self: Stream[K, R | None]) -> Stream[K, R]:
        return self._then(self.filter_not(col().is_null())._open)

    @overload
    def map_values(self, function: Callable[[V], Awaitable[R]]) -> Stream[K, R]: ...
    @overload
    def map_values(self, function: Function[V, R]) -> Stream[K, R]: ...
    def map_values(self, function: object) -> Stream[K, Any]:
        stream, _, result = self._evaluate("map-values", function)
        return self._then(stream.select("map-values", _KEY, result), new_values=True)

    def map_values_async(self, concurrency: int, function: Callable[[V], Awaitable[R]] | WithKey[R]) -> Stream[K, R]:
        """Awaits up to `concurrency` calls at once for each task. Results keep the order of their records."""
        stream, _, result = self._evaluate("map-values", function, concurrency=concurrency)
        return self._then(stream.select("", _KEY, result), new_values=True)

    def map(self, function: Binary[K, V, tuple[W, R]] | tuple[object, object]) -> Stream[W, R]:
        """Replaces each record with the pair that `function(key, value)` returns, or with a pair of expressions."""
        stream, _, result = self._evaluate("map", function, "record")
        return self._then(stream.map(result), new_keys=True, new_values=True)

    def flat_map_values(self, function: Function[V, Iterable[R]]) -> Stream[K, R]:
        stream, _, result = self._evaluate("flat-map-values", function)
        return self._then(stream.flat_map_values(result), new_values=True)

    def flat_map(self, function: Binary[K, V, Iterable[tuple[W, R]]]) -> Stream[W, R]:
        """Replaces each record with the pairs that `function(key, value)` returns or yields."""
        stream, _, result = self._evaluate("flat_map", function, "record")
        return self._then(stream.flat_map(result), new_keys=True, new_values=True)

    def select_key(self, function: Function[V, R]) -> Stream[R, V]:
        stream, value, result = self._evaluate("select-key", function)
        return self._then(stream.select("select-key", result, value), new_keys=True)

    def with_timestamps(self, function: Function[V, Timestamp]) -> Stream[K, V]:
        """Sets each record's timestamp. Directly after `App.stream`, it applies to every use of that stream."""
        return self._then(self._open.with_timestamps(self._graph.compile("timestamps", function)))

    def peek(self, action: Function[V, object]) -> Stream[K, V]:
        """Calls `action` and passes the record on. After a failure, calls repeat, even with exactly-once."""
        return self._keep("peek", action, lambda result: when((result,), True, True))

    def for_each(self, action: Function[V, object]) -> None:
        self._keep("for-each", action, lambda result: when((result,), False, False))

    def for_each_batch(self, write: Callable[[list[Record[K, V]]], object], *, size: int = 1000) -> None:
        """Calls `write` with a task's records, when it has `size` of them and before each commit. It may be `async`.

        An exception stops the application without a commit, whatever `on_error` says. After any failure, records can
        be written again, even with exactly-once.
        """
        check_signature("for_each_batch", write, ["records"])
        if size < 1:
            raise ValueError(f"size must be at least 1, not {size}")
        self._graph.note_python("for-each-batch", write)
        self.process(lambda: Batches(write, size, self._graph))

    def print(self, label: str = "stream") -> None:
        self.map_values(lit((key_of(), col()))).for_each(lambda it: print(f"[{label}]: {it[0]!r}, {it[1]!r}"))

    def branch(self, matches: Function[V, object]) -> tuple[Stream[K, V], Stream[K, V]]:
        """Returns the records that match, and the others."""
        stream, value, result = self._evaluate("branch", matches)
        tested = stream.select("branch", _KEY, lit((Expr(value), Expr(result).cast(bool)))._node)
        yes, no = (tested.filter("", test._node).select("", _KEY, _CARRIED) for test in (col(1), ~col(1)))
        return self._then(yes), self._then(no)

    def merge(self, other: Stream[K, V]) -> Stream[K, V]:
        """The records of both streams, with the serdes of this one."""
        self._graph.edit(other._graph)
        is_rekeyed = self._is_rekeyed or other._is_rekeyed or self._key.name != other._key.name
        return replace(self, _handle=self._open.merge(other._open), _is_rekeyed=is_rekeyed)

    def repartition(
        self,
        name: str,
        *,
        key: SerdeLike[Any] | None = None,
        value: SerdeLike[Any] | None = None,
        partitions: int | None = None,
    ) -> Stream[K, V]:
        """Moves each record to the partition of its key, through `<application id>-<name>-repartition`."""
        keys, values = self._formats(key, value)
        return Stream(self._graph, self._open.repartition(name, partitions, keys.stored, values.stored), keys, values)

    def key_by(
        self,
        function: Function[V, R],
        *,
        name: str,
        key: SerdeLike[Any] | None = None,
        value: SerdeLike[Any] | None = None,
    ) -> Stream[R, V]:
        """`select_key`, then `repartition`."""
        return self.select_key(function).repartition(name, key=key, value=value)

    def assume_partitioned(self) -> Stream[K, V]:
        """Declares that the records are still in the partitions of their keys."""
        return replace(self, _is_rekeyed=False)

    def to(
        self,
        topic: str | Function[V, str],
        *,
        key: SerdeLike[Any] | None = None,
        value: SerdeLike[Any] | None = None,
        partition: Function[V, int] | None = None,
    ) -> None:
        """Writes to a topic, or to the one that a function names. `partition` counts modulo the partition count."""
        keys, values = self._formats(key, value)
        if value is None and values is JSON and self._was_text:
            values = replace(JSON, output=_native.Codec.named("json-except-text"))
        if not isinstance(topic, str):
            if partition is not None:
                raise TypeError("partition= needs a fixed topic")
            self._carry("to", topic).to_topics(keys.output, values.output.first())
        elif partition is not None:
            self._carry("to", partition).to_partitions(topic, keys.output, values.output.first())
        else:
            self._open.to(topic, keys.output, values.output)
        self._graph.outputs[topic if isinstance(topic, str) else None] = keys, values

    def to_table(
        self, store: StoreName, *, key: SerdeLike[Any] | None = None, value: SerdeLike[Any] | None = None
    ) -> Table[K, V]:
        """Treats the records as updates. `None` deletes a row."""
        options = self._graph.store(store)
        it = self._with_serdes(key, value)._partitioned(options.name)
        return Table(self._graph, it._open.to_table(options, it._key.stored, it._value.stored), it._key, it._value)

    def group_by_key(
        self, *, name: str | None = None, key: SerdeLike[Any] | None = None, value: SerdeLike[Any] | None = None
    ) -> GroupedStream[K, V]:
        """If the keys may have changed, the stream is repartitioned under `name` or the first store's name."""
        it = self._with_serdes(key, value)
        it = it if name is None else it._partitioned(name)
        grouped = _native.Grouped(it._open, it._is_rekeyed, it._key.stored, it._value.stored)
        return GroupedStream(self._graph, grouped, it._key, it._value)

    def group_by(
        self,
        function: Function[V, R],
        *,
        name: str | None = None,
        key: SerdeLike[Any] | None = None,
        value: SerdeLike[Any] | None = None,
    ) -> GroupedStream[R, V]:
        """`select_key`, then `group_by_key`. A record whose key is `None` fails."""
        return self.select_key(function).group_by_key(name=name, key=key, value=value)

    def process(
        self,
        processor: Callable[[Record[K, V], Context], object] | Callable[[], Processor[K, V]],
        *,
        store: StoreName | StateStore | None = None,
        stores: Sequence[StateStore] = (),
    ) -> Stream[Any, Any]:
        """Calls `function(record, context)`, or a `Processor` of which each task creates one.

        `store` is `context.state`. A name creates a store with this stream's keys and JSON values. The results keep the
        key serde, and count as rekeyed.
        """
        if store is not None or stores:
            self._require_partitioned("a processor with a store")
        if store is not None and not isinstance(store, StateStore):
            store = KeyValueStore(self._graph, store, self._key, JSON)
        connected = [*stores] if store is None else [store, *stores]
        handles = [it._connect(self._graph) for it in connected]
        handle = self._open.process(handles, runner_factory(self._graph, processor, connected))
        return Stream(self._graph, handle, self._key, JSON, True)

    def join(
        self,
        other: Stream[K, W] | Table[K, W] | GlobalTable[Any, W],
        joiner: Binary[V, W, R] | None = None,
        *,
        into: str | None = None,
        on: Function[V, object] | None = None,
        window: JoinWindows | None = None,
        grace: Duration | None = None,
        name: str | None = None,
        values: tuple[SerdeLike[Any] | None, SerdeLike[Any] | None] = (None, None),
    ) -> Stream[K, R]:
        """Emits `joiner(left, right)`, or the left dict with the right value in the field `into`.

        - A stream needs `window` and `name`. `values` are the serdes with which both sides are stored.
        - A versioned table may have `grace` with `name`, which delays this stream's records.
        - A global table may have `on`, which returns the key of the row.
        """
        return self._join("inner", other, self._graph.joiner(joiner, into), on, window, grace, name, values)

    def left_join(
        self,
        other: Stream[K, W] | Table[K, W] | GlobalTable[Any, W],
        joiner: Binary[V, W | None, R] | None = None,
        *,
        into: str | None = None,
        on: Function[V, object] | None = None,
        window: JoinWindows | None = None,
        grace: Duration | None = None,
        name: str | None = None,
        values: tuple[SerdeLike[Any] | None, SerdeLike[Any] | None] = (None, None),
    ) -> Stream[K, R]:
        """Like `join`. A record without a partner is joined with `None`."""
        return self._join("left", other, self._graph.joiner(joiner, into), on, window, grace, name, values)

    def outer_join(
        self,
        other: Stream[K, W],
        joiner: Binary[V | None, W | None, R] | None = None,
        *,
        into: str | None = None,
        window: JoinWindows,
        name: str,
        values: tuple[SerdeLike[Any] | None, SerdeLike[Any] | None] = (None, None),
    ) -> Stream[K, R]:
        """Like `left_join`, for the records of both streams."""
        return self._join("outer", other, self._graph.joiner(joiner, into), None, window, None, name, values)

    # The names of the Rust library.
    join_table = join_global = join
    left_join_table = left_join_global = left_join

    def _join(
        self,
        kind: str,
        other: object,
        joiner: _native.Expr,
        on: object,
        window: JoinWindows | None,
        grace: Duration | None,
        name: str | None,
        values: tuple[object, object],
    ) -> Stream[Any, Any]:
        if not isinstance(other, Stream | Table | GlobalTable):
            raise TypeError(f"a stream joins a stream, a table or a global table, not {other!r}")
        self._graph.edit(other._graph)
        for option, given, cls in [("on", on, GlobalTable), ("window", window, Stream), ("grace", grace, Table)]:
            if given is not None and not isinstance(other, cls):
                raise TypeError(f"{option}= applies only to a join with a {cls.__name__}")
        this = self._with_serdes(None, values[0])
        if isinstance(other, GlobalTable):
            present = self._then(self._open.require(col().is_not_null()._node))
            keyed = present._carry("on", key_of() if on is None else on)
            return self._then(keyed.join_global(other._handle, kind, joiner), new_values=True)
        if isinstance(other, Table):
            return this._join_table(kind, other, joiner, grace, name)
        if not isinstance(window, JoinWindows) or name is None:
            raise TypeError("a join of streams needs window=join_window(...), and name= for its stores")
        check_same_keys(self._key, other._key)
        this = this._partitioned(f"{name}-left")
        other = other._with_serdes(None, values[1])._partitioned(f"{name}-right")
        codecs = this._key.stored, this._value.stored, other._value.stored
        joined = this._open.join(other._open, kind, name, astuple(window), codecs, joiner)
        return this._then(joined, new_values=True)

    def _join_table(
        self, kind: str, table: Table[Any, Any], joiner: _native.Expr, grace: Duration | None, name: str | None
    ) -> Stream[Any, Any]:
        self._require_partitioned("a join with a table")
        check_same_keys(self._key, table._key)
        buffer = None
        if grace is not None:
            if name is None:
                raise TypeError("a join with grace= needs name= for its buffer")
            buffer = name, millis(grace), self._key.stored, self._value.stored
        is_null = col().is_null() | (kind == "inner" and key_of().is_null())
        joined = self._open.require((~is_null)._node).join_table(table._open, kind, buffer, joiner)
        return self._then(joined, new_values=True)
