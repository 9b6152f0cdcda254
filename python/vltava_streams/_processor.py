"""Processors: operators with their own state and timers."""

from __future__ import annotations

import inspect
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Generic, overload

from . import _native
from ._errors import TopologyError, forbid_skipping
from ._graph import Graph, check_signature
from ._native import Timer
from ._state import (
    Changes,
    GlobalTable,
    KeyValueStore,
    SessionState,
    SessionStore,
    State,
    StateStore,
    WindowState,
    WindowStore,
)
from ._values import DELETE, Duration, Headers, K, Record, Timestamp, V, header_list, millis, to_timestamp


class Processor(ABC, Generic[K, V]):
    """Each task has its own instance, whose attributes are lost when the task moves. The methods may be `async`."""

    def init(self, context: Context) -> Awaitable[None] | None:
        """Runs when the stores are restored, before the first record."""
        return None

    @abstractmethod
    def process(self, record: Record[K, V], context: Context) -> Awaitable[None] | None:
        """Runs for each record."""

    def punctuate(self, timer: Timer, context: Context) -> Awaitable[None] | None:
        """Runs when a timer is due."""
        raise NotImplementedError(f"{type(self).__name__} has scheduled a timer, but has no punctuate()")

    def before_commit(self, context: Context) -> Awaitable[None] | None:
        """Runs before a commit that follows a record or a timer. An exception stops the application without it."""
        return None

    def close(self) -> Awaitable[None] | None:
        """Runs when the task moves, restarts, fails or stops. Records since the last commit are processed again."""
        return None


class Batches(Processor[K, V]):
    """The processor of `for_each_batch`."""

    def __init__(self, write: Callable[[list[Record[K, V]]], object], size: int, graph: Graph) -> None:
        self._write, self._size, self._graph = write, size, graph
        self._records: list[Record[K, V]] = []

    def process(self, record: Record[K, V], context: Context) -> None:
        self._records.append(record)
        if len(self._records) >= self._size:
            self.before_commit(context)

    def before_commit(self, context: Context) -> None:
        records, self._records = self._records, []
        try:
            if records and inspect.isawaitable(result := self._write(records)):
                self._graph.coroutines.wait(result)
        except Exception as error:
            forbid_skipping(error)
            raise


class Context:
    """What a processor can do during one call. If the call raises an exception, none of it takes effect."""

    def __init__(self, handle: _native.Context, runner: Runner) -> None:
        self._handle, self._runner = handle, runner
        self._changes: dict[StateStore, Changes] = {}
        self._scheduled: list[Timer] = []
        self._cancelled: list[Timer] = []
        self.topic, self.partition, self.offset, self.timestamp = handle.position()

    @property
    def stream_time(self) -> int:
        """The largest timestamp that the task has processed, or -1."""
        return self._handle.clocks()[0]

    @property
    def wall_clock(self) -> int:
        """Milliseconds since 1970. The test driver's clock is virtual."""
        return self._handle.clocks()[1]

    @property
    def state(self) -> State[Any, Any]:
        """The processor's first store."""
        if not self._runner.stores or not isinstance(store := self._runner.stores[0], KeyValueStore):
            raise TopologyError('the processor has no key-value store; pass store="name" to process()')
        return self.store(store)

    @overload
    def store(self, store: KeyValueStore[K, V]) -> State[K, V]: ...
    @overload
    def store(self, store: WindowStore[K, V]) -> WindowState[K, V]: ...
    @overload
    def store(self, store: SessionStore[K, V]) -> SessionState[K, V]: ...
    def store(self, store: StateStore) -> object:
        """The task's partition of a store."""
        if store not in self._runner.stores:
            raise TopologyError("the store is not connected to this processor; pass it in stores=")
        if (changes := self._changes.get(store)) is None:
            changes = self._changes[store] = Changes(store, self._handle)
        if isinstance(store, KeyValueStore):
            return State(changes)
        return WindowState(changes) if isinstance(store, WindowStore) else SessionState(changes)

    def look_up(self, table: GlobalTable[K, V], key: K) -> V | None:
        if table._graph is not self._runner.graph:
            raise TopologyError("the global table belongs to another application")
        value: V | None = self._handle.look_up(table._handle, key)
        return value

    def forward(
        self, key: object, value: object, *, timestamp: Timestamp | None = None, headers: Headers | None = None
    ) -> None:
        """Emits a record, by default with the timestamp and the headers of the current one."""
        if self._runner.returns_result:
            raise TopologyError("transform_values cannot forward; return the new value")
        time = None if timestamp is None else to_timestamp(timestamp)
        self._handle.forward(key, value, time, None if headers is None else header_list(headers))

    def schedule(self, interval: Duration, *, wall_clock: bool = False, start: Timestamp | None = None) -> Timer:
        """Calls `punctuate` at each interval of stream time or of wall-clock time, until the timer is cancelled."""
        if not isinstance(self._runner.processor, Processor):
            raise TopologyError("a function cannot have timers; subclass Processor")
        timer = self._handle.schedule(millis(interval), wall_clock, None if start is None else to_timestamp(start))
        self._scheduled.append(timer)
        return timer

    def cancel(self, timer: Timer) -> None:
        self._handle.clocks()  # Raises an error after the call.
        self._cancelled.append(timer)


