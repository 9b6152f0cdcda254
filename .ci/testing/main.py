"""Without arguments, the short run: the broker's tests, and one test of each other product. Each argument selects from
the whole run, which is --all. docs/contributing/testing.md describes the steps, and what they install.

Later steps still run after a failure. The exit code is 1 if any step failed. With CI=true, a skipped step or suite
counts as a failure.
"""

from __future__ import annotations

import argparse
import itertools
import os
import shutil
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import short
from commands import Background, Terminal
from options import AREAS, ROOT, TARGET, Options
from results import Result, summarize
from shared import processes
from steps import STEPS, SUITE_PROGRAMS, Run, Step, downloads, linters
from tools import search_path


def parse_arguments() -> Options:
    names = [step.name for step in STEPS]
    parser = argparse.ArgumentParser(prog="./test", description=__doc__, allow_abbrev=False)
    parser.add_argument("areas", nargs="*", metavar="AREA",
                        help=f"run only the tests, lints and suites of these folders under crates: {', '.join(AREAS)}")
    parser.add_argument("--all", action="store_true",
                        help="run the linters and all tests in their short form, and install the programs they need")
    parser.add_argument("--fast", action="store_true",
                        help="--all without third-party clients (interop, cluster) and Apache Kafka (peer)")
    parser.add_argument("--long", action="store_true",
                        help="also run all fixed seeds, the ignored tests, an hour of new seeds and the long steps")
    parser.add_argument("--only", action="append", default=[], choices=names, metavar="STEP",
                        help="run one step; may be repeated. The step `kubernetes` runs only with this flag")
    parser.add_argument("--install", action="store_true",
                        help="as root, install missing programs system-wide: with apt-get, and into /opt/vltava-test")
    parser.add_argument("--list", action="store_true", help="list the steps for --only")
    arguments = parser.parse_intermixed_args()
    if unknown := [area for area in arguments.areas if area not in AREAS]:
        parser.error(f"unknown area {unknown[0]}; choose from {', '.join(AREAS)}")
    if arguments.list:
        print(*names, sep="\n")
        sys.exit(0)
    return Options(tuple(arguments.areas), tuple(arguments.only), arguments.fast, arguments.long, arguments.install,
                   arguments.all)


def run_step(step: Step, run: Run, prefix: str = "") -> Result:
    result = Result(step.name, Terminal(prefix))
    if step.is_slow and run.options.fast:
        result.skip(f"--fast; run `./test --only tools --only build --only {step.name}`")
        return result
    if step.needs_build and run.has_failed_build:
        result.skip("the build failed; fix it, then run `./test` again")
        return result
    Terminal().print(f"\n==== {step.name}: {step.headline}")
    started = time.monotonic()
    try:
        step.action(run, result)
    except Exception:  # noqa: BLE001 (any error fails this step, and the later ones still run)
        result.fail(traceback.format_exc())
    if not (result.passed or result.failures or result.skips):
        result.fail("the step checked nothing")
    result.seconds = time.monotonic() - started
    verdict = "FAILED" if result.failures else "passed" if result.passed else "skipped"
    times = f"{result.seconds:.0f} s, {result.terminal.cpu_seconds:.0f} s of CPU"
    Terminal().print(f"==== {step.name}: {verdict} after {times}")
    return result


def stages(steps: Sequence[Step]) -> list[list[Step]]:
    """Each stage ends before the next starts. It has one step, or all neighbors that have a lane."""
    return [list(stage) for _, stage in itertools.groupby(steps, lambda step: None if step.lane else step.name)]


def run_stage(stage: Sequence[Step], run: Run) -> list[Result]:
    lanes = dict.fromkeys(step.lane for step in stage)
    if len(lanes) == 1:
        return [run_step(step, run) for step in stage]

    def run_lane(lane: str) -> list[Result]:
        return [run_step(step, run, f"{step.name} | ") for step in stage if step.lane == lane]

    with ThreadPoolExecutor(len(lanes)) as pool:
        try:
            return [result for results in pool.map(run_lane, lanes) for result in results]
        except BaseException:
            processes.interrupt()
            raise


def needs_cargo(step: Step, run: Run) -> bool:
    """Whether a step that usually compiles nothing must do so in this run."""
    if step.name == "interop":
        return run.options.long or len(run.suite_programs) < len(SUITE_PROGRAMS)
    return step.name == "python" and not run.python_library


def run_steps(steps: Sequence[Step], run: Run) -> list[Result]:
    """Runs the stages in order. Downloads run beside `build` and `unit`, and the linters beside `unit` and the steps
    that follow it and compile nothing."""
    results: list[Result] = []
    jobs: dict[str, Background] = {}

    def wait_for(name: str) -> None:
        if name in jobs and (times := jobs[name].wait(f"the {name}")):
            results.append(Result(f"({name})"))
            results[-1].seconds, results[-1].terminal.cpu_seconds = times

    try:
        for stage in stages(steps):
            step = stage[0]
            if step.name not in ("examples", "unit"):
                wait_for("downloads")
            if any(not it.overlaps_linters or needs_cargo(it, run) for it in stage):
                wait_for("linters")
            if step.name in ("build", "unit") and not jobs and shutil.which("cargo"):
                jobs = {"downloads": Background(lambda: downloads(run)), "linters": Background(lambda: linters(run))}
                jobs["downloads"].start()
                run.on_compiled = jobs["linters"].start
            results += run_stage(stage, run)
            run.has_failed_build |= step.name == "build" and bool(results[-1].failures)
            if step.ends_run and results[-1].failures:
                break
    finally:
        for job in jobs.values():
            job.end()
    return results


def main() -> int:
    options = parse_arguments()
    started = time.monotonic()
    # An exception ends the running commands on its way out.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit(143))
    os.environ.update(short.ENVIRONMENT if options.is_short else {"PATH": search_path(os.environ["PATH"])})
    os.environ["VLTAVA_INSTALL"] = str(options.install).lower()
    # Incremental compilation makes a first build slower, so it stays off unless this tree already uses it.
    if not any(Path(os.environ.get("CARGO_TARGET_DIR", TARGET)).glob("debug/incremental/*")):
        os.environ.setdefault("CARGO_INCREMENTAL", "0")
    steps = short.STEPS if options.is_short else [step for step in STEPS if step.is_selected(options)]
    with tempfile.TemporaryDirectory(prefix="vltava-test-") as scratch:
        results = run_steps(steps, Run(options, Path(scratch), [step.name for step in steps]))
    if any(result.failures for result in results):
        for folder in (ROOT, tempfile.gettempdir()):
            print(f"free space in {folder}: {shutil.disk_usage(folder).free >> 20} MiB")
    has_passed = summarize(results, time.monotonic() - started)
    if options.is_short and has_passed:
        print(f"\n{short.WHAT_ALL_ADDS}")
    return 0 if has_passed else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
