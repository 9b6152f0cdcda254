"""Each test has a node of its own, because an old client leaves log lines and conditions."""

import pytest

from harness.node import SingleNode


@pytest.fixture
def node(folder, request):
    with SingleNode(folder, {"group.initial.rebalance.delay.ms": 0}, name=request.node.name) as started:
        yield started
