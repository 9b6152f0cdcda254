"""Runs a command within a time limit, and leaves none of its processes behind."""

import contextlib
import os
import signal
import subprocess
import threading
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

STOP_TIMEOUT_SECONDS = 30
# Set when the run is interrupted: every thread then ends its command.
INTERRUPTED = threading.Event()


@dataclass
class Exit:
    # None if the command did not start or did not end in time.
    code: int | None
    # Empty if the command succeeded.
    problem: str
    # Includes the children that the command waited for.
    cpu_seconds: float = 0


def end(process: "subprocess.Popen[bytes]") -> None:
    """Sends SIGTERM to a process, and then SIGKILL to its whole group."""
    if process.poll() is None:
        process.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(STOP_TIMEOUT_SECONDS)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def run(command: Sequence[str], folder: Path, env: Mapping[str, str], log: Path, limit: float,
        stdout: Path | None = None) -> Exit:
    """Appends the command's output to `log`, or only its error output if `stdout` is given."""
    if INTERRUPTED.is_set():
        raise KeyboardInterrupt
    with log.open("ab", buffering=0) as errors, (stdout or log).open("ab") as output:
        errors.write(f"$ {' '.join(command)}\n".encode())
        try:
            process = subprocess.Popen(command, cwd=folder, env={**os.environ, **env}, stdin=subprocess.DEVNULL,
                                       stdout=output, stderr=errors, start_new_session=True)
        except OSError as error:
            return Exit(None, str(error))
    deadline = time.monotonic() + limit
    try:
        # Unlike Popen.wait, wait4 also returns the CPU time.
        while (ended := os.wait4(process.pid, os.WNOHANG))[0] == 0:
            if INTERRUPTED.wait(0.05):
                raise KeyboardInterrupt
            if time.monotonic() > deadline:
                return Exit(None, f"timed out after {limit} s")
        _, status, usage = ended
        code = os.waitstatus_to_exitcode(status)
        process.returncode = code
        return Exit(code, f"exit code {code}" if code else "", usage.ru_utime + usage.ru_stime)
    finally:
        end(process)
