"""The broker under test: its address, fresh names, waiting for what becomes true, and members that can be killed."""

import contextlib
import itertools
import os
import subprocess
import sys
import time

from harness.environment import INTEROP
from harness.waiting import TIMEOUT_SECONDS, outlasting, wait_for

BOOTSTRAP = os.environ.get("BOOTSTRAP") or sys.exit("BOOTSTRAP must name the broker, for example 127.0.0.1:9092")
REPLICATION_FACTOR = int(os.environ.get("REPLICATION_FACTOR", "1"))
PATIENCE = TIMEOUT_SECONDS
SESSION_TIMEOUT_MS = outlasting(6_000)
HEARTBEAT_MS = 500

# Suites that run side by side can start in the same millisecond.
_run = f"{time.time_ns() // 1_000_000:x}-{os.getpid()}"
_serial = itertools.count(1)


def fresh(what):
    """A name that no other test and no other run uses."""
    return f"python-{what}-{_run}-{next(_serial)}"


def eventually(what, ask, fits):
    """Asks again and again until the answer fits and returns it; fails with the last answer."""
    return wait_for(what, ask, PATIENCE, until=fits, transient=(), max_delay=0.02)


@contextlib.contextmanager
def doomed_member(client, topic, group):
    """A group member in a process of its own. It is killed at the end of the block: its sockets close and nobody says goodbye."""
    command = [sys.executable, "-m", "python.member", client, topic, group]
    process = subprocess.Popen(command, cwd=INTEROP, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
    try:
        yield process
    finally:
        process.kill()
        process.wait()
