"""Runs an application in a test, without a broker and with a virtual wall clock."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple

from . import _native, _process
from ._app import App
from ._errors import StreamsError
from ._query import Store
from ._serde import SerdeLike, resolve
from ._values import Duration, Headers, Record, Timestamp, header_list, millis, to_timestamp

if TYPE_CHECKING:
    from typing_extensions import Self

__all__ = ["RecordCounts", "TestDriver"]

_Raw = Record[bytes | None, bytes | None]


class RecordCounts(NamedTuple):
    """Records that were read, dropped for a null key or value, dropped as late, and skipped after an error."""

    processed: int
    dropped: int
    late: int
    failed: int


class TestDriver:
    """Each call processes its record to the end, also through `async` functions, and raises their exceptions.

    By default, every update is emitted and committed. With `cache_bytes`, aggregates and `async` results wait for
    `commit()`, as they wait for the commit interval in an application.
    """

    __test__ = False

    def __init__(self, app: App, *, partitions: int = 1, wall_clock: Timestamp = 0, cache_bytes: int = 0) -> None:
        _process.check_not_forked()
        self._app, self._graph, self._commits, self._process = app, app._graph, not cache_bytes, os.getpid()
        self._now = to_timestamp(wall_clock)
        self._unread: list[_Raw] = []
        self._graph.is_frozen, self._graph.coroutines.loop = True, None
        self._driver: _native.Driver | None
        self._driver = _native.Driver(self._graph.native, partitions, self._now, cache_bytes, app._decide)
        self.commit()

    def _open(self) -> _native.Driver:
        if self._process != os.getpid():
            raise StreamsError("a test driver cannot be used after fork; create one in this process")
        if self._driver is None:
            raise StreamsError("the test driver is closed")
        return self._driver

    def _run(self, step: Callable[[_native.Driver], None]) -> None:
        driver = self._open()
        try:
            step(driver)
            if self._commits:
                driver.settle()
        finally:
            _process.forward_logs()

    def send(
        self, topic: str, key: object, value: object, timestamp: Timestamp | None = None, *, headers: Headers = ()
    ) -> None:
        """Processes a record, encoded with the topic's serdes. The default timestamp is the virtual wall clock."""
        if topic not in self._graph.inputs:
            raise LookupError(f"the application does not read {topic!r}, but {sorted(self._graph.inputs)}")
        keys, values = self._graph.inputs[topic]
        encoded = keys.output.dump(topic, True, key), values.output.dump(topic, False, value)
        self.send_raw(topic, *encoded, timestamp, headers=headers)

    def send_raw(
        self,
        topic: str,
        key: bytes | None,
        value: bytes | None,
        timestamp: Timestamp | None = None,
        *,
        headers: Headers = (),
    ) -> None:
        time = self._now if timestamp is None else to_timestamp(timestamp)
        self._run(lambda driver: driver.send(topic, key, value, time, header_list(headers)))

    def read(
        self, topic: str, *, key: SerdeLike[Any] | None = None, value: SerdeLike[Any] | None = None
    ) -> list[Record[Any, Any]]:
        """Removes and returns the unread records of an output topic. Those of the dead letter topic are bytes."""
        outputs = self._graph.outputs
        is_dead_letters = topic == self._app._dead_letter_topic
        formats = (resolve(bytes), resolve(bytes)) if is_dead_letters else outputs.get(topic, outputs.get(None))
        if formats is None:
            raise LookupError(f"the application does not write {topic!r}, but {list(outputs)}")
        keys = (formats[0] if key is None else resolve(key)).output
        values = (formats[1] if value is None else resolve(value)).output
        records = self.read_raw(topic)
        for record in records:
            record.key, record.value = keys.load(topic, True, record.key), values.load(topic, False, record.value)
        return records

    def read_raw(self, topic: str | None = None) -> list[_Raw]:
        """Removes and returns the unread records of one output topic or of all, in the order of writing."""
        records = self._unread + [Record(*row) for row in self._open().read()]
        self._unread = [record for record in records if topic not in (None, record.topic)]
        return [record for record in records if topic in (None, record.topic)]

    def records(self, topic: str) -> list[_Raw]:
        """All records of any topic, read or not. This includes changelogs."""
        return [Record(*row) for row in self._open().records(topic)]

    def advance(self, duration: Duration) -> None:
        """Advances the wall clock, which fires timers and closes idle windows. Only records advance stream time."""
        self._now += millis(duration)
        self._run(lambda driver: driver.advance(millis(duration)))

    advance_wall_clock = advance

    def commit(self) -> None:
        self._run(_native.Driver.settle)

    def restart(self) -> None:
        """Commits, and starts again from empty stores, the changelogs and the committed offsets."""
        self.commit()
        self._run(_native.Driver.restart)

    def store(self, name: str) -> Store[Any, Any]:
        return Store(self._graph, name, lambda: self._open().query())

    def counts(self) -> RecordCounts:
        """The counts since the last start."""
        return RecordCounts(*self._open().counts())

    def close(self) -> None:
        self._driver = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()
