"""Runs the commands of ./test: in front with their output, or in the background."""

from __future__ import annotations

import shlex
import subprocess
import sys
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from options import ROOT
from shared import Command, processes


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
                process = processes.start(command, file, subprocess.PIPE, cwd, env)
        else:
            process = processes.start(command, subprocess.PIPE, subprocess.STDOUT, cwd, env)
        try:
            output = process.stdout or process.stderr
            assert output
            with output:
                for raw in output:
                    line = raw.decode(errors="replace").rstrip("\n")
                    self.print(line)
                    if on_line:
                        on_line(line)
            self.cpu_seconds += processes.wait(process)
        finally:
            processes.end(process)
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
            command = ["nice", "-n", "19", "sh", "-c", script]
            self.process = processes.start(command, subprocess.DEVNULL, subprocess.DEVNULL, ROOT)

    def wait(self, what: str) -> tuple[float, float] | None:
        """Returns the seconds of waiting and the CPU seconds of the commands, if they were running."""
        if not self.process or self.process.returncode is not None:
            return None
        print(f"\nwaiting for {what}", flush=True)
        started = time.monotonic()
        cpu_seconds = processes.wait(self.process)
        return time.monotonic() - started, cpu_seconds

    def end(self) -> None:
        if self.process:
            processes.end(self.process)
