"""Runs suites side by side, and judges each by its report and its exit code."""

import os
import tempfile
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from harness.environment import CACHE, ROOT
from harness.server import log_tail
from runner import frameworks, processes
from runner.catalog import Suite
from runner.junit import Case, Result, Status

# Suites wait longer than they compute, so two run on each core, and one more. Each may need a gigabyte of memory.
LANES = min(2 * processes.cores() + 1, 6)


@dataclass
class Job:
    """One process of a suite."""

    suite: Suite
    shard: int = 1

    @property
    def name(self) -> str:
        return self.suite.name if self.suite.shards == 1 else f"{self.suite.name}-{self.shard}"


def run_job(job: Job, env: Mapping[str, str], is_short: bool = False) -> Result:
    suite = job.suite
    log = CACHE / f"logs/{job.name}.log"
    log.parent.mkdir(parents=True, exist_ok=True)
    log.unlink(missing_ok=True)
    started = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="reports-") as reports:
        invocation = frameworks.invocation(suite, is_short, job.shard, Path(reports))
        variables = {**env, **suite.env, "SUITE": suite.name}
        ended = processes.run(invocation.command, invocation.folder, variables, log, suite.limit, invocation.stdout)
        result = Result(suite.name, invocation.read(), time.monotonic() - started, ended.cpu_seconds)
        if invocation.stdout:
            log.write_bytes(log.read_bytes() + invocation.stdout.read_bytes())
    # A selection of tests can leave a shard empty. `merge` fails a suite whose shards are all empty.
    is_empty_shard = suite.shards > 1 and ended.code == frameworks.PYTEST_FOUND_NO_TESTS
    if ended.problem and not is_empty_shard and (ended.code is None or not result.having(Status.FAILED)):
        result.cases.append(Case("suite", Status.FAILED, f"{ended.problem}\n{log_tail(log, 8)}", log_tail(log, 80)))
    if suite.runner == "benchmark" and not ended.problem:
        result.cases.append(Case("benchmark", seconds=result.seconds))
        print(log.read_text(errors="replace").partition("\n")[2], flush=True)
    counts = ", ".join(f"{len(result.having(status))} {status.name.lower()}" for status in Status)
    lines = [f"{job.name:18} {counts} in {result.seconds:.0f} s"]
    if result.having(Status.FAILED):
        lines += [f"  the end of {os.path.relpath(log, ROOT)}:", log_tail(log, 80)]
    print("\n".join(lines) + "\n", end="", flush=True)
    return result


def merge(suite: Suite, shards: list[Result]) -> Result:
    cases = [case for shard in shards for case in shard.cases]
    if all(case.status is Status.SKIPPED for case in cases):
        cases.append(Case("suite", Status.FAILED, "ran no test"))
    return Result(suite.name, cases, sum(it.seconds for it in shards), sum(it.cpu_seconds for it in shards))


def schedule(suites: list[Suite], is_short: bool) -> list[list[Job]]:
    """Series of jobs, the longest first, so that no long one runs alone at the end."""
    jobs = [Job(suite, shard) for suite in suites for shard in range(1, suite.shards + 1)]
    # The suites of the common broker see each other's quotas, topics and groups. The tests of --short do not.
    common = [job for job in jobs if job.suite.common_broker and not is_short]
    series = [common, *([job] for job in jobs if job not in common)]
    return sorted(series, key=lambda some: -sum(job.suite.seconds / job.suite.shards for job in some))


def run_suites(suites: list[Suite], env: Mapping[str, str], is_short: bool) -> list[Result]:
    # A benchmark needs the machine for itself.
    has_benchmark = any(suite.runner == "benchmark" for suite in suites)
    with ThreadPoolExecutor(1 if has_benchmark else LANES) as pool:
        try:
            series = pool.map(lambda jobs: [run_job(job, env, is_short) for job in jobs], schedule(suites, is_short))
            results = [result for some in series for result in some]
        except BaseException:
            processes.interrupt()
            raise
    return [merge(suite, [result for result in results if result.suite == suite.name]) for suite in suites]
