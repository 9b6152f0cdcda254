"""Downloads and builds what the suites need, once for each version of a setup's input files."""

import fcntl
import hashlib
import os
import sys
from collections.abc import Iterable
from pathlib import Path

from harness.environment import CACHE, INTEROP
from harness.server import log_tail
from runner import processes
from runner.catalog import Setup, Suite

LIMIT_SECONDS = 900
COPY_JARS = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies"
PYTEST_LOCK = INTEROP / "harness/requirements.lock"
STAMPS = CACHE / "setups"


def commands(setup: Setup) -> list[list[str]]:
    if setup.venv:
        venv = CACHE / setup.name
        pip = [str(venv / "bin/pip"), "install", "--quiet", "--disable-pip-version-check", "--only-binary", ":all:"]
        # The fingerprint has the commands, and must be the same for all checkouts that share a cache.
        pytest_lock = os.path.relpath(PYTEST_LOCK, INTEROP / setup.folder)
        return [[sys.executable, "-m", "venv", "--clear", str(venv)],
                [*pip, "--require-hashes", "-r", "requirements.lock", "-r", pytest_lock]]
    if setup.jars:
        maven = ["mvn", "-B", "-q", COPY_JARS, f"-DoutputDirectory={setup.jars}", *setup.jar_options]
        return [maven, *setup.commands]
    return setup.commands


def inputs(setup: Setup) -> list[Path]:
    folder = INTEROP / setup.folder
    files = [file for pattern in setup.inputs for file in sorted(folder.glob(pattern))]
    if setup.venv:
        files += [folder / "requirements.lock", PYTEST_LOCK]
    if setup.jars:
        files.append(folder / "pom.xml")
    return files


def outputs(setup: Setup) -> list[Path]:
    paths = [INTEROP / setup.folder / path for path in [*setup.outputs, setup.jars] if path]
    return [*paths, CACHE / setup.name / "bin/python"] if setup.venv else paths


def fingerprint(setup: Setup) -> str:
    digest = hashlib.sha256(f"{commands(setup)}{setup.env}{sys.version if setup.venv else ''}".encode())
    for file in inputs(setup):
        digest.update(file.read_bytes())
    return digest.hexdigest()


def prepare(setup: Setup) -> str:
    """Runs a setup unless it is current. Returns the problem, or nothing."""
    STAMPS.mkdir(parents=True, exist_ok=True)
    stamp = STAMPS / setup.name
    log = CACHE / f"logs/setup-{setup.name}.log"
    # Several runs may prepare at the same time.
    with stamp.open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        wanted = fingerprint(setup)
        if inputs(setup) and stamp.read_text() == wanted and all(path.exists() for path in outputs(setup)):
            return ""
        print(f"preparing {setup.name}", flush=True)
        stamp.write_text("")
        log.parent.mkdir(exist_ok=True)
        log.unlink(missing_ok=True)
        for command in commands(setup):
            if problem := processes.run(command, INTEROP / setup.folder, setup.env, log, LIMIT_SECONDS).problem:
                return f"cannot prepare {setup.name}: {problem}\n{log_tail(log, 20)}"
        stamp.write_text(wanted)
    return ""


def prepare_suites(suites: Iterable[Suite]) -> dict[str, str]:
    """Returns the problems of the suites that could not be prepared, by name."""
    results: dict[str, str] = {}
    problems = {}
    for suite in suites:
        for setup in suite.setups:
            if setup.name not in results:
                results[setup.name] = prepare(setup)
            if results[setup.name]:
                problems[suite.name] = results[setup.name]
                break
    return problems
