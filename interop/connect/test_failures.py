"""Runs Vltava's Connect with real servers, and kills them.

The suite has two shards, which take the tests in turn. This order gives both about the same time.
"""

from connect import crashes, in_node, mirroring, snapshots, tutorial


def test_crashes(folder, checks):
    crashes.check(folder, checks.passed)


def test_in_node(folder, checks):
    in_node.check(folder, checks.passed)


def test_mirroring(folder, checks):
    mirroring.check(folder, checks.passed)


def test_snapshots(folder, checks):
    snapshots.check(folder, checks.passed)


def test_tutorial(folder, checks):
    tutorial.check(folder, checks.passed)
