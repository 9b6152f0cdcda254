#!/usr/bin/env python3
"""Runs the Streams library in real processes. Prints `right` or `WRONG` for each check.

    interop/run streams
    STREAMS_SCENARIOS=kills,tools interop/run streams

The logs of the brokers and the instances are in interop/.cache/logs/streams.
"""

import os
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import apache
import kills
from brokers import cluster
from programs import ROOT, example, package
from words import EXACTLY_ONCE, WordCount


def check_git_dependency(folder: Path, report: Callable[[str], None]) -> None:
    program = package(folder / "package", f'git = "{ROOT.as_uri()}"', "dev")
    with cluster("git", folder, {}) as nodes, WordCount(nodes, "app", "word-count") as run:
        run.send_random(200)
        run.start(program, "rust", EXACTLY_ONCE)
        run.wait_for_counts()
    report("a package outside the checkout depends on the crate by git URL, and counts words")


SCENARIOS = {"kills": kills.check, "kafka": apache.check_broker, "takeover": apache.check_takeover,
             "tools": apache.check_tools, "git": check_git_dependency}
# The scenarios mostly wait for sessions to expire.
LANES = 2


def run(name: str) -> bool:
    started = time.monotonic()

    def report(verdict: str, text: str) -> None:
        print(f"{verdict} {name} after {time.monotonic() - started:.0f} s: {text}\n", end="", flush=True)

    with tempfile.TemporaryDirectory(prefix=f"streams-{name}-", ignore_cleanup_errors=True) as folder:
        try:
            SCENARIOS[name](Path(folder), lambda text: report("right", text))
        except Exception:  # noqa: BLE001 - the other scenarios must still run
            report("WRONG", traceback.format_exc())
            return False
    return True


def main() -> int:
    chosen = os.environ.get("STREAMS_SCENARIOS")
    names = chosen.split(",") if chosen else [name for name in SCENARIOS if kills.IS_LONG or name != "git"]
    if not set(names) <= set(SCENARIOS):
        sys.exit(f"STREAMS_SCENARIOS takes a list of {', '.join(SCENARIOS)}")
    example()
    with ThreadPoolExecutor(LANES) as lanes:
        return 0 if all(list(lanes.map(run, names))) else 1


if __name__ == "__main__":
    sys.exit(main())
