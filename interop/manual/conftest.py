"""The machines that the tests of the operator's pages use."""

from contextlib import closing

import pytest

from manual.machines import TO_PRODUCTION, Machines
from setup.conftest import package

__all__ = ["package"]


@pytest.fixture
def machines(folder, package):
    """A workstation with the package and Prometheus, four machines without them, and an empty bucket."""
    with closing(Machines(folder, package)) as started:
        started.start()
        yield started


@pytest.fixture
def production(machines):
    """The secured, monitored and backed-up cluster of the guides. Its topic `orders` has the record `hello`."""
    for page in TO_PRODUCTION:
        machines.follow(f"how-to/{page}")
    return machines
