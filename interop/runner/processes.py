"""Runs commands, each in a process group of its own, so that a run can end all that they started.

`interop/run` and `./test` both use this module.
"""

import contextlib
import os
import signal
import subprocess
import threading
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import IO, TypeAlias

Command: TypeAlias = Sequence[str | Path]
Process: TypeAlias = "subprocess.Popen[bytes]"

STOP_TIMEOUT_SECONDS = 30
POLL_SECONDS = 0.05

# The commands of all threads. Only the main thread sees a signal, so it must be able to end the others' commands.
RUNNING: set[Process] = set()
RUNNING_LOCK = threading.Lock()
INTERRUPTED = threading.Event()


@dataclass
class Exit:
    # None if the command did not start or did not end in time.
    code: int | None
    # Empty if the command succeeded.
    problem: str
    # Includes the children that the command waited for.
    cpu_seconds: float = 0


def cores() -> int:
    """The cores that this process may use. A container may be limited to a few of the machine's."""
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 2


def start(command: Command, stdout: IO[bytes] | int, stderr: IO[bytes] | int, cwd: Path,
          env: Mapping[str, str] | None = None, *, has_own_session: bool = False) -> Process:
    """Linux may share the CPU evenly among sessions, so `nice` has no effect on a command with its own session."""
    with RUNNING_LOCK:
        if INTERRUPTED.is_set():
            raise KeyboardInterrupt
        # A new session is also a new group.
        process = subprocess.Popen(command, cwd=cwd, env={**os.environ, **(env or {})}, stdin=subprocess.DEVNULL,
                                   stdout=stdout, stderr=stderr, start_new_session=has_own_session,
                                   process_group=None if has_own_session else 0)
        RUNNING.add(process)
    return process


def reap(process: Process, flags: int) -> float | None:
    """Returns the CPU seconds of the process and of the children that it waited for, or None if it still runs."""
    # Unlike Popen.wait, wait4 also returns the CPU time.
    pid, status, usage = os.wait4(process.pid, flags)
    if pid == 0:
        return None
    process.returncode = os.waitstatus_to_exitcode(status)
    with RUNNING_LOCK:
        RUNNING.discard(process)
    return usage.ru_utime + usage.ru_stime


def wait(process: Process) -> float:
    """Waits without a limit. Returns the CPU seconds."""
    return reap(process, 0) or 0


def send(process: Process, number: signal.Signals) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, number)


def end(process: Process, limit: float | None = None) -> None:
    """Sends SIGTERM to the group of a running process, and waits for the process."""
    if process.returncode is None:
        send(process, signal.SIGTERM)
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(limit)


def interrupt() -> None:
    """Ends the commands of all threads, and lets no further one start."""
    with RUNNING_LOCK:
        INTERRUPTED.set()
        for process in RUNNING:
            if process.returncode is None:
                send(process, signal.SIGTERM)


def run(command: Sequence[str], folder: Path, env: Mapping[str, str], log: Path, limit: float,
        stdout: Path | None = None) -> Exit:
    """Runs a command within a time limit, and leaves none of its processes behind.

    It appends the command's output to `log`, or only its error output if `stdout` is given.
    """
    with log.open("ab", buffering=0) as errors, (stdout or log).open("ab") as output:
        errors.write(f"$ {' '.join(command)}\n".encode())
        try:
            process = start(command, output, errors, folder, env, has_own_session=True)
        except OSError as error:
            return Exit(None, str(error))

    deadline = time.monotonic() + limit
    try:
        while (cpu_seconds := reap(process, os.WNOHANG)) is None:
            if INTERRUPTED.wait(POLL_SECONDS):
                raise KeyboardInterrupt
            if time.monotonic() > deadline:
                return Exit(None, f"timed out after {limit} s")
        code = process.returncode
        return Exit(code, f"exit code {code}" if code else "", cpu_seconds)
    finally:
        end(process, STOP_TIMEOUT_SECONDS)
        send(process, signal.SIGKILL)
        process.wait()
