#!/usr/bin/env python3
"""Runs mirrors between real processes. Prints `right` or `WRONG` for each check.

    interop/run mirrors
    MIRRORS_SCENARIOS=runbook interop/run mirrors

The logs of the brokers are in interop/.cache/logs/mirrors.
"""

import os
import sys
import tempfile
import traceback
from pathlib import Path

from apache_source import check_apache
from runbook import check_runbook, check_services
from secured import check_security

SCENARIOS = {"runbook": check_runbook, "services": check_services, "security": check_security, "apache": check_apache}


def run(name: str) -> bool:
    try:
        with tempfile.TemporaryDirectory(prefix="mirrors-") as folder:
            for text in SCENARIOS[name](Path(folder)):
                print(f"right {name}: {text}", flush=True)
    except Exception:  # noqa: BLE001 - the other scenarios must still run
        print(f"WRONG {name}: {traceback.format_exc()}", flush=True)
        return False
    return True


def main() -> int:
    names = os.environ.get("MIRRORS_SCENARIOS", ",".join(SCENARIOS)).split(",")
    if not set(names) <= set(SCENARIOS):
        sys.exit(f"MIRRORS_SCENARIOS takes a list of {', '.join(SCENARIOS)}")
    results = [run(name) for name in names]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
