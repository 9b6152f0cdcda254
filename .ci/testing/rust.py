"""Builds the workspace and runs its tests.

All cargo commands of a run select the same packages. Another selection would turn on other features of the
dependencies, and compile them again.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import first_build
from options import ROOT, SUITE_AREAS, Options
from results import Result
from shared import processes
from tools import with_remedy

WORKSPACE = ["--locked", "--workspace"]
# What the steps and suites of these areas need beside the area's own packages.
HELPERS = (
    (SUITE_AREAS, "--package=vltava"),
    # Its example `interop` is the suites' Streams application.
    (("server", "client"), "--package=vltava-streams"),
    # The tests of tables copy from MySQL.
    (("services",), "--features=vltava/mysql"),
)
# Its tests share their database servers, which nextest would start again for each test.
SHARED_SERVERS = "connectors"
# They mostly wait for those servers, so the number does not depend on the cores.
SHARED_SERVERS_THREADS = 6


@dataclass(frozen=True)
class Artifact:
    """A compiled target of a package in this workspace."""

    package: Path
    name: str
    file: Path
    is_test: bool


@cache
def metadata() -> Any:
    command = ["cargo", "metadata", "--locked", "--no-deps", "--format-version", "1"]
    return json.loads(subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout)


@cache
def packages() -> dict[Path, str]:
    """The name of each package, by its folder."""
    return {Path(it["manifest_path"]).parent: it["name"] for it in metadata()["packages"]}


def selection(options: Options, everything: str) -> list[str]:
    """Cargo's arguments for the packages of the run."""
    if not options.areas:
        return [everything]
    return [word for folder, name in packages().items() if options.includes(folder) for word in ("-p", name)]


def compiled(options: Options) -> list[str]:
    """Cargo's arguments for what the run compiles. The long steps and suites build the workspace by themselves."""
    if not options.areas or options.long:
        return WORKSPACE
    own = [f"--package={name}" for folder, name in packages().items() if options.includes(folder)]
    helpers = [argument for areas, argument in HELPERS if options.covers(areas)]
    return ["--locked", *dict.fromkeys([*own, *helpers])]


def compile_targets(arguments: Sequence[str], scratch: Path, result: Result,
                    lints: first_build.Lints | None = None) -> list[Artifact] | None:
    """Runs a cargo command that compiles, and with `lints` also lints. Returns None if it fails."""
    output = scratch / "cargo.json"
    wrapper = first_build.CARGO_ARGUMENTS if lints else []
    command = ["cargo", *arguments, *wrapper, "--message-format", "json-render-diagnostics"]
    code = result.terminal.run(command, stdout=output, on_line=lints.read_line if lints else None)
    if code != 0:
        result.fail(f"`cargo {' '.join(arguments)}` exited with {code}")
        return None
    messages = [json.loads(line) for line in output.read_text().splitlines() if line.startswith("{")]
    artifacts = [it for it in messages if it["reason"] == "compiler-artifact"]
    if lints:
        for artifact in artifacts:
            lints.read_artifact(artifact)
    return [
        Artifact(Path(it["manifest_path"]).parent, it["target"]["name"], Path(it["executable"] or it["filenames"][0]),
                 it["profile"]["test"])
        for it in artifacts if Path(it["manifest_path"]).parent in packages()
    ]


def doc_tests(arguments: Sequence[str], options: Options) -> list[str]:
    """The command for the doc tests. It selects them by the paths that only their names contain, because `--doc` would
    also analyze the many crates with `doctest = false`."""
    folders = [f"crates/{area}/" for area in options.areas] or ["/"]
    ignored = ["--include-ignored"] if options.long else []
    return ["cargo", "test", *arguments, "--no-fail-fast", "--quiet", "--", *ignored, *folders]


def test_names(binary: Artifact) -> list[str]:
    """The tests of a binary, without the ignored ones."""

    def listed(*flags: str) -> list[str]:
        command = [str(binary.file), "--list", "--format=terse", *flags]
        lines = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.splitlines()
        return [line.removesuffix(": test") for line in lines if line.endswith(": test")]

    ignored = set(listed("--ignored"))
    return [name for name in listed() if name not in ignored]


def form(options: Options) -> dict[str, str]:
    """The variables that select the short or the long form of the tests, unless the user has set them."""
    if options.long:
        # One seed of each long simulation. The step `search` runs many, in an optimized build.
        defaults = {"VLTAVA_SIMULATION_MINUTES": "0"}
    elif os.environ.get("VLTAVA_SHORT", "true") == "true":
        # As in the simulation, only the other forms try new seeds, so a rare input cannot fail an unrelated change.
        defaults = {"VLTAVA_SHORT": "true", "PROPTEST_CASES": "48", "PROPTEST_RNG_SEED": "1"}
    else:
        defaults = {}
    return {name: os.environ.get(name, value) for name, value in defaults.items()}


