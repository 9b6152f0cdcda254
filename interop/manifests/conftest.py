"""One cluster of each program for all tests of a module."""

import pytest

from harness.environment import IS_LONG, Kind
from manifests.sites import start_site


@pytest.fixture(scope="module", params=[Kind.VLTAVA, Kind.KAFKA], ids=["vltava", "kafka"])
def site(request, module_rebalance_folder, kafka_tools):
    count = 3 if request.param is Kind.VLTAVA or IS_LONG else 1
    folder = module_rebalance_folder / request.param.name.lower()
    folder.mkdir()
    with start_site(folder.name, folder, request.param, count, kafka_tools) as started:
        yield started
