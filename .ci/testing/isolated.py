"""Runs Rust tests without cargo-nextest, each in a process of its own, and reports the progress."""

from __future__ import annotations

import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import dataclass
from pathlib import Path

import processes
from results import Result

# The same as in .config/nextest.toml.
TEST_TIMEOUT_SECONDS = 16 * 60
PROGRESS_INTERVAL_SECONDS = 15
MAX_OUTPUT_LINES = 200


@dataclass(frozen=True)
class Test:
    package: str
    name: str
    program: Path
    folder: Path


@dataclass(frozen=True)
class Outcome:
    test: Test
    # Empty if the test has passed.
    problem: str
    output: str
    seconds: float
    cpu_seconds: float


def names(program: Path) -> list[str]:
    """The tests of a program, without the ignored ones."""

    def listed(*flags: str) -> list[str]:
        command = [str(program), "--list", "--format=terse", *flags]
        lines = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.splitlines()
        return [line.removesuffix(": test") for line in lines if line.endswith(": test")]

    ignored = set(listed("--ignored"))
    return [name for name in listed() if name not in ignored]


def run_one(test: Test, env: Mapping[str, str]) -> Outcome:
    started = time.monotonic()
    # The test's servers inherit its output, and would keep a pipe open.
    with tempfile.TemporaryFile() as file:
        variables = {**env, "CARGO_MANIFEST_DIR": str(test.folder)}
        command = [str(test.program), "--exact", test.name]
        process = processes.start(command, file, subprocess.STDOUT, test.folder, variables)
        timer = threading.Timer(TEST_TIMEOUT_SECONDS, processes.send, [process, signal.SIGKILL])
        timer.start()
        cpu_seconds = processes.wait(process)
        timer.cancel()
        file.seek(0)
        output = file.read().decode(errors="replace")

    seconds = time.monotonic() - started
    if process.returncode == 0:
        problem = "" if " 1 passed;" in output else "the test did not run"
    elif seconds >= TEST_TIMEOUT_SECONDS:
        problem = f"timed out after {TEST_TIMEOUT_SECONDS} s"
    else:
        problem = output.partition(" panicked at ")[2] or f"exit code {process.returncode}"
    return Outcome(test, problem, output, seconds, cpu_seconds)


def record(outcome: Outcome, result: Result) -> None:
    result.terminal.cpu_seconds += outcome.cpu_seconds
    if not outcome.problem:
        result.passed += 1
        return
    name = f"{outcome.test.package}::{outcome.test.name}"
    result.terminal.print("\n".join([f"---- {name} ----", *outcome.output.splitlines()[-MAX_OUTPUT_LINES:]]))
    result.fail_test(outcome.test.package, name, outcome.problem)


def run(tests: Sequence[Test], env: Mapping[str, str], result: Result) -> list[Outcome]:
    """Starts the tests in this order. Some wait for timers or servers, so two run on each core."""
    outcomes: list[Outcome] = []
    reported = time.monotonic()
    with ThreadPoolExecutor(2 * processes.cores()) as pool:
        for future in as_completed([pool.submit(run_one, test, env) for test in tests]):
            outcomes.append(future.result())
            record(outcomes[-1], result)
            if len(outcomes) == len(tests) or time.monotonic() - reported > PROGRESS_INTERVAL_SECONDS:
                result.terminal.print(f"{len(outcomes)} of {len(tests)} tests have run, {len(result.failures)} failed")
                reported = time.monotonic()
    return outcomes
