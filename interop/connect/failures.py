#!/usr/bin/env python3
"""Runs Vltava's Connect with real servers, and kills them. Prints `right` or `WRONG` for each check.

    VLTAVA=target/release/vltava interop/.cache/connect-python/bin/python interop/connect/failures.py [SCENARIO...]

The servers' logs are in interop/.cache/logs/connect.
"""

import sys
import tempfile
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import crashes
import in_node
import mirroring
import snapshots
import tutorial

SCENARIOS = {"crashes": crashes.check, "in_node": in_node.check, "mirroring": mirroring.check,
             "snapshots": snapshots.check, "tutorial": tutorial.check}
# The scenarios mostly wait for sessions to expire.
LANES = 2


def run(name: str) -> bool:
    started = time.monotonic()

    def report(verdict: str, text: str) -> None:
        print(f"{verdict} {name} after {time.monotonic() - started:.0f} s: {text}\n", end="", flush=True)

    with tempfile.TemporaryDirectory(prefix=f"connect-{name}-", ignore_cleanup_errors=True) as folder:
        try:
            SCENARIOS[name](Path(folder), lambda text: report("right", text))
        except Exception:  # noqa: BLE001 - the other scenarios must still run
            report("WRONG", traceback.format_exc())
            return False
    return True


def main() -> int:
    names = sys.argv[1:] or list(SCENARIOS)
    if not set(names) <= set(SCENARIOS):
        sys.exit(f"unknown scenario; choose from {', '.join(SCENARIOS)}")
    with ThreadPoolExecutor(LANES) as lanes:
        return 0 if all(list(lanes.map(run, names))) else 1


if __name__ == "__main__":
    sys.exit(main())
