"""Runs the long simulations with new seeds, in the optimized profile `search`, and reports each seed that fails.

The simulations take turns, so that each gets the same time. The exit code is 1 if a seed has failed.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

from options import ROOT, TARGET
from shared import processes

PACKAGES = ("simulation", "quorum")
# An ignored test is a long simulation if its name ends like this.
SUFFIX = "_for_a_long_time"
# The lines of a failure that are printed. Its log has all of them.
LAST_LINES = 8


@dataclass
class Simulation:
    """A long simulation, and what the search has done with it."""

    package: str
    binary: Path
    name: str
    started: int = 0
    ended: int = 0
    seconds: float = 0
    cpu_seconds: float = 0
    failed: list[int] = field(default_factory=list)

    def expected_seconds(self) -> float:
        """The time of its seeds, once those that are running have ended."""
        return self.seconds / self.ended * self.started if self.ended else self.started

    def repeat_command(self, seed: int) -> str:
        return (f"VLTAVA_SIMULATION_SEED={seed} VLTAVA_SIMULATION_MINUTES=0 "
                f"cargo test -p {self.package} --profile search -- --ignored --exact {self.name}")


@dataclass
class Search:
    """Each seed has a process of its own, so that an abort or a hang ends nothing else."""

    simulations: Sequence[Simulation]
    first_seed: int
    seconds_each: float
    seed_timeout: float
    logs: Path
    lock: threading.Lock = field(default_factory=threading.Lock)

    def run(self, jobs: int) -> None:
        with ThreadPoolExecutor(jobs) as pool:
            try:
                for job in [pool.submit(self.work) for _ in range(jobs)]:
                    job.result()
            except BaseException:
                processes.interrupt()
                raise

    def work(self) -> None:
        while turn := self.next_turn():
            self.try_seed(*turn)

    def next_turn(self) -> tuple[Simulation, int] | None:
        """The simulation that has had the least time, and its next seed. Each gets at least one."""
        with self.lock:
            due = [it for it in self.simulations if not it.started or it.seconds < self.seconds_each]
            if not due:
                return None
            simulation = min(due, key=Simulation.expected_seconds)
            simulation.started += 1
            return simulation, self.first_seed + simulation.started - 1

    def try_seed(self, simulation: Simulation, seed: int) -> None:
        command = [str(simulation.binary), "--ignored", "--exact", simulation.name, "--nocapture"]
        # Shrinking a script takes as long as many seeds. The command that repeats the seed does it.
        env = {"VLTAVA_SIMULATION_SEED": str(seed), "VLTAVA_SIMULATION_MINUTES": "0",
               "VLTAVA_SIMULATION_SHRINK": "false"}
        with tempfile.TemporaryFile() as output:
            began = time.monotonic()
            process = processes.start(command, output, output, ROOT, env)
            timer = threading.Timer(self.seed_timeout, processes.send, (process, signal.SIGKILL))
            timer.start()
            cpu_seconds = processes.wait(process)
            timer.cancel()
            seconds = time.monotonic() - began
            if processes.INTERRUPTED.is_set():
                raise KeyboardInterrupt

            with self.lock:
                simulation.ended += 1
                simulation.seconds += seconds
                simulation.cpu_seconds += cpu_seconds
                if process.returncode != 0:
                    output.seek(0)
                    verdict = f"did not end within {self.seed_timeout:g} s" if seconds >= self.seed_timeout else "fails"
                    self.report(simulation, seed, verdict, output.read().decode(errors="replace"))

    def report(self, simulation: Simulation, seed: int, verdict: str, output: str) -> None:
        simulation.failed.append(seed)
        self.logs.mkdir(parents=True, exist_ok=True)
        log = self.logs / f"{simulation.name.replace('::', '-')}-{seed}.log"
        log.write_text(output)
        # The test harness ends with a list of the failed tests.
        lines = [line[:300] for line in output.partition("\nfailures:\n")[0].splitlines() if line.strip()]
        print(f"\nseed {seed} of {simulation.name} {verdict}; its output is in {log}", *lines[-LAST_LINES:],
              simulation.repeat_command(seed), sep="\n    ", flush=True)

    def summary(self) -> str:
        lines = [f"{'seeds':>8} {'failed':>7} {'seeds/CPU-min':>14}  simulation"]
        for it in self.simulations:
            rate = it.ended / it.cpu_seconds * 60 if it.cpu_seconds else 0
            lines.append(f"{it.ended:8} {len(it.failed):7} {rate:14.0f}  {it.name.removesuffix(SUFFIX)}")
        seeds = sum(it.ended for it in self.simulations)
        failures = [it.repeat_command(seed) for it in self.simulations for seed in it.failed]
        lines.append(f"{seeds:8} {len(failures):7} {'':14}  in all; each simulation began with seed {self.first_seed}")
        return "\n".join(["", *lines, *failures])


def build(package: str) -> list[Path]:
    """Returns the package's test binaries. It selects the package alone, as the command that repeats a seed does."""
    command = ["cargo", "test", "--locked", "-p", package, "--profile", "search", "--no-run",
               "--message-format", "json-render-diagnostics"]
    cargo = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    if cargo.returncode != 0:
        sys.exit(f"cannot build the tests of {package}")
    messages = [json.loads(line) for line in cargo.stdout.splitlines()]
    return [Path(it["executable"]) for it in messages if it.get("executable") and it["profile"]["test"]]


