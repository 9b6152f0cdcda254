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
from contextlib import ExitStack, contextmanager
from pathlib import Path

from harness.cluster import Cluster
from harness.environment import VLTAVA
from harness.expectations import expect, expect_equal
from harness.server import Server, write_properties
from harness.topics import Reader
from harness.waiting import wait_for
from mirrors.support import run, vltava
from streams.programs import Instance
from streams.words import EXACTLY_ONCE, SHORT_TIMEOUTS, results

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
        self.jobs: list[dict[str, int]] = []
        self.done: list[dict[str, int]] = []
        (folder / "lines.txt").touch()

    def install(self, nodes: Cluster, topic_configs: str = "") -> None:
        for topic in ("words.input", "words.output", "jobs"):
            vltava(nodes, f"topics create {topic} {topic_configs}")
        vltava(nodes, "topics create dlq.jobs")
        vltava(nodes, "configs alter --topic dlq.jobs --set errors.deadletterqueue.group.enable=true")
        vltava(nodes, "configs alter --group workers --set errors.deadletterqueue.topic.name=dlq.jobs")
        # The group keeps the default `latest`, so it skips its backlog if its offset is not carried.
        vltava(nodes, "groups reset-offsets workers --share --topic jobs --to-offset 0 --execute")

    @contextmanager
    def running(self, nodes: Cluster) -> Iterator[None]:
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
        with ExitStack() as stack:
            stack.enter_context(worker)
            stack.enter_context(job)
            for name in CONNECTORS if self.starts == 1 else ():
                create_connector(worker.address, name)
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
    def load(self, may_be_lost: bool) -> Iterator[None]:
        stop = threading.Event()
        first = len(self.lines)

        def keep_writing() -> None:
            while not stop.wait(0.05):
                self.write_lines(1)

        writer = threading.Thread(target=keep_writing)
        writer.start()
        try:
            wait_for("the load", lambda: len(self.lines) > first + 20)
            yield
        finally:
            stop.set()
            writer.join()
        self.at_risk.update(self.lines[first:] if may_be_lost else ())

    def submit_jobs(self, nodes: Cluster, registry: str, count: int) -> None:
        """Each call registers another schema. With the wrong one, a job decodes to another field."""
        field = f"job{len(self.jobs)}"
        schema = {"type": "record", "name": "Job", "fields": [{"name": field, "type": "long", "default": 0}]}
        (self.folder / "job.avsc").write_text(json.dumps(schema))
        jobs = [{field: len(self.jobs) + number} for number in range(count)]
        lines = "".join(f"{json.dumps(job)}\n" for job in jobs)
        vltava(nodes, f"produce jobs --schema job.avsc --registry http://{registry}", lines=lines)
        self.jobs += jobs

    def work(self, nodes: Cluster, registry: str, flags: str, accepts: bool = True) -> None:
        ack = "accept" if accepts else "reject"
        output = vltava(nodes, f"consume jobs --share --group workers --ack {ack} --registry http://{registry} {flags}")
        self.done += [json.loads(line) for line in output.splitlines() if accepts]

    def leave_backlog(self, nodes: Cluster, registry: str) -> None:
        """Leaves two dead letters and ten waiting jobs."""
        letters = len(vltava(nodes, "consume dlq.jobs --format %o\\n").split())
        self.submit_jobs(nodes, registry, 20)
        self.work(nodes, registry, "--follow --count 2", accepts=False)
        self.work(nodes, registry, "--follow --count 8")
        wait_for("the letters", lambda: len(vltava(nodes, "consume dlq.jobs --format %o\\n").split()) == letters + 2)

    def check_queue(self, nodes: Cluster, registry: str) -> None:
        """Finishes the backlog and the dead letters. Each job is then done once, and had its own schema."""
        self.submit_jobs(nodes, registry, 1)
        vltava(nodes, "groups redrive workers --execute")
        self.work(nodes, registry, f"--follow --count {len(self.jobs) - len(self.done)}")
        expect_equal("the finished jobs", sorted(self.done, key=json.dumps), sorted(self.jobs, key=json.dumps))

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
            wait_for("the counts", lambda: results(output),
                     until=lambda found: all(found[word][-1:] == [count] for word, count in words.items()))

    def reset_streams(self, nodes: Cluster) -> None:
        """The manual's remedy for state that does not fit the offsets."""
        run(self.folder, VLTAVA, "kafka-streams-application-reset", "--bootstrap-server", nodes.bootstrap,
            "--application-id", "words", "--input-topics", "words.input", "--force")


def create_connector(address: str, name: str) -> None:
    body = json.dumps(CONNECTORS[name]).encode()
    request = urllib.request.Request(f"http://{address}/connectors/{name}/config", body, method="PUT",
                                     headers={"Content-Type": "application/json"})

    def put() -> bool:
        with urllib.request.urlopen(request, timeout=30):
            return True

    wait_for(f"the connector {name}", put)
