"""Waits for events, with one deadline for all tests."""

import os
import time

# Longer than anything takes on a busy machine. A test that passes never waits this long.
TIMEOUT_SECONDS = 120


def outlasting(timeout_ms):
    """Extends a short timeout if `MAX_DELAY_MS` is set for `.ci/delays/run`. Several threads can stall in a row."""
    return timeout_ms + 4 * int(os.environ.get("MAX_DELAY_MS", "0"))


def wait_until(query, holds):
    """Repeats a query until its result passes the test."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not holds(result := query()):
        assert time.monotonic() < deadline, f"not within {TIMEOUT_SECONDS} s; the last result was {result!r}"
        time.sleep(0.01)
