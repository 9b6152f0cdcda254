import pytest

from sql.support import running


@pytest.fixture(scope="module")
def sql(module_folder):
    with running(module_folder) as started:
        yield started
