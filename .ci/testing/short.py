"""The steps of the short run, which is ./test without arguments. It installs only Python packages, under `target`."""

from __future__ import annotations

import isolated
import prerequisites
import rust
import short_tests
from options import TARGET
from results import Result
from steps import Run, Step, suites

ENVIRONMENT = {"INTEROP_CACHE": str(TARGET / "interop"), "PIP_NO_CACHE_DIR": "true", "PYTHONDONTWRITEBYTECODE": "true"}
TIMES = TARGET / "test-times.txt"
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


def selected_tests(run: Run) -> list[isolated.Test]:
    tests = [isolated.Test(rust.packages()[binary.package], name, binary.file, binary.package)
             for binary in run.test_binaries for name in isolated.names(binary.file)]
    positions = {test: found for test in tests if (found := short_tests.position(test.package, test.name))}
    # A test that was moved or ignored must not leave the run silently.
    for package, prefixes in short_tests.RUST.items():
        for prefix in prefixes:
            if not any(it.package == package and it.name.startswith(prefix) for it in positions):
                raise LookupError(f"short_tests.py names `{prefix}`, but no test of {package} starts with that")
    return sorted(positions, key=positions.__getitem__)


def rust_tests(run: Run, result: Result) -> None:
    skipped = run.scratch / "rust.skipped"
    outcomes = isolated.run(selected_tests(run), {**rust.form(run.options), "VLTAVA_SKIPPED": str(skipped)}, result)
    rust.read_skips(skipped, result)

    outcomes.sort(key=lambda it: -it.cpu_seconds)
    rows = [f"{it.cpu_seconds:7.2f} {it.seconds:7.2f} {it.test.package} {it.test.name}\n" for it in outcomes]
    TIMES.parent.mkdir(exist_ok=True)
    TIMES.write_text("  CPU s seconds test\n" + "".join(rows))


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
