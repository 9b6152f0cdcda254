"""The machines of the tests of `vltava setup`."""

import os
import subprocess
from contextlib import closing

import pytest

from setup.machines import Machines, build_package


@pytest.fixture(scope="module")
def package(module_folder):
    if os.geteuid() != 0 or subprocess.run(["unshare", "--net", "--mount", "true"], check=False).returncode != 0:
        pytest.skip("hosts with their own users need root, and the permission to create namespaces")
    return build_package(module_folder)


@pytest.fixture
def machines(folder, package):
    """A workstation with `vltava` and `vltava.deb`, and four hosts without them."""
    with closing(Machines(folder, package)) as started:
        started.start()
        yield started
