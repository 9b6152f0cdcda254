"""One run: prepares the suites, starts the common broker, and collects the results."""

import os
import signal
import sys
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from harness.environment import ROOT, Kind
from harness.expectations import CheckError
from harness.java import QUICK_FLAGS
from harness.waiting import TIMEOUT_SECONDS
from runner import catalog, lanes, setups
from runner.broker import common_broker
from runner.catalog import Setup, Suite
from runner.junit import Case, Result, Status

# The clients run for seconds, so optimizing them costs more CPU time than it saves.
CHEAP_BUILDS = {"MAVEN_OPTS": " ".join(QUICK_FLAGS),
                "GOFLAGS": "-vet=off -ldflags=-w '-gcflags=all=-N -l -dwarf=false'"}


@dataclass
class Options:
    binary: Path
    against: Kind = Kind.VLTAVA
    bootstrap: str | None = None
    nodes: int = 1
    is_short: bool = False
    is_long: bool = False

    def variables(self) -> dict[str, str]:
        """What `harness.environment` and the suites in other languages read."""
        return {"VLTAVA": str(self.binary), "AGAINST": self.against.name.lower(), "LONG": str(self.is_long).lower(),
                "REPLICATION_FACTOR": str(min(self.nodes, 3)), "BOOTSTRAP": self.bootstrap or "",
                "DEADLINE_SECONDS": str(TIMEOUT_SECONDS)}


def set_up_process() -> None:
    for name, value in CHEAP_BUILDS.items():
        os.environ[name] = f"{value} {os.environ.get(name, '')}".strip()
    # `./test --only tools` installs MinIO and Jaeger under `target`, and Debian has MariaDB's server in /usr/sbin.
    os.environ["PATH"] += f":{ROOT}/target/tools/bin:{ROOT}/target/jaeger/bin:/usr/sbin"
    # A signal ends the run through the `finally` blocks, so that no process stays behind.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit(143))


def fetch(setup: Setup) -> str:
    """Runs one setup outside a suite. Returns the problem, or nothing."""
    if missing := [need for need in setup.needs if not catalog.is_installed(need)]:
        return f"cannot prepare {setup.name}: {missing[0]} is not installed; {catalog.INSTALL}"
    return setups.prepare(setup)


def unable_to_run(suites: list[Suite], binary: Path) -> list[Result]:
    """Prepares the suites. Returns the results of those that lack a program or whose setup failed."""
    missing = {suite.name: reason for suite in suites if (reason := suite.missing(binary))}
    for name, reason in missing.items():
        print(f"{name:18} skipped: {reason}", flush=True)
    problems = setups.prepare_suites(suite for suite in suites if suite.name not in missing)
    return [*(Result(name, [Case("suite", Status.SKIPPED, reason)]) for name, reason in missing.items()),
            *(Result(name, [Case("setup", Status.FAILED, problem)]) for name, problem in problems.items())]


def start_broker(suites: list[Suite], options: Options, stack: ExitStack) -> dict[str, str]:
    """Starts the common broker until the stack closes. Returns the variables that describe it."""
    if options.against is Kind.KAFKA:
        if problem := fetch(catalog.load().setups["kafka"]):
            raise CheckError(problem)
    elif not options.binary.is_file():
        raise CheckError(f"{options.binary} does not exist: run `cargo build --release`, or name another with --binary")
    settings = {key: value for suite in suites for key, value in suite.broker_settings.items()}
    cluster = stack.enter_context(common_broker(options.against, options.binary, options.nodes, settings))
    print(f"broker: {options.against.value} on {cluster.bootstrap}", flush=True)
    return {"BOOTSTRAP": cluster.brokers[0].address, "DATA": str(cluster.brokers[0].data)}


def run(suites: list[Suite], options: Options) -> list[Result]:
    results = unable_to_run(suites, options.binary)
    ready = [suite for suite in suites if all(result.suite != suite.name for result in results)]
    variables = options.variables()
    # Against Apache Kafka, the suite `registry` also uses the common broker.
    needs_broker = any(suite.common_broker or options.against is Kind.KAFKA for suite in ready)
    try:
        with ExitStack() as stack:
            if needs_broker and not options.bootstrap:
                variables |= start_broker(ready, options, stack)
            results += lanes.run_suites(ready, variables, options.is_short)
    except CheckError as error:
        print(error, flush=True)
        results.append(Result("broker", [Case("common broker", Status.FAILED, str(error))]))
    return results
