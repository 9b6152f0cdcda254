"""An application: its sources and stores, and its life cycle."""

from __future__ import annotations

import asyncio
import math
import os
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

from . import _native, _process
from ._broker import properties
from ._errors import StoreUnavailableError, StreamsError, may_skip
from ._graph import Function, Graph, NoneAction, StoreName, is_async
from ._loop import Coroutines
from ._query import Store
from ._serde import JSON, TEXT, Format, SerdeLike
from ._state import GlobalTable, KeyValueStore, SessionStore, WindowStore
from ._stream import Stream
from ._table import Table
from ._values import Duration, TextKey, Timestamp, V, millis

if TYPE_CHECKING:
    from typing_extensions import Self

ErrorAction = Literal["fail", "skip"]

# A waiting thread runs signal handlers this often.
_POLL_MS = 100
_DEFAULT_TRANSACTION_TIMEOUT_MS = 10_000
_GUARANTEES = {True: "exactly_once_v2", False: "at_least_once"}


class KeyLocation(NamedTuple):
    """The instances that have a key, as their `application.server`."""

    partition: int
    is_local: bool
    active: str | None
    standbys: list[str]


class TaskMetrics(NamedTuple):
    subtopology: int
    partition: int
    state: str
    lag: int | None
    stream_time: int


@dataclass(frozen=True)
class Metrics:
    """The tasks of an instance, and its counters since the start. `prometheus` has both in that text format."""

    tasks: list[TaskMetrics]
    prometheus: str = field(repr=False)
    processed: int
    dropped: int
    late: int
    failed: int
    missed: int
    produced: int
    restored: int
    commits: int
    recoveries: int


class _StartCancelled(Exception):
    pass


def _seconds(duration: Duration | None) -> float:
    return math.inf if duration is None else duration.total_seconds() if isinstance(duration, timedelta) else duration