def long_simulations(binary: Path) -> list[str]:
    listed = subprocess.run([binary, "--list", "--ignored"], stdout=subprocess.PIPE, text=True, check=True).stdout
    return re.findall(rf"^(\S+{SUFFIX}): test$", listed, re.MULTILINE)


def find(binaries: Sequence[tuple[str, Path]], names: Sequence[str], scratch: Path) -> list[Simulation]:
    """The long simulations whose names contain one of `names`, or all of them."""
    simulations = []
    for index, (package, binary) in enumerate(binaries):
        # The search runs copies, so that you can compile meanwhile.
        copy = Path(shutil.copy(binary, scratch / f"{index}-{binary.name}"))
        simulations += [Simulation(package, copy, name) for name in long_simulations(copy)]
    for name in names or [""]:
        if not any(name in it.name for it in simulations):
            sys.exit("\n  ".join([f"no long simulation has `{name}` in its name; there are:",
                                  *(it.name for it in simulations)]))
    return [it for it in simulations if not names or any(name in it.name for name in names)]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog=".ci/search", description=__doc__, allow_abbrev=False)
    parser.add_argument("names", nargs="*", metavar="NAME", help="run only the simulations with this in their names")
    parser.add_argument("--minutes", type=float, default=10, help="how long the search takes (default: 10)")
    parser.add_argument("--each", action="store_true", help="give each simulation that many minutes of one job")
    parser.add_argument("--jobs", type=int, default=processes.cores(), help="seeds at a time (default: one per core)")
    parser.add_argument("--seed", type=int, default=random.randrange(10**12, 10**13),
                        help="the first seed of each simulation (default: a random one)")
    parser.add_argument("--timeout", type=float, default=300, metavar="SECONDS",
                        help="a seed that takes longer counts as hung (default: 300)")
    parser.add_argument("--binary", action="append", default=[], metavar="PACKAGE=FILE",
                        help="compile nothing, and search this test binary of the package; may be repeated")
    arguments = parser.parse_intermixed_args()
    if arguments.jobs < 1:
        parser.error("--jobs must be at least 1")
    for binary in arguments.binary:
        if not Path(binary.partition("=")[2]).is_file():
            parser.error(f"--binary {binary}: expected a package, `=` and an existing file")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    # An exception ends the running seeds on its way out.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit(143))
    given = [(package, Path(file)) for package, _, file in (it.partition("=") for it in arguments.binary)]
    binaries = given or [(package, file) for package in PACKAGES for file in build(package)]

    with tempfile.TemporaryDirectory(prefix="vltava-search-") as scratch:
        simulations = find(binaries, arguments.names, Path(scratch))
        share = 1 if arguments.each else arguments.jobs / len(simulations)
        logs = Path(os.environ.get("CARGO_TARGET_DIR", TARGET)) / "tmp/search"
        search = Search(simulations, arguments.seed, arguments.minutes * 60 * share, arguments.timeout, logs)
        minutes = search.seconds_each * len(simulations) / arguments.jobs / 60
        print(f"searching {len(simulations)} simulations for {minutes:.3g} min, {arguments.jobs} at a time", flush=True)
        try:
            search.run(arguments.jobs)
        finally:
            print(search.summary(), flush=True)
    return 1 if any(it.failed for it in simulations) else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
