"""Measures `vltava sql` against its targets, on one node.

- A grouped sum over JSON records, against `vltava consume` piped into DuckDB. The figures are the CPU time and the
  peak memory of the clients, the best of three runs. Target: twice DuckDB's pipeline, and 100 MB.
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

SALES = 1_000_000
FRAUD_RATE, FRAUD_SECONDS, CARDS = 10_000, 30, 100_000
PARTITIONS = 3
SUM = "SELECT product, sum(cents) FROM {} GROUP BY 1"
DUCKDB = f"""import duckdb
duckdb.sql('''{SUM.format('read_ndjson("/dev/stdin", columns={product: "TEXT", cents: "BIGINT"})')}''').fetchall()"""
FRAUD = """SELECT count(*) FROM payments p JOIN withdrawals w USING (_key) LEFT JOIN "holders@latest" h USING (_key)
WHERE p.country <> w.country AND abs(p._timestamp - w._timestamp) <= 5000 AND (p._new OR w._new) AND h._value <> ''"""


def measure(*pipeline: Sequence[str]) -> tuple[float, float, float]:
    """The wall seconds, the CPU seconds and the peak megabytes of a pipeline."""
    started = time.monotonic()
    processes: list[subprocess.Popen[bytes]] = []
    for command in pipeline:
        output = subprocess.DEVNULL if command is pipeline[-1] else subprocess.PIPE
        source = processes[-1].stdout if processes else subprocess.DEVNULL
        processes.append(subprocess.Popen(command, stdin=source, stdout=output, stderr=subprocess.DEVNULL))

    cpu_seconds = megabytes = 0.0
    for process in processes:
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = status
        expect(status == 0, f"{process.args!r} failed")
        cpu_seconds += usage.ru_utime + usage.ru_stime
        megabytes += usage.ru_maxrss / 1000
    return time.monotonic() - started, cpu_seconds, megabytes


def best(*pipeline: Sequence[str]) -> tuple[float, ...]:
    return tuple(map(min, zip(*(measure(*pipeline) for _ in range(3)), strict=True)))


def fill(sql: Sql) -> None:
    chance = random.Random(1)
    sale = '{{"product":"product-{}","cents":{},"shop":"prague","note":"a line of text that no query uses"}}'
    sales = (sale.format(chance.randrange(100), chance.randrange(10_000)) for _ in range(SALES))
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
        _, own, megabytes = best(sql.command(SUM.format("sales")))
        _, peer, _ = best([str(VLTAVA), "consume", "sales", "-b", sql.node.address], [sys.executable, "-c", DUCKDB])
        print(f"sum of {SALES} records: {own:.2f} CPU s, {own / peer:.2f} of the pipeline's; {megabytes:.0f} MB")
        print(f"LIMIT 10: {best(sql.command('SELECT * FROM sales LIMIT 10'))[0]:.3f} s")

        steps = ["--every", "1s", "--window", "7s", "--from", "earliest", "--count"]
        # The first seven windows are not full, and the first run reads the holders.
        first, all_steps = (best(sql.command(FRAUD, *steps, str(count)))[1] for count in (7, FRAUD_SECONDS))
        print(f"fraud query: {(all_steps - first) / (FRAUD_SECONDS - 7):.2f} CPU s for each second of records")


if __name__ == "__main__":
    main()
