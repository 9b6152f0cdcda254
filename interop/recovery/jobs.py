"""The application's queue: Avro jobs, a share group that works on them, and its dead letters."""

import json
import re
import subprocess
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from harness.cluster import Cluster
from harness.environment import VLTAVA
from harness.expectations import expect, expect_equal
from harness.waiting import TIMEOUT_SECONDS, wait_for
from mirrors.support import vltava

WORKER = "consume jobs --share --group workers"


@dataclass
class Stored:
    offset: int
    appended_ms: int


class Queue:
    """A job is the JSON of its record. Each producer has a schema of its own, so a wrong schema gives another job."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.submitted: list[str] = []
        # What a restore or a failover may lose, and what it may deliver again.
        self.may_be_lost: set[str] = set()
        self.may_repeat: set[str] = set()
        self.results = folder / "done.txt"
        self.results.touch()

    def install(self, nodes: Cluster, topic_configs: str) -> None:
        vltava(nodes, f"topics create jobs --config message.timestamp.type=LogAppendTime {topic_configs}")
        vltava(nodes, "topics create dlq.jobs")
        vltava(nodes, "configs alter --topic dlq.jobs --set errors.deadletterqueue.group.enable=true")
        vltava(nodes, "configs alter --group workers --set errors.deadletterqueue.topic.name=dlq.jobs")
        # The group keeps the default `latest`, so it skips its backlog if its offset is not carried.
        vltava(nodes, "groups reset-offsets workers --share --topic jobs --to-offset 0 --execute")

    def done(self) -> Counter[str]:
        return Counter(self.results.read_text().splitlines())

    def stored(self, nodes: Cluster) -> dict[str, Stored]:
        """The first record of each job."""
        lines = vltava(nodes, f"consume jobs --format %o,%T,%s\\n {registry_of(nodes)}").splitlines()
        rows = (line.split(",", 2) for line in reversed(lines))
        return {job: Stored(int(offset), int(appended_ms)) for offset, appended_ms, job in rows}

    @contextmanager
    def running(self, nodes: Cluster) -> Iterator[Callable[[], None]]:
        """Runs a producer and a worker, and yields the function that submits a job. It leaves a backlog."""
        field = f"job{len(self.submitted)}"
        schema = {"type": "record", "name": "Job", "fields": [{"name": field, "type": "long", "default": 0}]}
        (self.folder / "job.avsc").write_text(json.dumps(schema))

        def start(words: str, stdout: int | None = None) -> subprocess.Popen[bytes]:
            command = [str(VLTAVA), *f"{words} {registry_of(nodes)} -b {nodes.bootstrap}".split()]
            process = stack.enter_context(
                subprocess.Popen(command, cwd=self.folder, stdin=subprocess.PIPE, stdout=stdout, bufsize=0))
            stack.callback(process.kill)
            return process

        def submit() -> None:
            job = json.dumps({field: len(self.submitted)}, separators=(",", ":"))
            self.submitted.append(job)
            assert producer.stdin
            producer.stdin.write(f"{job}\n".encode())

        with ExitStack() as stack:
            producer = start("produce jobs --schema job.avsc")
            worker = start(f"{WORKER} --follow", stack.enter_context(self.results.open("ab")).fileno())
            yield submit
            # After the loss of their cluster, the programs are killed.
            if nodes.brokers[0].process:
                worker.terminate()
                worker.wait(TIMEOUT_SECONDS)
                for _ in range(10):
                    submit()
                producer.communicate(timeout=TIMEOUT_SECONDS)
                expect_equal("the producer's exit code", producer.returncode, 0)

    def reject_two(self, nodes: Cluster) -> None:
        letters = count_letters(nodes)
        vltava(nodes, f"{WORKER} --ack reject --follow --count 2 --raw --format %o\\n")
        wait_for("the dead letters", lambda: count_letters(nodes) >= letters + 2)

    def note_loss(self, nodes: Cluster) -> None:
        """After a restore or a failover, the newest jobs may be lost, and those from the start offset on may repeat."""
        row = wait_for("the start offset",
                       lambda: re.search(r"jobs +0 +(\d+) ", vltava(nodes, "groups describe workers")))
        assert row
        stored = self.stored(nodes)
        last = max(number for number, job in enumerate(self.submitted) if job in stored)
        self.may_be_lost.update(self.submitted[last + 1:])
        self.may_repeat.update(self.may_be_lost, (job for job, it in stored.items() if it.offset >= int(row[1])))

    def check(self, nodes: Cluster) -> None:
        """Finishes the backlog and the dead letters. Each stored job is then done, and had its own schema."""
        vltava(nodes, "groups redrive workers --execute")
        stored = self.stored(nodes).keys()
        expect_equal("unknown jobs", stored - set(self.submitted), set())
        expect_equal("lost jobs", set(self.submitted) - stored - self.may_be_lost, set())

        def work() -> set[str]:
            finished = vltava(nodes, f"{WORKER} {registry_of(nodes)}")
            with self.results.open("a") as file:
                file.write(finished)
            return stored - self.done().keys()

        wait_for("the jobs", work, until=lambda left: not left)
        wrong = {job: count for job, count in self.done().items() if count > 1 and job not in self.may_repeat}
        expect(not wrong, f"jobs were repeated: {wrong}")


def registry_of(nodes: Cluster) -> str:
    return f"--registry http://{(nodes.folder / f'{nodes.name}.registry').read_text()}"


def count_letters(nodes: Cluster) -> int:
    return len(vltava(nodes, "consume dlq.jobs --format %o\\n").split())
