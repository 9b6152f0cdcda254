"""The steps of ./test --all: what each runs, and when it is selected. docs/contributing/testing.md describes them."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum, auto
from pathlib import Path

import budget
import first_build
import install
import rust
from options import AREAS, SUITE_AREAS, Options
from results import Result
from rust import WORKSPACE, Artifact
from shared import Command

BINARY = Path("target/debug/vltava")
# The variables that name compiled targets to the interop suites, which would otherwise wait for cargo's lock.
SUITE_PROGRAMS = {"interop": "STREAMS_PROGRAM", "cli": "HISTORIES_BINARY"}
# The exit code of a script in deploy/checks that cannot run here. It also prints a line for each check that it skips.
SKIPPED = 77
CHECK_DEFAULT = ["cargo", "check", "--locked"]
# With the services' packages selected too, the dependencies keep their features from CHECK_DEFAULT, and only the
# crates of the command line are checked again.
SERVICES = ("vltava-connect", "vltava-connectors", "schema-registry", "console", "rest-proxy", "topic-sql",
            "iceberg-tables")
CHECK_PLAIN = [*CHECK_DEFAULT, "--no-default-features", *(f"--package={it}" for it in ("vltava", *SERVICES))]


@dataclass
class Run:
    """What the steps of one run share."""

    options: Options
    scratch: Path
    selected: list[str] = field(default_factory=list)
    has_failed_build: bool = False
    # The build has already done the work of the step `lint`, and found nothing.
    is_linted: bool = False
    binary: Path = BINARY
    test_binaries: list[Artifact] = field(default_factory=list)
    python_library: Path | None = None
    suite_programs: dict[str, str] = field(default_factory=dict)
    # Lets the linters start, which lock the build directory.
    on_compiled: Callable[[], None] = lambda: None


class When(Enum):
    DEFAULT = auto()
    LONG = auto()
    NAMED = auto()


@dataclass(frozen=True)
class Step:
    name: str
    headline: str
    action: Callable[[Run, Result], object]
    areas: tuple[str, ...] = AREAS
    when: When = When.DEFAULT
    needs_build: bool = False
    # It uses third-party clients or Apache Kafka, so --fast skips it.
    is_slow: bool = False
    # It compiles nothing, so the linters can keep running at the lowest priority.
    overlaps_linters: bool = False
    # For steps that leave a core idle. Neighbors with the same lane run in order, and beside the other lanes.
    lane: str = ""
    # If it fails, no later step runs.
    ends_run: bool = False
    # --only selects it also by the name of this step.
    part_of: str = ""

    def is_selected(self, options: Options) -> bool:
        if options.only:
            return self.name in options.only or (self.part_of in options.only and options.covers(self.areas))
        is_due = self.when is When.DEFAULT or (self.when is When.LONG and options.long)
        return is_due and options.covers(self.areas)


def formatting(run: Run, result: Result) -> None:
    result.check(["cargo", "fmt", *rust.selection(run.options, "--all"), "--check"])


def build(run: Run, result: Result) -> None:
    # The tests' binary has all connectors. One command for all tests keeps the cores busy.
    compiled = rust.compiled(run.options)
    is_for_suites = "unit" not in run.selected and run.options.covers(SUITE_AREAS)
    targets = ["--test", "cli"] if is_for_suites else []
    is_whole = {"unit", "lint"} <= set(run.selected)
    is_linting = is_whole and first_build.can_lint(Path(rust.metadata()["target_directory"]))
    lints = first_build.Lints() if is_linting else None
    tests = rust.compile_targets(["test", *compiled, "--no-run", *targets], run.scratch, result, lints)
    if tests is None:
        return
    run.suite_programs = {SUITE_PROGRAMS[it.name]: str(it.file) for it in tests if it.name in SUITE_PROGRAMS}
    if "python" in run.selected or lints:
        # With a test among the targets, cargo selects the same features as above.
        others = ["--lib", "--test", "cli", *(["--bins", "--examples"] if lints else [])]
        if lints and run.options.areas:
            # An area may have no binary and no example, and cargo warns of a flag that selects nothing.
            others = ["--all-targets"]
        artifacts = rust.compile_targets(["build", *compiled, *others], run.scratch, result, lints)
        if artifacts is None:
            return
        run.python_library = next((it.file for it in artifacts if it.name == "vltava_python"), None)
    packages = [it for it in rust.metadata()["packages"] if run.options.includes(Path(it["manifest_path"]).parent)]
    run.is_linted = lints is not None and lints.are_clean(packages)
    result.passed += 1


def test_binaries(run: Run, result: Result) -> list[Artifact]:
    """Only the first call runs cargo, whose lock the linters may hold later."""
    if not run.test_binaries:
        artifacts = rust.compile_targets(["test", *rust.compiled(run.options), "--no-run"], run.scratch, result) or []
        run.test_binaries = [it for it in artifacts if it.is_test and run.options.includes(it.package)]
    return run.test_binaries


def rust_tests(binaries: list[Artifact], run: Run, result: Result) -> rust.Tests:
    options = run.options
    return rust.Tests(binaries, rust.compiled(options), rust.form(options), options.long, run.scratch, result)


def examples(run: Run, result: Result) -> None:
    result.check([".ci/examples", *rust.compiled(run.options)])


def unit(run: Run, result: Result) -> None:
    if binaries := [it for it in test_binaries(run, result) if it.name != rust.SHARED_SERVERS]:
        # rustdoc writes no JUnit XML, so the doc tests count as one.
        result.check(rust.doc_tests(rust.compiled(run.options), run.options))
        rust_tests(binaries, run, result).run(run.on_compiled)


def connectors(run: Run, result: Result) -> None:
    if binaries := [it for it in test_binaries(run, result) if it.name == rust.SHARED_SERVERS]:
        rust_tests(binaries, run, result).run()


def threads(run: Run, result: Result) -> None:
    if binaries := [it for it in test_binaries(run, result) if it.name in ("testkit", "cli")]:
        env = {"TOKIO_WORKER_THREADS": "32"}
        rust.Tests(binaries, rust.compiled(run.options), env, False, run.scratch, result).run()


def clippy(options: Options) -> Command:
    packages = rust.selection(options, "--workspace")
    return ["cargo", "clippy", "--locked", *packages, "--all-targets", "--", "-D", "warnings"]


def lint(run: Run, result: Result) -> None:
    if run.is_linted:
        result.terminal.print("clippy has compiled all targets in the step `build`, without a warning")
        result.passed += 1
    else:
        result.check(clippy(run.options))


def features(run: Run, result: Result) -> None:
    for check in (CHECK_DEFAULT, CHECK_PLAIN):
        # The flag `-D warnings` would compile all dependencies again.
        warnings: list[str] = []
        code = result.terminal.run([*check, "--color", "never"], on_line=warnings.append)
        if code != 0 or any(line.startswith("warning: `") for line in warnings):
            result.fail(f"`{' '.join(check)}` has errors or warnings")
        else:
            result.passed += 1
    result.check([".ci/features", *(["--long"] if run.options.long else [])])


def scripts(_: Run, result: Result) -> None:
    result.check([".ci/lint/run"])
    result.check(["python3", "-B", "-m", "unittest", "discover", "--quiet", "--buffer", "-s", ".ci/testing"])


def manual(_: Run, result: Result) -> None:
    result.check(["python3", "-B", "-m", "unittest", "discover", "--quiet", "-s", ".ci/manual"])
    result.check(["python3", "-B", ".ci/manual/check"])
    if shutil.which("mdbook"):
        result.check(["python3", "-B", ".ci/manual/check", "--site"])
    else:
        result.skip("mdBook is not installed; run `./test --only tools`")


def dependencies(_: Run, result: Result) -> None:
    result.check([".ci/dependencies"])
    if shutil.which("cargo-deny"):
        result.check(["cargo-deny", "--locked", "check", "licenses", "sources"])
    else:
        result.skip("cargo-deny is not installed; run `./test --only tools`")


def python_package(run: Run, result: Result) -> None:
    report = run.scratch / f"{result.name}.xml"
    flags = ["--pip"] if result.name == "pip" else [f"--library={run.python_library}"] if run.python_library else []
    code = result.terminal.run(["python/check", *flags, "--", f"--junitxml={report}"])
    result.read_reports(code, [report], lambda _: "python")


def deployment(run: Run, result: Result) -> None:
    def note_skip(line: str) -> None:
        if line.startswith("skipped: "):
            remedy = "" if "./test" in line else f"; where that is available, run `./test --only {result.name}`"
            result.skip(line.removeprefix("skipped: ") + remedy)

    flags = ["--long"] if result.name == "operator" and run.options.long else []
    code = result.terminal.run([f"deploy/checks/{result.name}", *flags], on_line=note_skip)
    if code == 0:
        result.passed += 1
    elif code != SKIPPED or not result.skips:
        result.fail(f"deploy/checks/{result.name} exited with {code}")


def suite_areas(options: Options) -> list[str]:
    return [f"--area={area}" for area in options.areas if area in SUITE_AREAS]


def suites(run: Run, result: Result, *arguments: str, binary: Path | None = None) -> None:
    reports = run.scratch / result.name
    reports.mkdir()
    env = {name: os.environ.get(name, file) for name, file in run.suite_programs.items()}
    env["CARGO_PACKAGES"] = " ".join(it for it in rust.compiled(run.options) if it != "--locked")
    flags: list[str | Path] = ["--binary", binary or run.binary, "--junit", reports]
    code = result.terminal.run(["interop/run", *flags, *arguments], env=env)
    result.read_reports(code, sorted(reports.glob("*.xml")), lambda file: f"interop::{file.stem}")


def interop(run: Run, result: Result) -> None:
    suites(run, result, *suite_areas(run.options), *(["--long"] if run.options.long else []))


def cluster(run: Run, result: Result) -> None:
    suites(run, result, "--nodes", "3", "--long" if run.options.long else "--short")


def peer(run: Run, result: Result) -> None:
    if shutil.which("java") and shutil.which("mvn"):
        suites(run, result, "--against", "kafka", "vltava-client", *(["kafka-tools"] if run.options.long else []))
    else:
        result.skip("Java or Maven is not installed; run `./test --only tools`")


def release(_: Run, result: Result) -> None:
    if result.check(["cargo", "clippy", "--locked", "--", "-D", "warnings"]):
        result.check(["cargo", "build", "--locked", "--release"])


def quick(run: Run, result: Result) -> None:
    if result.check([".ci/testing/budget.py"]):
        suites(run, result, "rdkafka", binary=budget.BINARY)


def fuzz(_: Run, result: Result) -> None:
    if subprocess.run(["cargo", "+nightly", "--version"], capture_output=True, check=False).returncode == 0:
        result.check(["fuzz/run", "60"])
    else:
        result.skip("the nightly toolchain is not installed; run `rustup toolchain install nightly`")


def search(_: Run, result: Result) -> None:
    result.check([".ci/search", "--minutes", "60"])


def models(_: Run, result: Result) -> None:
    result.check(["cargo", "test", "-p", "metadata", "--profile", "search", "--features", "large-models",
                  "--test", "metadata", "--", "model::", "--include-ignored", "--show-output"])
    result.check(["cargo", "test", "-p", "quorum", "--profile", "search", "--features", "large-models",
                  "--test", "quorum", "--", "exploration::", "--show-output"])


def canaries(run: Run, result: Result) -> None:
    skipped = run.scratch / "canaries.skipped"
    tests = ["env", f"VLTAVA_SKIPPED={skipped}",
             "cargo", "test", *WORKSPACE, "--features", "vltava/canaries", "--test", "cli"]
    if result.check([*tests, "canaries::", "--", "--nocapture"]):
        result.check([*tests, "--", "--ignored", "while_the_clock_jumps"])
    rust.read_skips(skipped, result)


def elsewhere(target: str) -> Callable[[Run, Result], object]:
    def check(_: Run, result: Result) -> None:
        if shutil.which("rustup"):
            result.check([".ci/elsewhere", target])
        else:
            result.skip("rustup is not installed; see https://rustup.rs")

    return check


SERVER = ("server",)
# A step with these areas runs only if no area is named.
WHOLE_TREE = ()

STEPS = (
    Step("tools", "required tools", lambda run, result: install.set_up(run.options, result)),
    Step("format", "cargo fmt --check", formatting),
    Step("manual", "the manual's links and site", manual),
    Step("build", "the tests, and the binary for the later steps", build),
    Step("examples", "released examples compile unchanged", examples, ("client", "streams")),
    Step("unit", "the Rust tests", unit, needs_build=True),
    Step("connectors", "the Rust tests that share database servers", connectors, ("connect",), needs_build=True,
         overlaps_linters=True, part_of="unit"),
    Step("python", "the Python wheel in a new virtual environment", python_package, ("streams",), needs_build=True,
         overlaps_linters=True, lane="clients"),
    # These three install Helm into the same folder, so they share a lane.
    Step("chart", "the Helm chart and its node configurations", deployment, ("cli",), needs_build=True,
         overlaps_linters=True, lane="deployment"),
    Step("operations", "staged security changes, probes, signals and IPv6", deployment, ("server", "cli"),
         needs_build=True, overlaps_linters=True, lane="deployment"),
    Step("operator", "the operator against a Kubernetes API server", deployment, ("services", "cli"),
         needs_build=True, overlaps_linters=True, lane="deployment"),
    Step("cluster", "third-party clients against three nodes", cluster, SERVER, needs_build=True, is_slow=True,
         overlaps_linters=True, lane="clients"),
    Step("upgrade", "rolling upgrades from earlier versions, and back", deployment, SERVER, When.LONG,
         needs_build=True),
    Step("interop", "third-party clients and servers", interop, SUITE_AREAS, needs_build=True, is_slow=True,
         overlaps_linters=True),
    Step("lint", "cargo clippy, warnings are errors", lint),
    Step("features", "the builds with the default features and with none", features, ("cli",)),
    Step("scripts", "ruff, mypy, shellcheck and the tests of ./test", scripts, SUITE_AREAS),
    Step("peer", "Vltava's client against Apache Kafka", peer, ("client",), needs_build=True, is_slow=True),
    Step("threads", "the server tests with 32 worker threads", threads, SERVER, When.LONG, needs_build=True),
    Step("quick", "the first command's build: its budget of generated code, and real clients", quick, when=When.LONG),
    Step("release", "cargo build --release", release, ("cli",), When.LONG),
    Step("packages", "the release's files, installed on a minimal Debian root", deployment, ("cli",), When.LONG),
    Step("pip", "pip install from the directory and from a git URL", python_package, ("streams",), When.LONG),
    Step("fuzz", "each fuzz target for 60 seconds", fuzz, ("protocol", "server"), When.LONG),
    Step("search", "the long simulations with new seeds, for an hour", search, SERVER, When.LONG),
    Step("models", "the model checkers with large bounds", models, SERVER, When.LONG),
    Step("canaries", "injected bugs and clock jumps", canaries, SERVER, When.LONG),
    Step("macos", "compile check for macOS", elsewhere("aarch64-apple-darwin"), WHOLE_TREE, When.LONG),
    Step("arm", "compile check for Linux on ARM", elsewhere("aarch64-unknown-linux-gnu"), WHOLE_TREE, When.LONG),
    Step("dependencies", "licenses and duplicate crates", dependencies),
    Step("kubernetes", "the image and the chart on a Kubernetes node", deployment, WHOLE_TREE, When.NAMED),
)


def downloads(run: Run) -> list[Command]:
    """Installs the libraries of later steps, while the workspace compiles."""
    commands: list[Command] = []
    if "python" in run.selected:
        commands.append(["python/check", "--prepare"])
    if "interop" in run.selected and not run.options.fast:
        commands.append(["interop/run", "--prepare", *suite_areas(run.options)])
    return commands


def linters(run: Run) -> list[Command]:
    """Does the work of later steps, in the time that the tests spend waiting."""
    commands: list[Command] = []
    if "scripts" in run.selected:
        commands.append([".ci/lint/run"])
    if "features" in run.selected:
        commands += [CHECK_DEFAULT, CHECK_PLAIN]
    # It comes last, because only its many test targets can use all cores after the tests have ended.
    if "lint" in run.selected and not run.is_linted:
        commands.append(clippy(run.options))
    return commands
