"""The fixtures and options of all Python suites. pytest puts this file's directory on the import path."""

import signal
import tempfile
from pathlib import Path

import pytest

from harness.checks import PROPERTY, Checks
from harness.kafka_tools import KafkaTools


def pytest_addoption(parser):
    parser.addoption("--shard", default="1/1", metavar="K/N", help="run every Nth test, beginning with the Kth")


def pytest_configure():
    # As after Ctrl-C, the fixtures then stop their servers and remove their directories.
    signal.signal(signal.SIGTERM, signal.default_int_handler)


def pytest_collection_modifyitems(config, items):
    number, count = map(int, config.getoption("shard").split("/"))
    items[:] = items[number - 1::count]


def temporary_folder(request):
    """An empty directory that is always removed. pytest's own `tmp_path` keeps those of the last runs."""
    with tempfile.TemporaryDirectory(prefix=f"{request.path.parent.name}-", ignore_cleanup_errors=True) as name:
        yield Path(name)


@pytest.fixture
def folder(request):
    yield from temporary_folder(request)


@pytest.fixture(scope="module")
def module_folder(request):
    yield from temporary_folder(request)


@pytest.fixture(scope="module")
def kafka_tools(module_folder):
    with KafkaTools(module_folder) as tools:
        yield tools


@pytest.fixture
def checks(request):
    return Checks(lambda name: request.node.user_properties.append((PROPERTY, name)))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    """Fails a test in which `Checks.verify` has found a problem."""
    problems = item.funcargs["checks"].problems if "checks" in item.funcargs else []
    try:
        yield
    except Exception as error:
        for problem in problems:
            error.add_note(f"failed before: {problem}")
        raise
    if problems:
        pytest.fail("\n".join(problems), pytrace=False)
