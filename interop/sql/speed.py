"""Measures `vltava sql` against its targets, on one node.

- A grouped sum over JSON records, against `vltava consume` piped into DuckDB. The figures are the clients' CPU time,
  the best of three runs, and the query's peak memory. Target: twice DuckDB's pipeline, and 100 MB.
- `LIMIT 10` on the same topic, in wall time. Target: 0.2 s.
- The demo's fraud query over a backlog of 10,000 records a second in each topic. Below one CPU second for each second
  of records, it keeps up on one core. It then reports that long after a step is due, which is a second after its end.
"""

import os
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from harness.environment import VLTAVA
from harness.expectations import expect
from sql.support import START_MS, Record, Sql, running

SALES, PRODUCTS = 1_000_000, 100
FRAUD_RATE, FRAUD_SECONDS, CARDS = 10_000, 30, 100_000
PARTITIONS = 3
SUM = "SELECT product, sum(cents) FROM {} GROUP BY 1"
PIPED = SUM.format("read_ndjson('/dev/stdin', columns={product: 'TEXT', cents: 'BIGINT'})")
DUCKDB = f"import duckdb; assert len(duckdb.sql({PIPED!r}).fetchall()) == {PRODUCTS}"
# Linux counts the memory of a parent in its child's peak, so a small process starts the command.
PEAK_KILOBYTES = """import resource, subprocess, sys
subprocess.run(sys.argv[1:], stdout=subprocess.DEVNULL, check=True)
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)"""
FRAUD = """SELECT count(*) FROM payments p JOIN withdrawals w USING (_key) LEFT JOIN "holders@latest" h USING (_key)
WHERE p.country <> w.country AND abs(p._timestamp - w._timestamp) <= 5000 AND (p._new OR w._new) AND h._value <> ''"""


def measure(*pipeline: Sequence[str]) -> tuple[float, float]:
    """The wall seconds and the CPU seconds of a pipeline."""
    started = time.monotonic()
    processes: list[subprocess.Popen[bytes]] = []
    cpu_seconds = 0.0
    with tempfile.TemporaryFile() as errors:
        for command in pipeline:
            output = subprocess.DEVNULL if command is pipeline[-1] else subprocess.PIPE
            source = processes[-1].stdout if processes else None
            processes.append(subprocess.Popen(command, stdin=source or subprocess.DEVNULL, stdout=output,
                                              stderr=errors))
            # Otherwise the writer would wait for ever after its reader has failed.
            if source:
                source.close()

        for process in processes:
            _, process.returncode, usage = os.wait4(process.pid, 0)
            cpu_seconds += usage.ru_utime + usage.ru_stime
        errors.seek(0)
        expect(not any(it.returncode for it in processes), f"{pipeline} failed: {errors.read().decode()}")
    return time.monotonic() - started, cpu_seconds


def peak_megabytes(command: Sequence[str]) -> float:
    return int(subprocess.check_output([sys.executable, "-c", PEAK_KILOBYTES, *command])) * 1024 / 1e6


def best(*pipeline: Sequence[str]) -> tuple[float, ...]:
    return tuple(map(min, zip(*(measure(*pipeline) for _ in range(3)), strict=True)))


def fill(sql: Sql) -> None:
    chance = random.Random(1)
    sale = '{{"product":"product-{}","cents":{},"shop":"prague","note":"a line of text that no query uses"}}'
    sales = (sale.format(chance.randrange(PRODUCTS), chance.randrange(10_000)) for _ in range(SALES))
    sql.fill("sales", (Record(None, it, START_MS, index % PARTITIONS) for index, it in enumerate(sales)), PARTITIONS)
    sql.fill("holders", (Record(str(card), f"holder-{card}") for card in range(CARDS)))
    abroad, at_home = (f'{{"country":"{country}","cents":1}}' for country in ("AU", "CZ"))
    for topic in ("payments", "withdrawals"):
        sql.fill(topic, (Record(str(chance.randrange(CARDS)), abroad if it % 100 == 0 else at_home,
                                START_MS + it * 1000 // FRAUD_RATE, it % PARTITIONS)
                         for it in range(FRAUD_RATE * FRAUD_SECONDS)), PARTITIONS)


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="sql-") as folder, running(Path(folder)) as sql:
        fill(sql)
        _, own = best(sql.command(SUM.format("sales")))
        megabytes = peak_megabytes(sql.command(SUM.format("sales")))
        _, peer = best([str(VLTAVA), "consume", "sales", "-b", sql.node.address], [sys.executable, "-c", DUCKDB])
        print(f"sum of {SALES} records: {own:.2f} CPU s, {own / peer:.2f} of the pipeline's (target: 2)")
        print(f"its memory: {megabytes:.0f} MB (target: 100)")
        print(f"LIMIT 10: {best(sql.command('SELECT * FROM sales LIMIT 10'))[0]:.3f} s (target: 0.2)")

        steps = ["--every", "1s", "--window", "7s", "--from", "earliest", "--count"]
        # The first seven windows are not full, and the first run reads the holders.
        first, all_steps = (best(sql.command(FRAUD, *steps, str(count)))[1] for count in (7, FRAUD_SECONDS))
        per_second = (all_steps - first) / (FRAUD_SECONDS - 7)
        print(f"fraud query: {per_second:.2f} CPU s for each second of records (target: 1)")


if __name__ == "__main__":
    main()
