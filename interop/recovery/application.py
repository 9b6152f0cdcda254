"""One application with every kind of state: Avro jobs in a queue with dead letters, and a Connect pipeline that feeds
an exactly-once Streams job.

    lines.txt -> source connector -> words.input -> Kafka Streams -> words.output
                                                 -> sink connector -> copy.txt
    jobs (Avro) -> share group -> done, or dlq.jobs
"""

import json
import shutil
import threading
import urllib.request
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from harness.cluster import Cluster
from harness.environment import VLTAVA
from harness.expectations import expect
from harness.server import Server, write_properties
from harness.topics import Reader
from harness.waiting import TIMEOUT_SECONDS, wait_for
from mirrors.support import vltava
from recovery.jobs import Queue
from streams.programs import Instance
from streams.words import EXACTLY_ONCE, SHORT_TIMEOUTS, Results, results

STRINGS = "org.apache.kafka.connect.storage.StringConverter"
CONNECTORS = {
    "lines": {"connector.class": "file-source", "file": "lines.txt", "topic": "words.input"},
    "copy": {"connector.class": "file-sink", "file": "copy.txt", "topics": "words.input"},
}


class Application:
    """It remembers what it has written and processed, in whichever cluster."""

    def __init__(self, folder: Path, streams: list[str]) -> None:
        self.folder = folder
        self.streams = streams
        self.starts = 0
        self.lines: list[str] = []
        # Lines that were written while a cluster was lost.
        self.at_risk: set[str] = set()
        self.queue = Queue(folder)
        self.job: Instance | None = None
        (folder / "lines.txt").touch()

    def install(self, nodes: Cluster, topic_configs: str = "") -> None:
        for topic in ("words.input", "words.output"):
            vltava(nodes, f"topics create {topic} {topic_configs}")
        self.queue.install(nodes, topic_configs)

    @contextmanager
    def running(self, nodes: Cluster, after_loss: bool = False) -> Iterator[None]:
        """Runs the worker and the Streams job. Only the first start creates the connectors."""
        self.starts += 1
        worker = Server(f"{nodes.name}-worker-{self.starts}", self.folder)
        file = write_properties(self.folder / "worker.properties", {
            "bootstrap.servers": nodes.bootstrap, "listeners": f"http://{worker.address}",
            "key.converter": STRINGS, "value.converter": STRINGS,
            "offset.storage.partitions": 1, "status.storage.partitions": 1,
        })
        worker.command = [str(VLTAVA), "connect-distributed", str(file)]
        job = Instance(nodes, self.streams, "word-count", "words", str(self.starts), EXACTLY_ONCE | SHORT_TIMEOUTS)
        self.job = job
        with worker, closing(job.spawn()):
            for name in CONNECTORS if self.starts == 1 else ():
                create_connector(worker.address, name)
            if after_loss:
                accept_loss(worker.address)
            yield
            # After the loss of their cluster, the programs are killed.
            if nodes.brokers[0].process:
                job.stop()
                worker.stop()
        shutil.rmtree(job.state, ignore_errors=True)

    def write_lines(self, count: int) -> None:
        numbers = range(len(self.lines), len(self.lines) + count)
        lines = [f"line{number} word{number % 7}" for number in numbers]
        with (self.folder / "lines.txt").open("a") as file:
            file.writelines(f"{line}\n" for line in lines)
        self.lines += lines

    @contextmanager
    def load(self, nodes: Cluster) -> Iterator[None]:
        """Keeps adding lines and jobs, while a worker takes the jobs. Two become dead letters."""
        stop = threading.Event()
        first = len(self.lines)

        def keep_writing() -> None:
            # The producer can end with its cluster.
            with suppress(BrokenPipeError):
                while not stop.wait(0.05):
                    self.write_lines(1)
                    submit()

        with self.queue.running(nodes) as submit:
            writer = threading.Thread(target=keep_writing)
            writer.start()
            try:
                self.await_progress()
                self.queue.reject_two(nodes)
                yield
            finally:
                stop.set()
                writer.join()
        self.at_risk.update(() if nodes.brokers[0].process else self.lines[first:])

    def await_progress(self) -> None:
        """Waits until the worker has finished ten jobs that are not submitted yet."""
        first = len(self.queue.submitted)
        wait_for("the queue's worker", lambda: len(self.queue.done().keys() & self.queue.submitted[first:]) >= 10)

    def check_pipeline(self, nodes: Cluster) -> None:
        """Only lines at risk are missing or repeated, and the sink and the counts match the input topic."""
        self.write_lines(10)
        stored: list[str] = []

        def has_last_line() -> bool:
            stored[:] = vltava(nodes, "consume words.input").splitlines()
            return self.lines[-1] in stored

        wait_for("the source connector", has_last_line)
        counts = Counter(stored)
        wrong = {line: counts[line] for line in self.lines if counts[line] != 1 and line not in self.at_risk}
        expect(not wrong, f"lines are missing or repeated: {wrong}")
        wait_for("the sink", lambda: set((self.folder / "copy.txt").read_text().splitlines()) >= set(stored))
        words = Counter(" ".join(stored).encode().split())
        with Reader(nodes.brokers[0], "words.output", 1, nodes.client_settings) as output:
            def counted() -> Results:
                assert self.job
                self.job.check()
                return results(output)

            wait_for("the counts", counted,
                     until=lambda found: all(found[word][-1:] == [count] for word, count in words.items()))


def create_connector(address: str, name: str) -> None:
    body = json.dumps(CONNECTORS[name]).encode()
    request = urllib.request.Request(f"http://{address}/connectors/{name}/config", body, method="PUT",
                                     headers={"Content-Type": "application/json"})

    def put() -> bool:
        with urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS):
            return True

    wait_for(f"the connector {name}", put)


def accept_loss(address: str) -> None:
    """The source waits until a user dismisses the difference."""
    request = urllib.request.Request(f"http://{address}/connectors/lines/differences", method="DELETE")

    def dismiss() -> bool:
        with urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS) as response:
            return "cluster (loss)" in json.load(response)["dismissed"]

    wait_for("the source's report of the loss", dismiss)
