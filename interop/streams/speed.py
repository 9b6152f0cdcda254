"""Measures the Streams library beside Kafka Streams, and prints Markdown tables.

    interop/run streams-speed
    STREAMS_SPEED_SCALE=0.1 STREAMS_SPEED_ROWS=word-count,start interop/run streams-speed

interop/README.md describes the method. CPU time and memory are those of the application's process, from /proc.
"""

import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Mapping
from contextlib import closing
from pathlib import Path
from typing import NamedTuple, Self

from harness.cluster import Cluster, cluster
from harness.environment import CACHE, ROOT
from harness.expectations import expect
from harness.topics import consumer, position
from harness.waiting import wait_for
from streams.brokers import PARTITIONS, create_topics, group_consumer, group_lag
from streams.programs import Instance, arguments, java, package

SCALE = float(os.environ.get("STREAMS_SPEED_SCALE") or 1)
RUN_TIMEOUT_SECONDS = 600
# Of the JVM's collectors, the serial one takes the least CPU time and memory. The heap is a tight fit.
JVM = ("-Xmx256m", "-XX:+UseSerialGC")
# Java gets the library's larger batches. As a static member, it need not wait for its session timeout after a crash.
JAVA_SETTINGS = {"producer.batch.size": 131072, "consumer.group.instance.id": "only"}
AT_LEAST_ONCE = {"processing.guarantee": "at_least_once", "commit.interval.ms": 5000}
EXACTLY_ONCE = {"processing.guarantee": "exactly_once_v2", "commit.interval.ms": 100}
# A multiple of the window size, early enough that no generated timestamp is in the future.
START_MS = (int(time.time()) // 3600 - 6) * 3600_000
STARTS = 3
PROBES = 100


def scaled(count: int) -> int:
    return max(int(count * SCALE), 1000)


class Throughput(NamedTuple):
    title: str
    topology: str
    keys: int
    # The number of input records that are measured. Half as many come before them, as a warm-up.
    inputs: int
    records_per_input: int = 1
    has_targets: bool = True


THROUGHPUT = {
    "word-count": Throughput("Word count", "word-count", 10_000, scaled(1_000_000), 10),
    "windowed-count": Throughput("Windowed count", "windowed-count", 10_000, scaled(4_000_000)),
    "join": Throughput("Stream–table join", "join", 10_000, scaled(4_000_000)),
    "large-join": Throughput("Join with a table larger than the cache", "join", scaled(500_000), scaled(1_000_000),
                             has_targets=False),
}
RECOVERY_ROWS, RECOVERY_ROW_BYTES = scaled(1_000_000), 1004
# With the first number of keys, the stores are almost empty.
FLAT_ROWS = [1000, scaled(400_000), scaled(400_000) * 10]
# The sum of the defaults of the three keys `statestore.*.bytes`.
BUDGET_MB = (10 + 32 + 64) * 2**20 / 1e6
GROUPS = [*THROUGHPUT, "start", "recovery", "flat"]
CHOSEN = (os.environ.get("STREAMS_SPEED_ROWS") or ",".join(GROUPS)).split(",")


class Bench:
    """The broker and the two programs. The Rust program also generates all input and checks all output."""

    def __init__(self, nodes: Cluster, rust: list[str], java: list[str]) -> None:
        self.nodes, self.rust, self.java = nodes, rust, java
        self.runs = self.verified = 0


class Run:
    """An application with new topics, and its one instance."""

    def __init__(self, bench: Bench, program: list[str], topology: str, settings: Mapping[str, object], keys: int,
                 row_bytes: int = 100) -> None:
        bench.runs += 1
        self.bench, self.nodes, self.topology, self.name = bench, bench.nodes, topology, f"run{bench.runs}"
        self.workload = {"workload.keys": keys, "workload.row.bytes": row_bytes, "workload.start.ms": START_MS}
        self.inputs = 0
        create_topics(self.nodes, self.name, "input", "rows", "output")
        own = JAVA_SETTINGS if program is bench.java else {}
        self.instance = Instance(self.nodes, program, topology, self.name, Path(program[0]).name, {**own, **settings})
        self.offsets = group_consumer(self.nodes, self.name)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.instance.close()
        self.offsets.close()
        shutil.rmtree(self.instance.state, ignore_errors=True)
        topics = [topic for topic in self.nodes.topics() if topic.startswith((f"{self.name}.", f"{self.name}-"))]
        for deleted in self.nodes.admin.delete_topics(topics).values():
            deleted.result()

    def tool(self, command: str, name: str, first: int, end: int) -> None:
        settings = {"bootstrap.servers": self.nodes.bootstrap, "application.id": self.name, **self.workload,
                    "workload.from": first, "workload.to": end}
        subprocess.run([*self.bench.rust, command, name, *arguments(settings)], check=True, timeout=RUN_TIMEOUT_SECONDS)

    def feed(self, count: int) -> None:
        self.tool("feed", self.topology, self.inputs, self.inputs + count)
        self.inputs += count

    def feed_rows(self, count: int) -> None:
        self.tool("feed", "rows", 0, count)

    def wait_for_commit(self) -> None:
        """Waits until the application has committed all of its input."""

        def is_committed(topic: str) -> bool:
            self.instance.check()
            return group_lag(self.offsets, topic) == 0

        repartitioned = [f"{self.name}-counts-repartition"] if self.topology == "word-count" else []
        for topic in [f"{self.name}.rows", f"{self.name}.input", *repartitioned]:
            wait_for(f"the commit of {topic}", lambda: is_committed(topic), RUN_TIMEOUT_SECONDS)  # noqa: B023

    def verify(self) -> None:
        self.wait_for_commit()
        self.tool("check", self.topology, 0, self.inputs)
        self.bench.verified += 1

    def seconds_to_results(self, count: int) -> float:
        """Starts the instance, and returns the time until a consumer has `count` new committed results."""
        with closing(consumer(self.nodes.brokers[0])) as reader:
            partitions = [position(f"{self.name}.output", number) for number in range(PARTITIONS)]
            reader.assign([position(it.topic, it.partition, reader.get_watermark_offsets(it)[1]) for it in partitions])
            # The end of each partition arrives as an event, so the consumer is fetching before the clock starts.
            expect(len(reader.consume(PARTITIONS, RUN_TIMEOUT_SECONDS)) == PARTITIONS, "the consumer did not start")
            started = time.monotonic()
            self.instance.spawn()
            while count > 0:
                message = reader.poll(1)
                count -= message is not None and not message.error()
                self.instance.check()
                expect(time.monotonic() - started < RUN_TIMEOUT_SECONDS, f"{self.instance.name} has no results")
            return time.monotonic() - started

    def proc(self, file: str) -> str:
        assert self.instance.process
        return Path(f"/proc/{self.instance.process.pid}/{file}").read_text()

    def cpu_seconds(self) -> float:
        user, system = self.proc("stat").rpartition(")")[2].split()[11:13]
        return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")

    def peak_megabytes(self) -> float:
        return int(self.proc("status").partition("VmHWM:")[2].split()[0]) * 1024 / 1e6


def throughput(bench: Bench, program: list[str], row: Throughput) -> tuple[float, float]:
    """Returns the records per CPU second for a backlog after the warm-up, and the peak memory."""
    with Run(bench, program, row.topology, AT_LEAST_ONCE, row.keys) as run:
        if row.topology == "join":
            run.feed_rows(row.keys)
        run.feed(row.inputs // 2)
        run.instance.start()
        run.wait_for_commit()
        run.instance.pause()
        run.feed(row.inputs)
        before = run.cpu_seconds()
        run.instance.resume()
        run.wait_for_commit()
        seconds, megabytes = run.cpu_seconds() - before, run.peak_megabytes()
        run.verify()
        return row.inputs * row.records_per_input / max(seconds, 0.01), megabytes


def start_seconds(bench: Bench, program: list[str]) -> float:
    """A new word count must also create its internal topics and its stores."""
    with Run(bench, program, "word-count", AT_LEAST_ONCE | {"commit.interval.ms": 100}, PROBES) as run:
        run.feed(PROBES)
        seconds = run.seconds_to_results(1)
        run.verify()
        return seconds


def recovery_seconds(bench: Bench, program: list[str]) -> float:
    """The instance is killed while it updates its table. Afterwards it must join events in every partition."""
    with Run(bench, program, "join", EXACTLY_ONCE, RECOVERY_ROWS, RECOVERY_ROW_BYTES) as run:
        run.feed_rows(RECOVERY_ROWS)
        run.instance.start()
        run.wait_for_commit()
        run.feed_rows(RECOVERY_ROWS // 500)
        run.instance.kill()
        run.feed(PROBES)
        seconds = run.seconds_to_results(PROBES)
        run.feed(RECOVERY_ROWS // 100)
        run.verify()
        return seconds


def table_megabytes(bench: Bench, rows: int) -> float:
    with Run(bench, bench.rust, "join", {}, rows) as run:
        run.feed_rows(rows)
        run.feed(FLAT_ROWS[1])
        run.instance.start()
        run.verify()
        return run.peak_megabytes()


def closing_megabytes(bench: Bench, rows: int) -> float:
    with Run(bench, bench.rust, "final-count", {}, rows) as run:
        run.feed_rows(rows)
        run.instance.start()
        outputs = [position(f"{run.name}.output", number) for number in range(PARTITIONS)]

        def has_closed() -> bool:
            run.instance.check()
            return bool(sum(run.offsets.get_watermark_offsets(it)[1] for it in outputs) >= rows)

        wait_for("the final results", has_closed, RUN_TIMEOUT_SECONDS)
        run.verify()
        return run.peak_megabytes()


def print_row(title: str, theirs: float, ours: float, ratio: float, targets: tuple[int, int] | None) -> None:
    target, stretch = (f"{it}x" for it in targets) if targets else ("", "")
    print(f"| {title} | {theirs:,.0f} | {ours:,.0f} | {ratio:.1f}x | {target} | {stretch} |", flush=True)


def print_times(bench: Bench, title: str, measure: Callable[[Bench, list[str]], float], repetitions: int,
                targets: tuple[int, int]) -> None:
    ours, theirs = (statistics.median(measure(bench, program) for _ in range(repetitions)) * 1000
                    for program in (bench.rust, bench.java))
    print_row(title, theirs, ours, theirs / ours, targets)


def print_comparison(bench: Bench) -> None:
    print("| Benchmark | Kafka Streams 4.3.1 | Vltava | Ratio | Target | Stretch |\n|---|--:|--:|--:|--:|--:|")
    for row in [row for name, row in THROUGHPUT.items() if name in CHOSEN]:
        (ours, our_memory), (theirs, their_memory) = (throughput(bench, it, row) for it in (bench.rust, bench.java))
        print_row(f"{row.title}, records per CPU second", theirs, ours, ours / theirs,
                  (5, 20) if row.has_targets else None)
        print_row(f"{row.title}, peak memory, MB", their_memory, our_memory, their_memory / our_memory,
                  (5, 15) if row.has_targets else None)
    if "start" in CHOSEN:
        print_times(bench, "Start to first result, ms", start_seconds, STARTS, (10, 50))
    if "recovery" in CHOSEN:
        title = f"Back to processing after SIGKILL with {RECOVERY_ROWS * RECOVERY_ROW_BYTES / 1e9:.2g} GB of state, ms"
        print_times(bench, title, recovery_seconds, 1, (10, 100))
    print()


def print_growth(bench: Bench) -> None:
    keys = "".join(f" {rows:,} keys |" for rows in FLAT_ROWS)
    print(f"| Vltava's peak memory, MB |{keys} Stores' budget |\n|---|--:|--:|--:|--:|")
    for title, measure in [("Table on disk", table_megabytes), ("One window of each key closes", closing_megabytes)]:
        empty, few, many = (measure(bench, rows) for rows in FLAT_ROWS)
        print(f"| {title} | {empty:.0f} | {few:.0f} | {many:.0f} | {BUDGET_MB:.0f} |", flush=True)
    print()


def release_build() -> list[str]:
    if built := os.environ.get("STREAMS_PROGRAM"):
        return [built]
    return package(CACHE / "streams-package", f'path = "{ROOT / "crates/streams/streams"}"', "release")


def main() -> None:
    if not set(CHOSEN) <= set(GROUPS):
        sys.exit(f"FAILED STREAMS_SPEED_ROWS takes a list of {', '.join(GROUPS)}")
    rust = release_build()
    # The broker's disk is not what is measured.
    settings = {"vltava.durability": "kafka", "log.segment.delete.delay.ms": 0}
    with (tempfile.TemporaryDirectory(prefix="streams-speed-") as folder,
          cluster("speed", Path(folder), settings) as nodes):
        bench = Bench(nodes, rust, java(Path(folder), JVM))
        if set(CHOSEN) != {"flat"}:
            print_comparison(bench)
        if "flat" in CHOSEN:
            print_growth(bench)
        print(f"measured, with the output of {bench.verified} runs verified")


if __name__ == "__main__":
    main()