class Runner:
    """The native module calls this for one task."""

    def __init__(self, graph: Graph, processor: Any, stores: Sequence[StateStore], returns_result: bool) -> None:
        self.graph, self.processor, self.stores, self.returns_result = graph, processor, stores, returns_result
        self._process = processor.process if isinstance(processor, Processor) else processor

    def init(self, handle: _native.Context) -> None:
        if isinstance(self.processor, Processor):
            self._call(Context(handle, self), self.processor.init)

    def process(self, handle: _native.Context, key: object, value: object) -> object:
        it = Context(handle, self)
        record = Record(key, value, it.timestamp, handle.headers(), it.topic, it.partition, it.offset)
        return self._call(it, self._process, record)

    def punctuate(self, handle: _native.Context, timer: Timer) -> None:
        self._call(Context(handle, self), self.processor.punctuate, timer)

    def before_commit(self, handle: _native.Context) -> None:
        if self._has("before_commit", 1):
            self._call(Context(handle, self), self.processor.before_commit)

    def close(self) -> None:
        if self._has("close", 0) and inspect.isawaitable(result := self.processor.close()):
            self.graph.coroutines.wait(result)

    def _has(self, name: str, arguments: int) -> bool:
        """Whether the processor overrides a method. Its own method of that name may take other arguments."""
        if not isinstance(self.processor, Processor) or getattr(type(self.processor), name) is getattr(Processor, name):
            return False
        return _accepts(getattr(self.processor, name), arguments)

    def _call(self, context: Context, method: Callable[..., Any], *arguments: object) -> object:
        ended = context._scheduled
        try:
            result = method(*arguments, context)
            if result is not None and inspect.isawaitable(result):
                result = self.graph.coroutines.wait(result)
            if result is not None and not self.returns_result:
                raise TypeError("a processor must not return or yield results; call context.forward(key, value)")
            for changes in context._changes.values():
                changes.write()
            ended = context._cancelled
            return result
        finally:
            for timer in ended:
                context._handle.cancel(timer)


def runner_factory(graph: Graph, processor: Callable[..., Any], stores: Sequence[StateStore]) -> Callable[[], Runner]:
    if isinstance(processor, Processor):
        raise TypeError("each task needs its own processor; pass the class, or a function that creates one")
    graph.note_python("process", processor)
    if not isinstance(processor, type) and _accepts(processor, 2):
        return lambda: Runner(graph, processor, stores, False)
    if not _accepts(processor, 0):
        raise TypeError("process takes function(record, context), or a Processor's class or factory without arguments")
    return lambda: Runner(graph, processor(), stores, False)


def _accepts(function: Callable[..., Any], count: int) -> bool:
    try:
        inspect.signature(function).bind(*range(count))
    except TypeError:
        return False
    return True


def transformer(graph: Graph, function: Callable[..., Any], stores: Sequence[StateStore]) -> Callable[..., object]:
    check_signature("transform_values", function, ["record", "context"])
    graph.note_python("table-transform-values", function)
    process = Runner(graph, function, stores, True).process
    is_reported = False

    def transform(handle: _native.Context, key: object, value: object) -> object:
        nonlocal is_reported
        result = process(handle, key, value)
        if result is None and value is not None and not is_reported:
            graph.report_none("transform_values", function)
            is_reported = True
        return None if result is DELETE else result

    return transform
