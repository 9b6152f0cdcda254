"""A node and a proxy for the tests of one file."""

import pytest

from harness.node import SingleNode
from proxy.servers import Proxy
from queues import workers


@pytest.fixture(scope="module")
def node(module_folder, request):
    with SingleNode(module_folder, workers.settings(1), f"{request.path.stem}-node") as started:
        yield started


@pytest.fixture(scope="module")
def proxy(node, module_folder, request):
    with Proxy(f"{request.path.stem}-proxy", module_folder, node.address) as started:
        yield started