@dataclass
class Tests:
    """One run of test binaries."""

    binaries: Sequence[Artifact]
    # The arguments with which cargo has compiled them.
    compiled: Sequence[str]
    env: dict[str, str]
    includes_ignored: bool
    scratch: Path
    result: Result

    def run(self, on_compiled: Callable[[], None] = lambda: None) -> None:
        """Calls `on_compiled` when no further cargo command follows."""
        # `testkit::skipped` writes there, because a Rust test cannot report a skip to its harness.
        skipped = self.scratch / f"{self.result.name}.skipped"
        self.env["VLTAVA_SKIPPED"] = str(skipped)
        isolated = [it for it in self.binaries if it.name != SHARED_SERVERS] if shutil.which("cargo-nextest") else []
        if isolated:
            self.nextest(isolated, on_compiled)
        on_compiled()
        for binary in self.binaries:
            if binary not in isolated:
                self.libtest(binary)
        read_skips(skipped, self.result)

    def threads(self) -> str:
        """Many tests of the short form wait for timers or servers, so three run on each core."""
        return str(processes.cores() * (3 if "VLTAVA_SHORT" in self.env else 1))

    def nextest(self, binaries: Sequence[Artifact], on_compiled: Callable[[], None]) -> None:
        profile = "long" if self.includes_ignored else "default"
        report = ROOT / "target/nextest" / profile / "junit.xml"
        report.unlink(missing_ok=True)
        command = ["cargo", "nextest", "run", *self.compiled, "--color", "never", "--profile", profile]
        if self.includes_ignored:
            command += ["--run-ignored", "all"]
        for binary in binaries:
            command += ["-E", f"package(={packages()[binary.package]}) & binary(={binary.name})"]
        threads = os.environ.get("NEXTEST_TEST_THREADS", self.threads())

        def watch(line: str) -> None:
            if line.lstrip().startswith("Starting "):
                on_compiled()

        code = self.result.terminal.run(command, env={**self.env, "NEXTEST_TEST_THREADS": threads}, on_line=watch)
        self.result.read_reports(code, [report])

    def run_named(self, names: Mapping[Artifact, Sequence[str]]) -> None:
        """Runs only these tests of each binary, and does not use cargo-nextest."""
        skipped = self.scratch / f"{self.result.name}.skipped"
        self.env["VLTAVA_SKIPPED"] = str(skipped)
        self.env["RUST_TEST_THREADS"] = os.environ.get("RUST_TEST_THREADS", self.threads())
        for binary in self.binaries:
            if names[binary]:
                self.libtest(binary, names[binary])
        read_skips(skipped, self.result)

    def libtest(self, binary: Artifact, only: Sequence[str] = ()) -> None:
        """Runs the tests of a binary in one process, as `cargo test` does. Without `only`, it runs them all."""
        name = f"{packages()[binary.package]}::{binary.name}"
        self.result.terminal.print(f"running {name}")
        report = self.scratch / f"{name}.xml"
        command = [str(binary.file), "-Z", "unstable-options", "--format", "junit"]
        if self.includes_ignored:
            command.append("--include-ignored")
        if only:
            command += ["--exact", *only]
        # The harness writes JUnit XML only with RUSTC_BOOTSTRAP, which no compiler sees here.
        env = {**self.env, "RUSTC_BOOTSTRAP": "1", "CARGO_MANIFEST_DIR": str(binary.package)}
        if binary.name == SHARED_SERVERS:
            env["RUST_TEST_THREADS"] = os.environ.get("RUST_TEST_THREADS", str(SHARED_SERVERS_THREADS))
        # The tests' servers inherit standard error. A pipe would make this step wait until they have cleaned up.
        errors = report.with_suffix(".log")
        redirected = ["sh", "-c", 'exec "$@" 2>"$0"', str(errors), *command]
        code = self.result.terminal.run(redirected, cwd=binary.package, env=env, stdout=report)
        if text := errors.read_text(errors="replace").strip():
            self.result.terminal.print(text)
        self.result.read_reports(code, [report], lambda _: name, is_libtest=True)


def read_skips(file: Path, result: Result) -> None:
    """Reads the file that VLTAVA_SKIPPED names. It exists only if a test was skipped."""
    tests = defaultdict(list)
    for line in sorted(set(file.read_text().splitlines() if file.exists() else [])):
        test, _, reason = line.partition(": ")
        tests[reason].append(test)
    for reason, names in tests.items():
        more = f" and {len(names) - 1} more" if len(names) > 1 else ""
        result.skips.append(f"{result.name}/{names[0]}{more}: {with_remedy(reason)}")
