"""Runs commands, each in a process group of its own, so that ./test can end all that they started."""

from __future__ import annotations

import contextlib
import os
import shlex
import signal
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import IO

from options import ROOT

Command = Sequence[str | Path]

# The commands of all threads. Only the main thread sees a signal, so it must be able to end the others' commands.
RUNNING: set[subprocess.Popen[bytes]] = set()
RUNNING_LOCK = threading.Lock()
INTERRUPTED = threading.Event()


def cores() -> int:
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 2


def start(command: Command, stdout: IO[bytes] | int, stderr: int, cwd: Path = ROOT,
          env: Mapping[str, str] | None = None) -> subprocess.Popen[bytes]:
    with RUNNING_LOCK:
        if INTERRUPTED.is_set():
            raise KeyboardInterrupt
        # Not a new session: Linux may share the CPU among sessions, and `nice` would then have no effect.
        process = subprocess.Popen(command, cwd=cwd, env={**os.environ, **(env or {})}, stdin=subprocess.DEVNULL,
                                   stdout=stdout, stderr=stderr, process_group=0)
        RUNNING.add(process)
    return process


def wait(process: subprocess.Popen[bytes]) -> float:
    """Returns the CPU seconds of the process and of the children that it waited for."""
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    with RUNNING_LOCK:
        RUNNING.discard(process)
    return usage.ru_utime + usage.ru_stime


def send(process: subprocess.Popen[bytes], number: signal.Signals) -> None:
    if process.returncode is None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, number)


def end(process: subprocess.Popen[bytes]) -> None:
    if process.returncode is None:
        send(process, signal.SIGTERM)
        process.wait()


def interrupt() -> None:
    """Ends the commands of all threads, and lets no further one start."""
    with RUNNING_LOCK:
        INTERRUPTED.set()
        for process in RUNNING:
            send(process, signal.SIGTERM)


class Terminal:
    """Runs the commands of one step and shows their output."""

    def __init__(self, prefix: str = "") -> None:
        # It tells apart the lines of steps that run at the same time.
        self.prefix = prefix
        self.cpu_seconds = 0.0
        self.last_lines: deque[str] = deque(maxlen=30)

    def print(self, text: str) -> None:
        self.last_lines.extend(line for line in text.splitlines() if line.strip())
        # One write, so that another thread's output cannot split a line.
        print("".join(f"{self.prefix}{line}\n" for line in text.split("\n")), end="", flush=True)

    def run(self, command: Command, *, cwd: Path = ROOT, env: Mapping[str, str] | None = None,
            stdout: Path | None = None, on_line: Callable[[str], None] | None = None) -> int:
        """Returns the exit code. With `stdout`, that file gets the standard output."""
        sys.stdout.flush()
        if stdout:
            with stdout.open("wb") as file:
                process = start(command, file, subprocess.PIPE, cwd, env)
        else:
            process = start(command, subprocess.PIPE, subprocess.STDOUT, cwd, env)
        try:
            output = process.stdout or process.stderr
            assert output
            with output:
                for raw in output:
                    line = raw.decode(errors="replace").rstrip("\n")
                    self.print(line)
                    if on_line:
                        on_line(line)
            self.cpu_seconds += wait(process)
        finally:
            end(process)
        return process.returncode


class Background:
    """Commands that run in order at the lowest priority, without output. Later steps repeat them and report errors."""

    def __init__(self, plan: Callable[[], Sequence[Command]]) -> None:
        # `start` calls it, when the earlier steps have shown what is left to do.
        self.plan = plan
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        if not self.process and (commands := self.plan()):
            script = "; ".join(shlex.join(map(str, command)) for command in commands)
            self.process = start(["nice", "-n", "19", "sh", "-c", script], subprocess.DEVNULL, subprocess.DEVNULL)

    def wait(self, what: str) -> tuple[float, float] | None:
        """Returns the seconds of waiting and the CPU seconds of the commands, if they were running."""
        if not self.process or self.process.returncode is not None:
            return None
        print(f"\nwaiting for {what}", flush=True)
        started = time.monotonic()
        cpu_seconds = wait(self.process)
        return time.monotonic() - started, cpu_seconds

    def end(self) -> None:
        if self.process:
            end(self.process)
