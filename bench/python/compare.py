"""Records per CPU second of Streams for Python, Quix Streams and Faust, on one broker. Start it with `run`.

Each application is one process on one partition. After a warm-up, it is paused while a backlog is written. A round
counts the CPU time of all its threads until the last result is in the output topic, and then checks every result.
The records are about 110 bytes of JSON with 1,000 keys. The filter passes half. A window has 10 records of each key.
"""

import argparse
import json
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from importlib.metadata import version

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from vltava_streams import KafkaBroker

import applications
from applications import WINDOW_MS

KEYS = 1000
# Records are 1 ms apart, so a window has 10,000. The faster library gets more, so that its CPU time can be measured.
WINDOWS_PER_ROUND = {"vltava": 40, "quix": 5, "faust": 1}
TIMEOUT_SECONDS = 120
ORDER = b'{"id":%d,"customer":"customer-%d","status":"%s","cents":%d,"quantity":3,"currency":"EUR","channel":"web"}'
ROWS = [
    ("Filter and map, functions", "filter", "", "8x"),
    ("Filter and map, expressions", "filter", "-expressions", ""),
    ("Windowed aggregation, functions", "window", "", "10x"),
    ("Windowed aggregation, expressions", "window", "-expressions", "30x"),
]


def cents(index: int) -> int:
    return 100 + index * 7919 % 9973


class Run:
    """One application with its topics."""

    def __init__(self, broker: KafkaBroker, library: str, workload: str, folder: str) -> None:
        self.name, self.workload, self.servers = f"{library}-{workload}", workload, broker.bootstrap_servers
        self.sent = self.received = 0
        self.start_ms = (int(time.time()) // 3600 - 6) * 3_600_000
        for end in ("in", "out"):
            broker.create_topic(f"{self.name}-{end}")
        self.output = TopicPartition(f"{self.name}-out", 0, 0)
        command = [sys.executable, applications.__file__, library, workload, self.servers, self.name]
        self.process = subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL)
        self.producer = Producer({"bootstrap.servers": self.servers, "queue.buffering.max.messages": 0})
        self.consumer = Consumer({"bootstrap.servers": self.servers, "group.id": "bench", "fetch.wait.max.ms": 10,
                                  "enable.auto.commit": False, "fetch.queue.backoff.ms": 10})

    def cpu_seconds(self) -> float:
        # The id that Linux's clock_getcpuclockid returns.
        return time.clock_gettime(~self.process.pid << 3 | 2)

    def round(self, records: int) -> float:
        """Returns the records per CPU second."""
        indexes, topic = range(self.sent, self.sent + records), f"{self.name}-in"
        expected = self.expected(indexes)
        self.process.send_signal(signal.SIGSTOP)
        for index in indexes:
            value = ORDER % (index, index % KEYS, b"paid" if index % 2 else b"open", cents(index))
            self.producer.produce(topic, value, b"customer-%d" % (index % KEYS), timestamp=self.start_ms + index)
        self.producer.flush()
        before, deadline = self.cpu_seconds(), time.monotonic() + TIMEOUT_SECONDS
        self.process.send_signal(signal.SIGCONT)
        while self.consumer.get_watermark_offsets(self.output)[1] < self.received + len(expected):
            if self.process.poll() is not None or time.monotonic() > deadline:
                sys.exit(f"{self.name} has exited or timed out")
            time.sleep(0.02)
        seconds = self.cpu_seconds() - before
        if sorted(self.read(len(expected))) != sorted(expected):
            sys.exit(f"{self.name} has written wrong results")
        self.sent, self.received = indexes.stop, self.received + len(expected)
        return records / seconds

    def expected(self, indexes: range) -> list[tuple[int, int]]:
        if self.workload == "filter":
            return [(index, 3 * cents(index)) for index in indexes if index % 2]
        closed = range(indexes.start // WINDOW_MS, indexes.stop // WINDOW_MS)
        groups = [range(it * WINDOW_MS + key, (it + 1) * WINDOW_MS, KEYS) for it in closed for key in range(KEYS)]
        return [(len(group), sum(map(cents, group))) for group in groups]

    def read(self, count: int) -> list[tuple[int, int]]:
        self.consumer.assign([TopicPartition(self.output.topic, 0, self.received)])
        messages = self.consumer.consume(count, TIMEOUT_SECONDS)
        rows = json.loads(b"[%s]" % b",".join(message.value() or b"" for message in messages))
        self.consumer.unassign()
        first, second = ("id", "total") if self.workload == "filter" else ("orders", "cents")
        # Quix puts a reduced value into the member `value`.
        return [(row[first], row[second]) for row in (row.get("value", row) for row in rows)]

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        self.consumer.close()
        admin = AdminClient({"bootstrap.servers": self.servers})
        for deletion in admin.delete_topics([f"{self.name}-in", self.output.topic]).values():
            deletion.result()


def measure(broker: KafkaBroker, library: str, workload: str, rounds: int, shrink: int) -> float:
    records = max(1, WINDOWS_PER_ROUND[library.partition("-")[0]] // shrink) * WINDOW_MS
    with tempfile.TemporaryDirectory() as folder:
        run = Run(broker, library, workload, folder)
        try:
            # Each round ends with one record of each key in a new window, which closes the previous one.
            run.round(WINDOW_MS + KEYS)
            rates = [run.round(records) for _ in range(rounds)]
        finally:
            run.close()
    print(f"{run.name}:", *(f"{rate:,.0f}" for rate in rates), file=sys.stderr)
    return statistics.median(rates)


def first_record_ms() -> float:
    """From no broker to the acknowledgement of a record in a new topic."""
    start = time.perf_counter()
    with KafkaBroker() as broker:
        broker.create_topic("first")
        broker.produce("first", b"record")
        return (time.perf_counter() - start) * 1000


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--shrink", type=int, default=1)
    options = parser.parse_args()
    starts = [first_record_ms() for _ in range(21)]
    lines = ["| Records per CPU second | Vltava | Quix Streams | Faust | Against Quix | Target |", "|---|" + "--:|" * 5]
    with KafkaBroker({"group.streams.heartbeat.interval.ms": 5000}) as broker:
        for title, workload, style, target in ROWS:
            libraries = [f"vltava{style}", f"quix{style}"] + ([] if style else ["faust"])
            rates = [measure(broker, library, workload, options.rounds, options.shrink) for library in libraries]
            cells = [*(f"{rate:,.0f}" for rate in rates), ""][:3]
            lines.append(f"| {title} | {' | '.join(cells)} | {rates[0] / rates[1]:.1f}x | {target} |")
    print(*lines, sep="\n")
    print(f"\nPython {sys.version.split()[0]}, Quix Streams {version('quixstreams')}, "
          f"Faust {version('faust-streaming')}; medians of {options.rounds} rounds.")
    print(f"`kafka_broker` acknowledges a first record after {statistics.median(starts):.1f} ms (target 100), "
          f"and after {starts[0]:.1f} ms the first time in a process.")


if __name__ == "__main__":
    main()
