"""Prints the table of suites, the failed tests and the skipped ones."""

import os

from runner.junit import Result, Status, failure_lines


def print_summary(results: list[Result]) -> int:
    """Returns the exit code of the run."""
    print(f"\n{'suite':18} {'passed':>7} {'failed':>7} {'skipped':>7} {'seconds':>7} {'CPU s':>7}")
    for result in results:
        counts = " ".join(f"{len(result.having(status)):>7}" for status in Status)
        print(f"{result.suite:18} {counts} {result.seconds:>7.0f} {result.cpu_seconds:>7.0f}")
    for result in results:
        for case in result.having(Status.SKIPPED):
            print(f"skipped {result.suite}::{case.name}: {case.message}")
    for result in results:
        for case in result.having(Status.FAILED):
            test = f"interop::{result.suite}::{'_'.join(case.name.split())[:100]}"
            print(*failure_lines(test, case.message), sep="\n")
    passed, failed, skipped = (sum(len(result.having(status)) for result in results) for status in Status)
    skips_fail = os.environ.get("CI") == "true" and skipped > 0
    if skips_fail:
        print("skipped tests count as failed because CI=true")
    print(f"{passed} passed, {failed} failed, {skipped} skipped")
    return 1 if failed or skips_fail else 0
