"""The fixtures and options of all Python suites. pytest puts this file's directory on the import path."""

import shutil
import signal
import tempfile
from pathlib import Path

import pytest

from harness.checks import PROPERTY, Checks
from harness.environment import LOGS
from harness.kafka_tools import KafkaTools

SHARED_MEMORY = Path("/dev/shm")
# What `cluster rebalance` and `cluster drain` leave free on each disk.
COMMAND_RESERVE_PERCENT = 5


def pytest_addoption(parser):
    parser.addoption("--shard", default="1/1", metavar="K/N", help="run every Nth test, beginning with the Kth")


def pytest_configure():
    # As after Ctrl-C, the fixtures then stop their servers and remove their directories.
    signal.signal(signal.SIGTERM, signal.default_int_handler)


def pytest_collection_modifyitems(config, items):
    number, count = map(int, config.getoption("shard").split("/"))
    items[:] = items[number - 1::count]


def pytest_terminal_summary(terminalreporter, exitstatus):
    if exitstatus == pytest.ExitCode.TESTS_FAILED:
        # A client suite has no servers of its own.
        terminalreporter.write_line(f"The servers' logs are in {LOGS if LOGS.exists() else LOGS.with_name('servers')}")


def temporary_folder(request, parent=None):
    """An empty directory that is always removed. pytest's own `tmp_path` keeps those of the last runs."""
    prefix = f"{request.path.parent.name}-"
    with tempfile.TemporaryDirectory(prefix=prefix, dir=parent, ignore_cleanup_errors=True) as name:
        yield Path(name)


@pytest.fixture
def folder(request):
    yield from temporary_folder(request)


def has_space_for_plans(path):
    """The space above the reserve is for this test and the others."""
    usage = shutil.disk_usage(path)
    return usage.free > usage.total * COMMAND_RESERVE_PERCENT // 100 + (2 << 30)


def folder_for_plans(request):
    """For nodes that a plan must move replicas to. It is in memory if the machine's disk is too full for that."""
    is_needed = not has_space_for_plans(tempfile.gettempdir())
    is_usable = SHARED_MEMORY.is_dir() and has_space_for_plans(SHARED_MEMORY)
    yield from temporary_folder(request, SHARED_MEMORY if is_needed and is_usable else None)


@pytest.fixture
def rebalance_folder(request):
    yield from folder_for_plans(request)


@pytest.fixture(scope="module")
def module_rebalance_folder(request):
    yield from folder_for_plans(request)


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
