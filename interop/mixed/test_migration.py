"""Runs the migrations of `migration.py`.

    interop/run migration                               the cluster combined-dynamic; one node moves back
    interop/run --long migration                        all clusters
    MIGRATION=separate-static interop/run migration     one cluster
"""

from contextlib import ExitStack

import pytest

from harness.environment import chosen
from mixed import load
from mixed.migration import BLOCKERS, VARIANTS, Migration
from mixed.nodes import closing_nodes

NAMES = [*VARIANTS, BLOCKERS]


@pytest.mark.parametrize("name", chosen("MIGRATION", NAMES, long_only=NAMES[1:]))
def test_migration(name, request, kafka_tools, checks):
    folder = request.getfixturevalue("rebalance_folder" if name in VARIANTS and VARIANTS[name].resizes else "folder")
    # Builds the clients before any node runs.
    load.test_binary()
    clients = ExitStack()
    migration = Migration(name, folder, kafka_tools, clients, checks)
    with closing_nodes(migration.members), clients:
        if name == BLOCKERS:
            migration.find_blockers()
        else:
            migration.run(VARIANTS[name])
