"""The command of each test framework, and how its results are read.

pytest, Maven's Surefire and Node write JUnit XML. Go has JSON events, and stable Rust has only its text output.
"""

import json
import re
import sys
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from harness.environment import CACHE, INTEROP
from runner import junit
from runner.catalog import Suite, UsageError
from runner.junit import Case, Status

PYTEST_FOUND_NO_TESTS = 5
GO_STATUS = {"pass": Status.PASSED, "fail": Status.FAILED, "skip": Status.SKIPPED}
CARGO_STATUS = {"ok": Status.PASSED, "FAILED": Status.FAILED, "ignored": Status.SKIPPED}


@dataclass
class Invocation:
    command: list[str]
    folder: Path
    # Reads the results after the command has ended.
    read: Callable[[], list[Case]]
    # The file for the standard output, if the results are read from it.
    stdout: Path | None = None


def go_cases(events: str) -> list[Case]:
    """Reads the output of `go test -json`."""
    output: dict[str, str] = defaultdict(str)
    cases = []
    # The last line is incomplete if the command was killed.
    for event in (json.loads(line) for line in events.split("\n") if line.startswith("{") and line.endswith("}")):
        name = event.get("Test", "")
        output[name] += event.get("Output", "")
        if name and event["Action"] in GO_STATUS:
            message = "".join(line for line in output[name].splitlines(True) if not line.startswith(("===", "---")))
            cases.append(Case(name, GO_STATUS[event["Action"]], message.strip(), seconds=event.get("Elapsed", 0)))
    return cases


def cargo_cases(output: str) -> list[Case]:
    """Reads the standard output of `cargo test`."""
    panics = dict(re.findall(r"(?ms)^---- (\S+) stdout ----\n(.*?)(?=^---- \S+ stdout ----$|^failures:$)", output))
    lines = re.findall(r"(?m)^test (.+?) \.\.\. (ok|FAILED|ignored)(?:, (.*))?$", output)
    return [Case(name, CARGO_STATUS[word], panics.get(name, reason).strip()) for name, word, reason in lines]


def invocation(suite: Suite, is_short: bool, shard: int, reports: Path) -> Invocation:
    """`reports` is an empty directory for the framework's results."""
    arguments = [*suite.arguments, *(suite.short if is_short else [])]
    python = str(CACHE / suite.python / "bin/python") if suite.python else sys.executable
    folder = INTEROP / suite.folder
    report = reports / "report.xml"
    stdout = reports / "stdout"

    def read_junit() -> list[Case]:
        return [case for file in sorted(reports.glob("*.xml")) for case in junit.read(file)]

    match suite.runner:
        case "pytest":
            options = ["-v", "--capture=no", f"--junitxml={report}", f"--shard={shard}/{suite.shards}"]
            return Invocation([python, "-m", "pytest", *options, *arguments], INTEROP, read_junit)
        case "maven":
            return Invocation(["mvn", "-B", "surefire:test", f"-Dreports={reports}", *arguments], folder, read_junit)
        case "node":
            options = ["--test-reporter=spec", "--test-reporter-destination=stdout",
                       "--test-reporter=junit", f"--test-reporter-destination={report}"]
            return Invocation(["node", "--test", *options, *arguments], folder, read_junit)
        case "go":
            command = ["go", "test", "-mod=readonly", "-count=1", "-json", f"-timeout={suite.limit - 10}s", *arguments]
            return Invocation(command, folder, lambda: go_cases(stdout.read_text(errors="replace")), stdout)
        case "cargo":
            command = ["cargo", "test", "--locked", "--no-fail-fast", *arguments]
            return Invocation(command, folder, lambda: cargo_cases(stdout.read_text(errors="replace")), stdout)
        case "benchmark":
            # It has no tests. `lanes.run_job` judges it by its exit code.
            return Invocation([python, "-u", "-m", *arguments], INTEROP, list)
    raise UsageError(f"the suite {suite.name} in suites.toml has the unknown runner {suite.runner}")
