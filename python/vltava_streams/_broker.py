"""A Kafka broker inside this process, for tests."""

from __future__ import annotations

import asyncio
import time
import weakref
from collections.abc import Mapping
from typing import TYPE_CHECKING, NamedTuple

from . import _native
from ._values import Headers, header_list

if TYPE_CHECKING:
    from typing_extensions import Self

_POLL_SECONDS = 0.02
_DEFAULTS: dict[str, object] = {
    "listeners": "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
    "log.dirs": "/vltava-data",
    "vltava.metrics.listener": "",
    # The files are in memory.
    "vltava.disk.reserve.bytes": 0,
    "vltava.log.padding.writes.per.second": -1,
    # Tests use timestamps such as 0.
    "log.retention.hours": -1,
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "share.coordinator.state.topic.num.partitions": 1,
    # Members learn of a rebalance from their heartbeats.
    "group.min.session.timeout.ms": 1000,
    **{
        f"group.{protocol}.{key}.ms": value
        for protocol in ("consumer", "share", "streams")
        for key, value in [("min.heartbeat.interval", 10), ("heartbeat.interval", 200), ("min.session.timeout", 1000)]
    },
}


class BrokerRecord(NamedTuple):
    """A record as the broker stores it."""

    key: bytes | None
    value: bytes | None
    timestamp: int
    headers: list[tuple[str, bytes | None]]
    partition: int
    offset: int


class KafkaBroker:
    """A running broker on a free port of 127.0.0.1, with its data in memory. `config` has Kafka's broker keys."""

    def __init__(self, config: Mapping[str, object] | None = None) -> None:
        self._broker = _native.Broker(properties({**_DEFAULTS, **(config or {})}))
        self._stop = weakref.finalize(self, self._broker.stop)
        # Applications close at exit, and need the broker for their last commit.
        self._stop.atexit = False

    @property
    def bootstrap_servers(self) -> str:
        """The address for clients, as `host:port`."""
        return self._broker.bootstrap_servers

    @property
    def schema_registry_url(self) -> str:
        """The URL of a Schema Registry on this broker. The first use starts it."""
        return self._broker.registry_url()

    def create_topic(self, name: str, partitions: int = 1, config: Mapping[str, object] | None = None) -> None:
        """Creates a topic. `config` has Kafka's topic keys."""
        self._broker.create_topic(name, partitions, properties(config or {}))

    def produce(
        self,
        topic: str,
        value: bytes | str | None,
        key: bytes | str | None = None,
        *,
        timestamp: int | None = None,
        headers: Headers = (),
        partition: int | None = None,
    ) -> None:
        """Writes a record and waits for the acknowledgement. Keys are partitioned by murmur2, as in Java."""
        self._broker.produce(topic, _bytes(key), _bytes(value), timestamp, header_list(headers), partition)

    def consume(self, topic: str, count: int = 0, *, timeout: float = 30) -> list[BrokerRecord]:
        """Waits until a topic has at least `count` committed records. Returns all, by partition and offset."""
        deadline = time.monotonic() + timeout
        # The event loop of `async with app` runs the application's async functions.
        hint = "; in a coroutine, use `await consume_async()`" if _is_in_event_loop() else ""
        while (records := self._read(topic, count, deadline, f"{timeout} s{hint}")) is None:
            time.sleep(_POLL_SECONDS)
        return records

    async def consume_async(self, topic: str, count: int = 0, *, timeout: float = 30) -> list[BrokerRecord]:
        """Like `consume`, without blocking the event loop."""
        deadline = time.monotonic() + timeout
        while (records := await asyncio.to_thread(self._read, topic, count, deadline, f"{timeout} s")) is None:
            await asyncio.sleep(_POLL_SECONDS)
        return records

    def _read(self, topic: str, count: int, deadline: float, waited: str) -> list[BrokerRecord] | None:
        """Returns `None` if the caller should wait for more records."""
        if (rows := self._broker.read(topic)) is not None and len(rows) >= count:
            return sorted((BrokerRecord(*row) for row in rows), key=lambda record: record.partition)
        if count <= 0:
            raise LookupError(f"the topic {topic} does not exist")
        if time.monotonic() >= deadline:
            problem = "does not exist" if rows is None else f"has {len(rows)} of {count} records"
            raise TimeoutError(f"the topic {topic} {problem} after {waited}")
        return None

    def restart(self) -> None:
        """Shuts the broker down, and starts it with the same data and port."""
        self._broker.restart()

    def stop(self) -> None:
        """Shuts the broker down and discards its data."""
        self._stop()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.stop()

    def __repr__(self) -> str:
        return f"<KafkaBroker {self.bootstrap_servers}>"


def properties(config: Mapping[str, object]) -> list[tuple[str, str]]:
    return [(key, str(value).lower() if isinstance(value, bool) else str(value)) for key, value in config.items()]


def _is_in_event_loop() -> bool:
    try:
        return asyncio.get_running_loop().is_running()
    except RuntimeError:
        return False


def _bytes(data: object) -> bytes | None:
    if data is None or isinstance(data, bytes):
        return data
    if isinstance(data, str):
        return data.encode()
    raise TypeError(f"expected bytes, str or None, found {type(data).__name__}; encode it, for example with json.dumps")
