"""What the applications of a process share: logging, signals, and the handling of exit and `fork`."""

from __future__ import annotations

import atexit
import logging
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from . import _native
from ._errors import StreamsError

logger = logging.getLogger("vltava_streams")

_LOG_INTERVAL_SECONDS = 0.1
_ABORT_TIMEOUT_SECONDS = 1
# A signal handler can close an application while its thread holds a lock of `logging`, so this wait has a limit.
_FORWARD_TIMEOUT_SECONDS = 5
_lock = threading.Lock()
_forwarding = threading.RLock()
# How to close each application that has been started. This also keeps it alive.
_running: dict[object, Callable[[], None]] = {}
_aborted: list[_native.Instance] = []
_log_thread: threading.Thread | None = None
_was_forked_while_running = False


def forward_logs() -> None:
    """Logs the queued events, after those that another thread has taken and is still logging."""
    lock = _forwarding
    is_locked = lock.acquire(timeout=_FORWARD_TIMEOUT_SECONDS)
    try:
        events, lost = _native.take_logs()
        for level, message in events:
            logger.log(level, "%s", message)
        if lost:
            logger.warning("%d log messages were dropped because logging was too slow", lost)
    finally:
        if is_locked:
            lock.release()


def _forward_while_running() -> None:
    global _log_thread
    while True:
        time.sleep(_LOG_INTERVAL_SECONDS)
        forward_logs()
        with _lock:
            if not _running:
                _log_thread = None
                return


def register(app: object, close: Callable[[], None]) -> None:
    global _log_thread
    with _lock:
        if app in _running:
            raise StreamsError("the application has already been started; close it first")
        _running[app] = close
        if _log_thread is None:
            _log_thread = threading.Thread(target=_forward_while_running, name="streams-logging", daemon=True)
            _log_thread.start()


def running() -> list[object]:
    with _lock:
        return list(_running)


def unregister(app: object) -> None:
    _running.pop(app, None)
    forward_logs()


def abandon(instance: _native.Instance) -> None:
    """Aborts an instance without waiting, since one of its functions may never return."""
    instance.abort()
    _aborted[:] = filter(_has_threads, [*_aborted, instance])


def _has_threads(instance: _native.Instance) -> bool:
    return instance.state() not in ("stopped", "failed")


def check_not_forked() -> None:
    if _was_forked_while_running:
        raise StreamsError(
            "an application cannot be used after fork, because its threads stay in the parent; start applications "
            'only after the fork, or use the start method "spawn"'
        )


def _after_fork() -> None:
    global _lock, _forwarding, _log_thread, _was_forked_while_running
    _was_forked_while_running |= bool(_running)
    _aborted.clear()
    _lock, _log_thread = threading.Lock(), None
    _forwarding = threading.RLock()


def _close_all() -> None:
    for close in [] if _was_forked_while_running else list(_running.values()):
        try:
            close()
        except Exception:
            logger.exception("the application has failed")


def _at_exit() -> None:
    with suppress(KeyboardInterrupt):
        _close_all()
        deadline = time.monotonic() + _ABORT_TIMEOUT_SECONDS
        while any(map(_has_threads, _aborted)) and time.monotonic() < deadline:
            time.sleep(0.01)
        if not any(map(_has_threads, _aborted)):
            return
    # The interpreter would crash if it ended while a stream thread runs Python.
    try:
        logging.shutdown()
        sys.stdout.flush()
    finally:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        signal.raise_signal(signal.SIGINT)


os.register_at_fork(after_in_child=_after_fork)
atexit.register(_at_exit)


@contextmanager
def on_signals(first: Callable[[], None]) -> Iterator[None]:
    """The first SIGINT or SIGTERM calls `first`, and the second raises `KeyboardInterrupt`."""
    process, received = os.getpid(), list[int]()

    def handle(number: int, _: object) -> None:
        if os.getpid() != process:
            # A forked worker must still end when its pool terminates it.
            signal.signal(number, previous[number])
            signal.raise_signal(number)
        elif received:
            raise KeyboardInterrupt
        else:
            received.append(number)
            first()

    is_main = threading.current_thread() is threading.main_thread()
    numbers: list[int] = [signal.SIGINT, signal.SIGTERM] if is_main else []
    previous = {number: signal.signal(number, handle) or signal.SIG_DFL for number in numbers}
    try:
        yield
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)
