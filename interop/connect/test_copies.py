"""Runs the scenarios of `copies.py` with the oldest and the newest supported PostgreSQL."""

import contextlib
import functools

import pytest

from connect.copies import VERSIONS, open_pipeline, scenarios
from connect.copy_tables import PRELUDE
from connect.servers import Postgres, Worker
from harness.environment import installed
from harness.node import SingleNode
from harness.ports import reserve_address

CASES = [pytest.param(version, scenario, id=f"PostgreSQL {version}: {name}")
         for version in VERSIONS for name, scenario in scenarios(version)]


@pytest.fixture(scope="module")
def registry():
    return reserve_address()


@pytest.fixture(scope="module")
def worker(module_folder, registry):
    settings = {"vltava.durability": "kafka", "vltava.registry.listener": registry,
                "vltava.registry.schema.compatibility.level": "none"}
    # Wide rows can occupy all threads of a debug build for seconds, and a restarted task has lost its warnings.
    sessions = {"session.timeout.ms": 60_000, "consumer.session.timeout.ms": 60_000}
    with (SingleNode(module_folder, settings) as node,
          Worker(module_folder, node, "copies", {"vltava.task.restart.max.attempts": 0,
                                                 "offset.flush.interval.ms": 200, **sessions}) as started):
        yield started


@pytest.fixture(scope="module")
def databases():
    """Starts the server of a version when a test first needs it."""
    with contextlib.ExitStack() as stack:
        @functools.cache
        def database(version):
            programs = installed(f"postgresql-{version}/bin")
            postgres = stack.enter_context(Postgres(name=f"postgres-{version}", programs=programs))
            postgres.sql(PRELUDE, "template1")
            return postgres

        yield database


@pytest.mark.parametrize(("version", "scenario"), CASES)
def test_copy(version, scenario, worker, databases, registry):
    with open_pipeline(worker, databases(version), version, f"http://{registry}") as pipeline:
        scenario(pipeline)
