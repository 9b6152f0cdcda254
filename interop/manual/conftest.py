"""The machines that the tests of the operator's pages use."""

from contextlib import closing

import pytest

from connect.lake import Minio
from manual.machines import TO_PRODUCTION, Machines


@pytest.fixture
def machines(balancer_folder):
    """Machines that have only the packages, and an empty bucket."""
    with Minio(balancer_folder) as minio, closing(Machines(balancer_folder, minio)) as installed:
        yield installed


@pytest.fixture
def production(machines):
    """The secured, monitored and backed-up cluster of the guides. Its topic `orders` has the record `hello`."""
    for page in TO_PRODUCTION:
        machines.follow(f"how-to/{page}")
    return machines
