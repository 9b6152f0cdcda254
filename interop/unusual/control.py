"""A clock that stops while the machine stalls.

It ticks when control records have been written to all three brokers. A request that stays without a response for
several ticks was delayed by its broker: the processes, the disk and the replication all worked meanwhile.
"""

import threading
import time
from collections.abc import Callable
from typing import Self

from confluent_kafka import Producer

from unusual.brokers import CONTROL_TOPICS

# The pause after each tick, and so the shortest time between two.
TICK_MS = 100
# Half of the shortest request timeout of a client.
STALL_SECONDS = 1.0


class ControlClock:
    """As a context manager, it ticks in a thread. It calls `on_stall` while a tick is overdue."""

    def __init__(self, bootstrap: str, on_stall: Callable[[], None]) -> None:
        self.ticks = 0
        self.on_stall = on_stall
        self.producer = Producer({"bootstrap.servers": bootstrap, "acks": "all", "linger.ms": 0, "log_level": 2})
        self.stopped = threading.Event()
        self.thread = threading.Thread(target=self.run)

    def run(self) -> None:
        last_tick = time.monotonic()
        while not self.stopped.wait(TICK_MS / 1000):
            if not len(self.producer):
                for topic in CONTROL_TOPICS:
                    self.producer.produce(topic, b"tick", partition=0)
            is_written = self.producer.flush(TICK_MS / 1000) == 0
            if time.monotonic() - last_tick > STALL_SECONDS:
                self.on_stall()
            if is_written:
                self.ticks += 1
                last_tick = time.monotonic()

    def __enter__(self) -> Self:
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stopped.set()
        self.thread.join()
        self.producer.purge()
        self.producer.close()
