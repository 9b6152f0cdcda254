"""Runs the coroutines of operators in an event loop, each with a timeout."""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Awaitable, Callable
from concurrent import futures
from typing import Any

_lock = threading.Lock()
_own_loops: dict[int, asyncio.AbstractEventLoop] = {}


def _own_loop() -> asyncio.AbstractEventLoop:
    """The loop of this process for applications that are not started with `async with`."""
    with _lock:
        if (loop := _own_loops.get(os.getpid())) is None:
            loop = _own_loops[os.getpid()] = asyncio.new_event_loop()
            threading.Thread(target=loop.run_forever, name="streams-asyncio", daemon=True).start()
        return loop


class Coroutines:
    def __init__(self, timeout: float, concurrency: int) -> None:
        if timeout <= 0 or concurrency < 1:
            raise ValueError("async_timeout and async_concurrency must be positive")
        self.timeout, self.concurrency = timeout, concurrency
        self.loop: asyncio.AbstractEventLoop | None = None
        self._tasks: set[asyncio.Task[None]] = set()

    def submit(self, call: Callable[[], Awaitable[Any]], result: futures.Future[Any]) -> None:
        (self.loop or _own_loop()).call_soon_threadsafe(self._start, call, result)

    def _start(self, call: Callable[[], Awaitable[Any]], result: futures.Future[Any]) -> None:
        def fail(error: BaseException) -> None:
            if not result.done():
                result.set_exception(error)

        async def run() -> None:
            try:
                value = await call()
                if not result.done():
                    result.set_result(value)
            except BaseException as error:  # noqa: BLE001
                fail(error)

        def expire() -> None:
            fail(TimeoutError(f"an async function took longer than async_timeout, which is {self.timeout} s"))
            task.cancel()

        def finish(_: object) -> None:
            timer.cancel()
            self._tasks.discard(task)
            fail(asyncio.CancelledError())

        loop = asyncio.get_running_loop()
        task, timer = loop.create_task(run()), loop.call_later(self.timeout, expire)
        self._tasks.add(task)
        task.add_done_callback(finish)

    def wait(self, awaitable: Awaitable[Any]) -> Any:
        """Blocks a stream thread until the result is there."""
        result: futures.Future[Any] = futures.Future()
        self.submit(lambda: awaitable, result)
        while not futures.wait([result], self.timeout).done:
            if self.has_lost_loop():
                # No error handler skips this, since the record is not at fault.
                raise asyncio.CancelledError("the event loop has stopped")
        return result.result()

    def has_lost_loop(self) -> bool:
        return self.loop is not None and not self.loop.is_running()

    def is_current(self) -> bool:
        """Whether blocking this thread would block the coroutines."""
        try:
            return asyncio.get_running_loop() is (self.loop or _own_loops.get(os.getpid()))
        except RuntimeError:
            return False
