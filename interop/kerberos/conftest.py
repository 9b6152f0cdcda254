"""Each test has its own KDC."""

import pytest

from kerberos.realm import running_realm


@pytest.fixture
def realm(folder):
    with running_realm(folder) as running:
        yield running
