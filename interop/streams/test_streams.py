"""Runs the Streams library in real processes.

    STREAMS_SCENARIOS=kills,tools interop/run streams
"""

import pytest

from harness.cluster import cluster
from harness.environment import ROOT, chosen
from streams import apache, kills
from streams.programs import example, package
from streams.words import EXACTLY_ONCE, WordCount


def check_git_dependency(folder, report):
    program = package(folder / "package", f'git = "{ROOT.as_uri()}"', "dev")
    with cluster("git", folder, {}) as nodes, WordCount(nodes, "app", "word-count") as run:
        run.send_random(200)
        run.start(program, "rust", EXACTLY_ONCE)
        run.wait_for_counts()
    report("a package outside the checkout depends on the crate by git URL, and counts words")


# The two shards take the scenarios in turn. This order gives both about the same time.
SCENARIOS = {"kills": kills.check, "kafka": apache.check_broker, "tools": apache.check_tools,
             "takeover": apache.check_takeover, "git": check_git_dependency}


@pytest.mark.parametrize("scenario", chosen("STREAMS_SCENARIOS", SCENARIOS, long_only=["git"]))
def test_scenario(scenario, folder, checks):
    # Builds the program before any server runs.
    example()
    SCENARIOS[scenario](folder, checks.passed)
