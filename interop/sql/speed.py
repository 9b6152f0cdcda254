"""Measures `vltava sql` against its targets, on one node.

- A grouped sum over JSON records, against `vltava consume` piped into DuckDB. The figures are the clients' CPU time,
  the best of three runs, and the query's peak memory. Target: twice DuckDB's pipeline, and 100 MB.
- The same sum over Avro records, and one over their decimals by the day of their timestamps. They have no target.
- `LIMIT 10` on the same topic, in wall time. Target: 0.2 s.
- The demo's fraud query over a backlog of 10,000 records a second in each topic. Below one CPU second for each second
  of records, it keeps up on one core. It then reports that long after a step is due, which is a second after its end.
"""

import json
import os
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from harness.environment import VLTAVA
from harness.expectations import expect
from harness.topics import create_topic
from sql.support import START_MS, Record, Sql, running

SALES, PRODUCTS = 1_000_000, 100
FRAUD_RATE, FRAUD_SECONDS, CARDS = 10_000, 30, 100_000
PARTITIONS = 3
SUM = "SELECT product, sum(cents) FROM {} GROUP BY 1"
PIPED = SUM.format("read_ndjson('/dev/stdin', columns={product: 'TEXT', cents: 'BIGINT'})")
DUCKDB = f"import duckdb; assert len(duckdb.sql({PIPED!r}).fetchall()) == {PRODUCTS}"
TYPED_SUM = "SELECT substr(at, 1, 10), sum(price) FROM typed GROUP BY 1"
SALE_FIELDS = {"product": "string", "cents": "long", "shop": "string", "note": "string"}
TYPED_FIELDS = {"price": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
                "at": {"type": "long", "logicalType": "timestamp-millis"}, "shop": "string", "note": "string"}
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


def fill_avro(sql: Sql, file: Path, topic: str, fields: Mapping[str, object], values: Iterable[str]) -> None:
    members = [{"name": name, "type": kind} for name, kind in fields.items()]
    file.write_text(json.dumps({"type": "record", "name": "Sale", "fields": members}))
    create_topic(sql.node, topic, PARTITIONS)
    command = [str(VLTAVA), "produce", topic, "--schema", str(file), "--registry", sql.registry, "-b", sql.node.address]
    subprocess.run(command, input="\n".join(values), text=True, check=True, stderr=subprocess.DEVNULL)


def fill(sql: Sql, folder: Path) -> None:
    chance = random.Random(1)
    sale = '{{"product":"product-{}","cents":{},"shop":"prague","note":"a line of text that no query uses"}}'
    sales = [sale.format(chance.randrange(PRODUCTS), chance.randrange(10_000)) for _ in range(SALES)]
    sql.fill("sales", (Record(None, it, START_MS, index % PARTITIONS) for index, it in enumerate(sales)), PARTITIONS)
    fill_avro(sql, folder / "sale.avsc", "avro", SALE_FIELDS, sales)
    typed = '{{"price":{:.2f},"at":{},"shop":"prague","note":"a line of text that no query uses"}}'
    fill_avro(sql, folder / "typed.avsc", "typed", TYPED_FIELDS,
              (typed.format(it % 10_000 / 100, START_MS + it * 10_000) for it in range(SALES)))
    sql.fill("holders", (Record(str(card), f"holder-{card}") for card in range(CARDS)))
    abroad, at_home = (f'{{"country":"{country}","cents":1}}' for country in ("AU", "CZ"))
    for topic in ("payments", "withdrawals"):
        sql.fill(topic, (Record(str(chance.randrange(CARDS)), abroad if it % 100 == 0 else at_home,
                                START_MS + it * 1000 // FRAUD_RATE, it % PARTITIONS)
                         for it in range(FRAUD_RATE * FRAUD_SECONDS)), PARTITIONS)


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="sql-") as folder, running(Path(folder)) as sql:
        fill(sql, Path(folder))
        _, own = best(sql.command(SUM.format("sales")))
        megabytes = peak_megabytes(sql.command(SUM.format("sales")))
        _, peer = best([str(VLTAVA), "consume", "sales", "-b", sql.node.address], [sys.executable, "-c", DUCKDB])
        print(f"sum of {SALES} records: {own:.2f} CPU s, {own / peer:.2f} of the pipeline's (target: 2)")
        print(f"its memory: {megabytes:.0f} MB (target: 100)")
        for name, text in [("the same sum in Avro", SUM.format("avro")), ("Avro's decimals by day", TYPED_SUM)]:
            _, seconds = best(sql.command(text))
            print(f"{name}: {seconds:.2f} CPU s, {seconds / own:.2f} of JSON's")
        print(f"LIMIT 10: {best(sql.command('SELECT * FROM sales LIMIT 10'))[0]:.3f} s (target: 0.2)")

        steps = ["--every", "1s", "--window", "7s", "--from", "earliest", "--count"]
        # The first seven windows are not full, and the first run reads the holders.
        first, all_steps = (best(sql.command(FRAUD, *steps, str(count)))[1] for count in (7, FRAUD_SECONDS))
        per_second = (all_steps - first) / (FRAUD_SECONDS - 7)
        print(f"fraud query: {per_second:.2f} CPU s for each second of records (target: 1)")


if __name__ == "__main__":
    main()
