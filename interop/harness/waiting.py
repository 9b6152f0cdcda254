"""Polls for a condition. Tests use this instead of sleeping."""

import os
import time
from collections.abc import Callable
from typing import Any, TypeVar, cast

from harness.expectations import CheckError

# Generous, because many suites share a few cores. A passing test never waits this long.
TIMEOUT_SECONDS = 120
# The longest stall that `.ci/delays/run` injects, if its caller has set one.
MAX_DELAY_MS = int(os.environ.get("MAX_DELAY_MS", "0"))

T = TypeVar("T")


class WaitTimeout(CheckError):
    """A condition did not become true in time."""


def outlasting(timeout_ms: int) -> int:
    """Extends a short timeout by the injected stalls. A request passes through several threads, and each can stall."""
    return timeout_ms + 4 * MAX_DELAY_MS


def heartbeat_interval(interval_ms: int) -> int:
    """A short interval that Kafka's broker, or librdkafka in a consumer-protocol group, also uses as a timeout."""
    return max(interval_ms, MAX_DELAY_MS)


def wait_for(what: str, query: Callable[[], T | None], seconds: float = TIMEOUT_SECONDS, *,
             until: Callable[[Any], object] = bool, transient: tuple[type[Exception], ...] = (OSError,),
             max_delay: float = 0.25) -> T:
    """Repeats a query until `until` accepts its result, and returns that result.

    The query is also repeated after a `transient` error: a server that is starting refuses connections.
    """
    deadline = time.monotonic() + seconds
    delay = 0.005
    while True:
        try:
            result = query()
            if until(result):
                return cast(T, result)
            last = repr(result)
        except transient as error:
            last = f"{type(error).__name__}: {error}"
        if time.monotonic() > deadline:
            raise WaitTimeout(f"timed out after {seconds:.0f} s while waiting for {what}; last result: {last:.2000}")
        time.sleep(delay)
        delay = min(delay * 1.2, max_delay)


def eventually(what: str, query: Callable[[], object], wanted: object) -> None:
    """Repeats a query until it returns the wanted value."""
    wait_for(f"{wanted!r:.300} ({what})", query, until=lambda found: found == wanted, max_delay=0.05)


def becomes_true(condition: Callable[[], object], seconds: float = TIMEOUT_SECONDS) -> bool:
    """Like `wait_for`, for a caller that continues after a timeout."""
    try:
        wait_for("a condition", condition, seconds, transient=())
    except WaitTimeout:
        return False
    return True
