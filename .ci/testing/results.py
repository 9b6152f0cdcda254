"""The results of steps: read from JUnit XML and exit codes, and summed up in the last lines of the output."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from xml.etree import ElementTree

from commands import Terminal
from options import is_ci
from shared import Command, junit

# CI keeps only the end of the output, so the failed tests of all steps share this many lines there.
MAX_FAILURE_LINES = 30


@dataclass
class Failure:
    suite: str
    # The lines that are repeated at the end.
    lines: list[str]


@dataclass
class Result:
    """What one step found. A step has failed exactly if it has failures."""

    name: str
    terminal: Terminal = field(default_factory=Terminal)
    seconds: float = 0
    passed: int = 0
    failures: list[Failure] = field(default_factory=list)
    skips: list[str] = field(default_factory=list)

    def fail(self, reason: str) -> None:
        """Records a failure that belongs to no test, with the last lines of the output."""
        self.terminal.print(reason)
        self.failures.append(Failure(self.name, list(self.terminal.last_lines)))
        self.terminal.last_lines.clear()

    def fail_test(self, suite: str, name: str, error: str) -> None:
        self.failures.append(Failure(suite, junit.failure_lines(name, error)))

    def skip(self, reason: str) -> None:
        self.skips.append(f"{self.name}: {reason}")

    def check(self, command: Command) -> bool:
        """Runs a command that counts as one test."""
        code = self.terminal.run(command)
        if code == 0:
            self.passed += 1
        else:
            self.fail(f"`{' '.join(map(str, command))}` exited with {code}")
        return code == 0

    def read_reports(self, code: int, files: Sequence[Path], suite_name: Callable[[Path], str] | None = None,
                     is_libtest: bool = False) -> None:
        """Adds the tests of a command that exited with `code` and should have written these JUnit files.

        Rust's test harness shows no errors when it writes XML, and also runs for a crate without tests.
        """
        passed, failed, skipped = self.passed, len(self.failures), len(self.skips)
        for file in files:
            try:
                cases = junit.parse(file)
            except (OSError, ElementTree.ParseError) as error:
                self.fail(f"the test report {file.name} is missing or incomplete (exit code {code}): {error}")
                continue
            for case in cases:
                self.add(suite_name(file) if suite_name else case.suite, case, is_libtest)
        if len(self.failures) > failed:
            return
        has_skips = len(self.skips) > skipped
        # With CI=true, a runner may exit with 1 for its skips, which fail the run anyway.
        if code != 0 and not (code == 1 and has_skips and is_ci()):
            self.fail(f"the test runner exited with {code}, but reported no failed test")
        elif not files:
            self.fail("the test runner wrote no report")
        elif self.passed == passed and not has_skips and not is_libtest:
            self.fail("the test runner ran no test")

    def add(self, suite: str, case: junit.Case, show_errors: bool) -> None:
        name = test_name(suite, case)
        if case.status is junit.Status.FAILED:
            details = f"{case.details}\n{case.output}"
            if show_errors:
                self.terminal.print(f"---- {name} ----\n{details}")
            # nextest's message is the first line of the details, which names only the thread.
            is_repeated = details.lstrip().startswith(case.message)
            self.fail_test(suite, name, details if is_repeated else f"{case.message} {details}")
        elif case.status is junit.Status.SKIPPED:
            self.skips.append(f"{self.name}/{name.removeprefix('interop::')}: {case.message}")
        else:
            self.passed += 1

    def failure_lines(self, limit: int) -> list[str]:
        """The first failure of each suite precedes the others."""
        suites = [failure.suite for failure in self.failures]
        ordered = sorted(enumerate(self.failures), key=lambda it: suites.index(it[1].suite) != it[0])
        share = max(2, limit // len(ordered))
        return [line for _, failure in ordered for line in failure.lines[-share:]][:limit]


def test_name(suite: str, case: junit.Case) -> str:
    group = case.group
    # Rust's test harness has two class names for "no module".
    is_redundant = suite.endswith(group) or group in ("crate", "integration")
    parts = [suite, "" if is_redundant else group, case.name]
    return "_".join("::".join(part for part in parts if part).split())[:200]


def summarize(results: Sequence[Result], seconds: float) -> bool:
    """Prints the table of times, the failed tests, the skips and the totals. Returns whether the run has passed."""
    rows = [(it.name, it.seconds, it.terminal.cpu_seconds) for it in results]
    print(f"\n{'step':14} {'seconds':>7} {'CPU s':>7}")
    for name, wall, cpu in [*rows, ("total", seconds, sum(row[2] for row in rows))]:
        print(f"{name:14} {wall:7.0f} {cpu:7.0f}")
    print()
    failed_steps = [it for it in results if it.failures]
    for step in failed_steps:
        print(*step.failure_lines(max(2, MAX_FAILURE_LINES // len(failed_steps))), sep="\n")
    if failed_steps:
        print("failed:", *(it.name for it in failed_steps))
    skips = [skip for it in results for skip in it.skips]
    failed = sum(len(it.failures) for it in results)
    for skip in skips or ["nothing"]:
        print(f"skipped: {skip}")
    if skips and is_ci():
        print("skips count as failed because CI=true")
        failed += len(skips)
    print(f"{sum(it.passed for it in results)} passed, {failed} failed", flush=True)
    return failed == 0