class App:
    """A topology, and one instance that runs it. Processes with the same `application_id` share the work.

    `on_error` decides about a record that fails: "fail" stops the application and "skip" continues. It may be a
    function of the exception. Skipped records go to `dead_letter_topic`, which makes "skip" the default.

    Each task awaits up to `async_concurrency` calls of each stateless `async` function at once. `config` has Kafka
    Streams' keys, and takes precedence. Each process on a machine needs its own `state_dir`.

    By default, an application with a store or a table processes exactly once, and any other at least once.

    `check_partitions` stops the application at a record that is not in the partition of its key. A joined topic must
    use murmur2, and a grouped one may use CRC-32 or FNV-1a instead. Turn it off only if all producers share one
    partitioner. A join with a repartition topic is always checked.

    `check_timestamps` fails a record whose timestamp looks like seconds or microseconds.

    A record fails if `map_values` or a joiner returns `None` instead of a value or `DELETE`. `on_none="delete"` makes
    that a tombstone.

    With `keep_text=True`, new values of a text stream are text. Otherwise they are JSON, and `to` needs `value=` to
    write one that is text.
    """

    def __init__(
        self,
        application_id: str,
        bootstrap_servers: str = "localhost:9092",
        *,
        exactly_once: bool | None = None,
        state_dir: str | os.PathLike[str] | None = None,
        threads: int = 1,
        on_error: ErrorAction | Callable[[Exception], ErrorAction] | None = None,
        dead_letter_topic: str | None = None,
        async_timeout: Duration = 5,
        async_concurrency: int = 64,
        check_partitions: bool = True,
        check_timestamps: bool = True,
        on_none: NoneAction = "fail",
        keep_text: bool = False,
        config: Mapping[str, object] | None = None,
    ) -> None:
        if is_async(on_error) or not (callable(on_error) or on_error in (None, "fail", "skip")):
            raise ValueError(f'on_error must be "fail", "skip" or a function that is not async, not {on_error!r}')
        if on_none not in ("fail", "delete"):
            raise ValueError(f'on_none must be "fail" or "delete", not {on_none!r}')
        self.application_id = application_id
        self.config: dict[str, object] = {
            "bootstrap.servers": bootstrap_servers,
            **({} if exactly_once is None else {"processing.guarantee": _GUARANTEES[bool(exactly_once)]}),
            "num.stream.threads": threads,
            **({} if state_dir is None else {"state.dir": os.fspath(state_dir)}),
            **(config or {}),
        }
        for name in self.config:
            if name.endswith("exception.handler") or name == "errors.dead.letter.queue.topic.name":
                raise ValueError(f"use on_error= and dead_letter_topic= instead of {name}")
        self._on_error = on_error or ("skip" if dead_letter_topic else "fail")
        self._dead_letter_topic = dead_letter_topic
        self._graph = Graph(application_id, Coroutines(_seconds(async_timeout), async_concurrency), on_none, keep_text)
        if not check_timestamps:
            self._graph.native.trust_timestamps()
        if not check_partitions:
            self._graph.native.trust_partitions()
        self._instance: _native.Instance | None = None
        self._is_starting = self._must_stop = self._is_finished = False

    def _formats(self, key: object, value: object, topics: Sequence[str] = ()) -> tuple[Format, Format]:
        formats = self._graph.format(key, TEXT), self._graph.format(value, JSON)
        self._graph.inputs.update(dict.fromkeys(topics, formats))
        return formats

    def stream(
        self,
        topics: str | Sequence[str],
        *,
        key: SerdeLike[TextKey] | None = None,
        value: SerdeLike[V] | None = None,
        timestamp: Function[V, Timestamp] | None = None,
    ) -> Stream[TextKey, V]:
        """Reads topics, by default with text keys and JSON values. A null key or value is `None`."""
        topology, names = self._graph.edit(), [topics] if isinstance(topics, str) else list(topics)
        keys, values = self._formats(key, value, names)
        handle = topology.stream(names, keys.stored, values.stored)
        stream: Stream[TextKey, V] = Stream(self._graph, handle, keys, values)
        return stream if timestamp is None else stream.with_timestamps(timestamp)

    def table(
        self,
        topic: str,
        store: StoreName | None = None,
        *,
        key: SerdeLike[TextKey] | None = None,
        value: SerdeLike[V] | None = None,
        timestamp: Function[V, Timestamp] | None = None,
    ) -> Table[TextKey, V]:
        """Reads a topic as a table, in which a null value deletes the row. The store's default name is the topic.

        With `timestamp`, a deletion waits until the joined inputs reach its record timestamp or the next row's time,
        and gets the stream time. In a versioned table it is an error, as its time is unknown.
        """
        graph, options = self._graph, self._graph.store(store or topic)
        keys, values = self._formats(key, value, [topic])
        extract = None if timestamp is None else graph.compile("timestamps", timestamp)
        return Table(graph, graph.edit().table(topic, options, keys.stored, values.stored, extract), keys, values)

    def global_table(
        self,
        topic: str,
        store: StoreName | None = None,
        *,
        key: SerdeLike[TextKey] | None = None,
        value: SerdeLike[V] | None = None,
    ) -> GlobalTable[TextKey, V]:
        """Reads all partitions of a topic on every instance."""
        options = self._graph.store(store or topic)
        keys, values = self._formats(key, value, [topic])
        return GlobalTable(self._graph, self._graph.edit().global_table(topic, options, keys.stored, values.stored))

    def key_value_store(
        self, store: StoreName, *, key: SerdeLike[TextKey] | None = None, value: SerdeLike[V] | None = None
    ) -> KeyValueStore[TextKey, V]:
        """Adds a store for processors."""
        return KeyValueStore(self._graph, store, *self._formats(key, value))

    def window_store(
        self,
        store: StoreName,
        size: Duration,
        *,
        key: SerdeLike[TextKey] | None = None,
        value: SerdeLike[V] | None = None,
    ) -> WindowStore[TextKey, V]:
        """Adds a store of windows for processors. Its default retention is `size`."""
        return WindowStore(self._graph, store, *self._formats(key, value), millis(size))

    def session_store(
        self,
        store: StoreName,
        retention: Duration,
        *,
        key: SerdeLike[TextKey] | None = None,
        value: SerdeLike[V] | None = None,
    ) -> SessionStore[TextKey, V]:
        """Adds a store of sessions for processors."""
        return SessionStore(self._graph, store, *self._formats(key, value), millis(retention))

    def describe(self) -> str:
        """The operators, the internal topics, and the steps that run Python."""
        steps = "".join(f"    {step}\n" for step in self._graph.python_steps)
        return self._graph.native.describe() + (steps and f"  Python\n{steps}")

    def to_mermaid(self) -> str:
        return self._graph.native.to_mermaid()

    def __repr__(self) -> str:
        state = "created" if self._instance is None else self._instance.state()
        return f"<App {self.application_id!r} on {self.config['bootstrap.servers']}: {state}>"

    def _repr_markdown_(self) -> str:
        return f"`{self!r}`\n\n{self._graph.picture()}"

    def _decide(self, error: BaseException) -> tuple[bool, str | None]:
        """Returns whether to skip a record, and its dead letter topic."""
        if not isinstance(error, Exception) or not may_skip(error):
            return False, None
        # While the program ends, executors and clients fail for records that are valid.
        is_ending = self._must_stop or isinstance(error, RuntimeError)
        if self._graph.coroutines.has_lost_loop() or (is_ending and not threading.main_thread().is_alive()):
            return False, None
        try:
            action = self._on_error(error) if callable(self._on_error) else self._on_error
            if action not in ("fail", "skip"):
                raise ValueError(f'on_error must return "fail" or "skip", not {action!r}')
        except Exception:  # noqa: BLE001
            _process.logger.exception("on_error has failed; stopping the application")
            return False, None
        return action == "skip", self._dead_letter_topic

    def start(self, *, replace: bool = False) -> None:
        """Checks the topics and starts the threads. It installs no signal handler, and does not wait for tasks.

        `replace=True` first closes this process's running applications with the same id, as a notebook's cell needs.
        """
        for other in running_apps() if replace else ():
            if other.application_id == self.application_id:
                try:
                    other.close()
                except Exception:  # noqa: BLE001
                    _process.logger.exception("the replaced application had failed")
        self._prepare(None)
        self._launch(math.inf)

    def _prepare(self, loop: asyncio.AbstractEventLoop | None) -> None:
        _process.check_not_forked()
        graph, config = self._graph, self.config
        guarantee = config.get("processing.guarantee", _GUARANTEES[graph.native.has_state()])
        if graph.has_async and guarantee == "exactly_once_v2":
            limit = config.get("producer.transaction.timeout.ms", config.get("transaction.timeout.ms"))
            if graph.coroutines.timeout * 1000 >= int(str(limit or _DEFAULT_TRANSACTION_TIMEOUT_MS)):
                raise ValueError("a commit waits for async functions; keep async_timeout below transaction.timeout.ms")
        _process.register(self, self._close_at_exit)
        graph.is_frozen, graph.coroutines.loop = True, loop
        self._instance, self._is_starting, self._must_stop, self._is_finished = None, True, False, False

    def _launch(self, deadline: float) -> None:
        def check() -> None:
            if self._must_stop:
                raise _StartCancelled
            if time.monotonic() >= deadline:
                raise TimeoutError(f"the application did not start in time; check {self.config['bootstrap.servers']}")

        graph = self._graph
        try:
            with suppress(_StartCancelled):
                config, holds_gil = properties(self.config), bool(graph.python_steps)
                self._instance = _native.Instance(graph.native, config, self._decide, holds_gil, check)
                if self._must_stop:
                    self._instance.close()
        finally:
            self._is_starting = False
            if self._instance is None:
                self._finish()

    def _finish(self) -> None:
        self._is_finished = True
        _process.unregister(self)

    def _has_stopped(self, timeout_ms: int = _POLL_MS) -> bool:
        """Waits for a change of the state. Raises the exception that has stopped the application."""
        _process.check_not_forked()
        if self._is_starting:
            time.sleep(min(timeout_ms, 10) / 1000)
            return False
        if (instance := self._instance) is None:
            return True
        if instance.state() not in ("stopped", "failed"):
            instance.wait(timeout_ms)
            return False
        self._finish()
        instance.check()
        return True

    def run(self, timeout: Duration | None = None) -> None:
        """Runs until `stop()`, Ctrl-C, SIGTERM or the timeout, and then commits. A second signal aborts.

        If a function fails, this raises its exception with a note of the record's position.
        """
        deadline = time.monotonic() + _seconds(timeout)
        self._prepare(None)
        try:
            with _process.on_signals(self.stop):
                self._launch(deadline)
                while not self._has_stopped():
                    if time.monotonic() >= deadline:
                        deadline = math.inf
                        self.stop()
        except BaseException:
            if self._instance is not None:
                _process.abandon(self._instance)
            self._finish()
            raise

    def wait_until_running(self, timeout: Duration | None = 60) -> None:
        """Waits until all assigned tasks have restored their state."""
        deadline = time.monotonic() + _seconds(timeout)
        while self.state != "running":
            if self._has_stopped():
                raise StreamsError("the application is not running; start it first")
            if time.monotonic() >= deadline:
                raise TimeoutError(f"the application is still {self.state} after {timeout}")

    async def running(self) -> None:
        """Like `wait_until_running`, without blocking the event loop."""
        while self.state != "running":
            if self._has_stopped(0):
                raise StreamsError("the application is not running; start it first")
            await asyncio.sleep(_POLL_MS / 1000)

    async def stopped(self) -> None:
        """Waits until the application has stopped, and raises the exception that stopped it."""
        while not self._has_stopped(0):
            await asyncio.sleep(_POLL_MS / 1000)

    def stop(self) -> None:
        """Starts to close the application, and returns at once. No task takes a further record."""
        _process.check_not_forked()
        # A function can run before `start` has returned the instance.
        while self._is_starting and self._instance is None and _native.in_stream_thread():
            time.sleep(0.001)
        self._must_stop = True
        if self._instance is not None:
            self._instance.close()

    def close(self) -> None:
        """Commits and leaves the group. Raises the exception of a failed application, unless a call already has.

        In an operator or in the loop of `async with`, it only calls `stop()`, because the commit waits for them.
        """
        self.stop()
        if not _native.in_stream_thread() and not self._graph.coroutines.is_current():
            while not self._is_finished and not self._has_stopped():
                pass

    def abort(self) -> None:
        """Stops without a commit, as a crash does."""
        _process.check_not_forked()
        if self._instance is not None:
            self._instance.abort()
        self.close()

    def _close_at_exit(self) -> None:
        if self._graph.coroutines.has_lost_loop():
            self.abort()
        else:
            self.close()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        """Starts the application. Its `async` functions run in the caller's event loop."""
        loop = asyncio.get_running_loop()
        self._prepare(loop)
        try:
            await asyncio.shield(loop.run_in_executor(None, self._launch, math.inf))
        except asyncio.CancelledError:
            await self.__aexit__()
            raise
        return self

    async def __aexit__(self, *exception: object) -> None:
        self.stop()
        if not self._is_finished:
            await self.stopped()

    @property
    def state(self) -> str:
        """One of created, rebalancing, restoring, running, stopped and failed."""
        _process.check_not_forked()
        return "created" if self._instance is None else self._instance.state()

    def _started(self) -> _native.Instance:
        _process.check_not_forked()
        if self._instance is None:
            raise StoreUnavailableError("the application has not been started; call start() first")
        return self._instance

    def _query(self) -> _native.Query:
        if self.state in ("stopped", "failed"):
            try:
                self._started().check()
            except Exception as error:
                raise StreamsError("the application has failed, so its stores are closed") from error
            raise StreamsError("the application has stopped, so its stores are closed")
        return self._started().query()

    def store(self, name: str) -> Store[Any, Any]:
        """Reads a store. Queries raise `StoreUnavailableError` while this instance has none of its partitions."""
        return Store(self._graph, name, self._query)

    def locate_key(self, store: str, key: object) -> KeyLocation:
        return KeyLocation(*self._started().locate_key(store, key))

    def hosts(self, store: str) -> list[str]:
        """The `application.server` of each instance that has a partition of a store."""
        return self._started().hosts(store)

    def metrics(self) -> Metrics:
        tasks, prometheus, counters = self._started().metrics()
        return Metrics([TaskMetrics(*task) for task in tasks], prometheus, *counters)


def running_apps() -> list[App]:
    """The applications of this process that have been started and not closed."""
    return [app for app in _process.running() if isinstance(app, App)]
