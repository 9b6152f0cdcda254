"""The steps of the short run, which is ./test without arguments. It installs only Python packages, under `target`."""

from __future__ import annotations

from collections import defaultdict

import prerequisites
import rust
import short_tests
from options import TARGET
from results import Result
from steps import Run, Step, suites

ENVIRONMENT = {"INTEROP_CACHE": str(TARGET / "interop"), "PIP_NO_CACHE_DIR": "true", "PYTHONDONTWRITEBYTECODE": "true"}
WHAT_ALL_ADDS = """\
This was the short run. `./test --all` takes over an hour on two cores, and installs two dozen programs. It adds:
  the other Rust tests: Connect, Streams, the services, the client, hostile input, full disks and network partitions
  the clients in Java, Go and JavaScript, clusters with Apache Kafka, and real databases and object stores
  the Python package, the Helm chart, the operator, the manual and the linters"""


def check_prerequisites(run: Run, result: Result) -> None:
    for problem in list(prerequisites.problems(run.scratch)):
        result.fail(problem)
    result.passed += not result.failures


def install_clients(_: Run, result: Result) -> None:
    result.check(["interop/run", "--prepare", *short_tests.CLIENTS])


def build(run: Run, result: Result) -> None:
    packages = [f"--package={name}" for name in short_tests.RUST]
    if artifacts := rust.compile_targets(["test", "--locked", "--no-run", *packages], run.scratch, result):
        run.test_binaries = [it for it in artifacts if it.is_test]
        run.binary = next(it.file for it in artifacts if it.name == "vltava" and not it.is_test)
        result.passed += 1


def selected_tests(run: Run) -> dict[rust.Artifact, list[str]]:
    selected: dict[rust.Artifact, list[str]] = {}
    of_package: defaultdict[str, list[str]] = defaultdict(list)
    for binary in run.test_binaries:
        package = rust.packages()[binary.package]
        selected[binary] = [name for name in rust.test_names(binary) if short_tests.includes(package, name)]
        of_package[package] += selected[binary]

    # A test that was moved or ignored must not leave the run silently.
    for package, prefixes in short_tests.RUST.items():
        for prefix in prefixes:
            if prefix and not any(name.startswith(prefix) for name in of_package[package]):
                raise LookupError(f"short_tests.py names `{prefix}`, but no test of {package} starts with that")
    return selected


def rust_tests(run: Run, result: Result) -> None:
    tests = rust.Tests(run.test_binaries, [], rust.form(run.options), False, run.scratch, result)
    tests.run_named(selected_tests(run))


def clients(run: Run, result: Result) -> None:
    suites(run, result, *short_tests.CLIENTS)


def cluster(run: Run, result: Result) -> None:
    suites(run, result, "--nodes", "3", "--short", *short_tests.CLIENTS)


STEPS = (
    Step("prerequisites", "Rust, a C compiler, Python's venv and disk space", check_prerequisites, ends_run=True),
    Step("packages", "Python's Kafka clients, into target/interop", install_clients, ends_run=True),
    Step("build", "the binary and the broker's tests; the first build takes most of the run's time", build),
    Step("rust", "the broker's tests, the simulation, and kills of real processes", rust_tests, needs_build=True,
         lane="rust"),
    Step("clients", "librdkafka, kafka-python and aiokafka", clients, needs_build=True, lane="python"),
    Step("cluster", "the same clients against three nodes", cluster, needs_build=True, lane="python"),
)
