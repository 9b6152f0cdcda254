#!/usr/bin/env python3
"""Runs share consumers and Vltava's queue commands. Prints `right` or `WRONG` for each check.

    interop/run queues
    QUEUES_SCENARIOS=kills interop/run --against kafka queues

The logs of the brokers and the workers are in interop/.cache/logs/queues.
"""

import os
import sys
import tempfile
import traceback
from pathlib import Path

from brokers import Cluster, cluster

import command_line
import deliveries
from workers import settings

# Each with its number of nodes.
SCENARIOS = {
    "page": (1, command_line.check_page),
    "groups": (1, command_line.check_groups),
    "redrive": (1, command_line.check_redrive),
    "tools": (1, command_line.check_tools),
    "verifiable": (1, command_line.check_verifiable),
    "clients": (1, deliveries.check_clients),
    "kills": (3, deliveries.check_kills),
}
FAILOVER = {"broker.session.timeout.ms": 6000, "broker.heartbeat.interval.ms": 500}


def run(name: str, nodes: Cluster) -> bool:
    try:
        SCENARIOS[name][1](nodes, lambda text: print(f"right {name}: {text}", flush=True))
    except Exception:  # noqa: BLE001 - the other scenarios must still run
        print(f"WRONG {name}: {traceback.format_exc()}", flush=True)
        return False
    return True


def main() -> int:
    # The page uses keys that only Vltava has.
    usual = [name for name in SCENARIOS if name != "page" or not deliveries.IS_APACHE]
    names, results = os.environ.get("QUEUES_SCENARIOS", ",".join(usual)).split(","), []
    if not set(names) <= set(SCENARIOS):
        sys.exit(f"QUEUES_SCENARIOS takes a list of {', '.join(SCENARIOS)}")
    for size in sorted({SCENARIOS[name][0] for name in names}):
        properties = settings(size) | (FAILOVER if size > 1 else {})
        with (tempfile.TemporaryDirectory(prefix="queues-") as folder,
              cluster(f"of-{size}", Path(folder), properties, size, deliveries.IS_APACHE) as nodes):
            results += [run(name, nodes) for name in names if SCENARIOS[name][0] == size]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
