"""The named checks of a test that is one long scenario. `interop/run` reports each of them as a test case."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

# The name of the JUnit property that records a passed check.
PROPERTY = "check"


class Checks:
    """The fixture `checks`. A failed `verify` lets the scenario continue, and fails the test at its end."""

    def __init__(self, record: Callable[[str], None]) -> None:
        self.record = record
        self.problems: list[str] = []
        self.started = time.monotonic()

    def passed(self, name: str) -> None:
        print(f"passed after {time.monotonic() - self.started:.1f} s: {name}", flush=True)
        self.record(name)

    def verify(self, name: str, holds: object, problem: str = "does not hold") -> None:
        if holds:
            self.passed(name)
        else:
            self.problems.append(f"{name}: {problem}")
            print(f"FAILED {self.problems[-1]}", flush=True)

    @contextmanager
    def step(self, name: str) -> Iterator[None]:
        """A check that passes unless its block raises an exception."""
        try:
            yield
        except Exception as error:
            error.add_note(f"in the step: {name}")
            raise
        self.passed(name)

    def relay(self, line: str) -> None:
        """Takes a line of a Java or Rust program that prints `same NAME` or `DIFFERENT NAME` for each check."""
        verdict, _, text = line.strip().partition(" ")
        if verdict in ("same", "DIFFERENT"):
            self.verify(text, verdict == "same", "differs")
        else:
            print(line.rstrip(), flush=True)
