"""A word count under test: its input, its instances, and its committed results."""

import random
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from typing import Any, Self

import confluent_kafka

from harness.cluster import Cluster
from harness.expectations import expect
from harness.topics import Reader, command
from harness.waiting import TIMEOUT_SECONDS, outlasting, wait_for
from streams.brokers import PARTITIONS, create_topics, topic_reader
from streams.programs import Instance

WORDS = [letter * length for letter in "abcdefghijklmnopqrstuvwxyz" for length in range(1, 9)]
WORDS_PER_LINE = 5
TIMESTAMP_MS = int(time.time() * 1000)
EXACTLY_ONCE = {"processing.guarantee": "exactly_once_v2"}
# For a group with `brokers.SHORT_SESSIONS`. Only a classic group takes its timeouts from the client.
SHORT_TIMEOUTS = {"transaction.timeout.ms": outlasting(3000), "session.timeout.ms": outlasting(3000),
                  "heartbeat.interval.ms": 300}

Results = dict[bytes, list[int]]


class WordCount:
    """An application with new topics. `topology` is `word-count` or `counts-and-sums`."""

    def __init__(self, cluster: Cluster, name: str, topology: str) -> None:
        self.cluster, self.name, self.topology = cluster, name, topology
        self.lines: list[str] = []
        self.random = random.Random(name)
        self.instances: list[Instance] = []
        self.send_errors: list[Any] = []
        create_topics(cluster, name, "input", "output", "sums")
        self.producer = confluent_kafka.Producer(cluster.client_settings | {"enable.idempotence": True})
        self.stack = ExitStack()
        self.output = self.stack.enter_context(topic_reader(cluster, f"{name}.output"))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stack.close()

    def start(self, program: list[str], name: str, settings: Mapping[str, object]) -> Instance:
        instance = Instance(self.cluster, program, self.topology, self.name, name, settings)
        self.instances.append(self.stack.enter_context(instance))
        return instance

    def send(self, lines: list[str]) -> None:
        for line in lines:
            self.producer.produce(f"{self.name}.input", line, partition=len(self.lines) % PARTITIONS,
                                  timestamp=TIMESTAMP_MS, on_delivery=lambda error, _: self.send_errors.append(error))
            self.lines.append(line)
        self.producer.poll(0)

    def send_random(self, count: int) -> None:
        self.send([" ".join(self.random.choices(WORDS, k=WORDS_PER_LINE)) for _ in range(count)])

    def flush(self) -> None:
        expect(self.producer.flush(TIMEOUT_SECONDS) == 0 and not any(self.send_errors), "some input was not written")

    def check_instances(self) -> None:
        for instance in self.instances:
            instance.check()

    def wait(self, what: str, holds: Callable[[], object]) -> None:
        """Waits for a condition, and fails at once if an instance has exited."""

        def query() -> object:
            self.check_instances()
            return holds()

        wait_for(f"{what} in {self.name}", query)

    def counts(self) -> Counter[bytes]:
        """How often each word was sent."""
        return Counter(" ".join(self.lines).encode().split())

    def wait_for_counts(self) -> None:
        """Waits until the last result of each word is its number of occurrences."""
        self.flush()
        expected = self.counts()
        self.wait("the counts", lambda: {word: it[-1] for word, it in results(self.output).items()} == expected)

    def group(self) -> list[str]:
        """The type, the protocol and the state of the application's group."""
        rows = [line.split() for line in command(self.cluster.brokers[0], "groups", "list").splitlines()]
        return next((row[1:] for row in rows if row[:1] == [self.name]), [])


def results(reader: Reader) -> Results:
    """The numbers that each key has had so far, in order."""
    numbers = defaultdict(list)
    for record in reader.read():
        numbers[record.key or b""].append(int.from_bytes(record.value or b"", "big"))
    return numbers


def final_results(run: WordCount) -> tuple[Results, dict[bytes, int]]:
    """Finishes a run of `counts-and-sums`. Returns all counts and the last sums, after checking both."""
    run.flush()
    counts = run.counts()
    run.wait("a result for each word", lambda: len(run.output.read()) >= counts.total())
    expected: Counter[bytes] = Counter()
    for word, count in counts.items():
        expected[b"%d" % len(word)] += count * (count + 1) // 2
    with topic_reader(run.cluster, f"{run.name}.sums") as reader:

        def sums() -> dict[bytes, int]:
            # A key ends with the start of its window.
            return {key[:-8]: numbers[-1] for key, numbers in results(reader).items()}

        run.wait("the sums", lambda: sum(sums().values()) >= expected.total())
        for instance in run.instances:
            instance.stop()
        reader.read_to_end()
        run.output.read_to_end()
        found = results(run.output)
        for word in counts | Counter(found.keys()):
            numbers = found[word]
            expect(numbers == list(range(1, counts[word] + 1)), f"{word!r} occurs {counts[word]} times: {numbers}")
        expect(sums() == expected, f"the sums are {sums()}, not {expected}")
        return found, sums()
