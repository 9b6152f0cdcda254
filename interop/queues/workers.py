"""Queues, and the share consumers that read them.

A worker gets the bootstrap servers and one name for its topic and group. The first word of a value selects the
acknowledgement: `reject`, `fail` (always release), `retry` (release once), or else accept. A worker prints
`got VALUE COUNT` for each delivery, and `done VALUE COUNT` when the broker has confirmed an accept or a reject.
"""

import json
import re
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterable
from typing import Any

import confluent_kafka

from harness.cluster import Cluster
from harness.environment import CACHE, INTEROP, VLTAVA
from harness.expectations import expect
from harness.java import kafka_java
from harness.metadata import await_command
from harness.server import Server
from harness.waiting import TIMEOUT_SECONDS, wait_for

# `interop/run` builds the Java and Go workers.
CLIENTS = {
    "java": [*kafka_java(classes=[CACHE / "queues"]), "Worker"],
    "librdkafka": [sys.executable, str(INTEROP / "queues/worker.py")],
    "franz-go": [str(CACHE / "go/worker")],
}
DELIVERY_LIMIT = 5


def settings(nodes: int) -> dict[str, object]:
    return {
        "share.coordinator.state.topic.num.partitions": 3,
        "share.coordinator.state.topic.replication.factor": nodes,
        "share.coordinator.state.topic.min.isr": max(nodes - 1, 1),
        "group.share.min.heartbeat.interval.ms": 300,
        "group.share.heartbeat.interval.ms": 300,
        "group.share.assignment.interval.ms": 0,
        # The next redrive waits for the session of a killed one.
        "group.consumer.min.heartbeat.interval.ms": 200,
        "group.consumer.heartbeat.interval.ms": 200,
        "group.consumer.min.session.timeout.ms": 2000,
    }


class Queue:
    """A topic, a share group of the same name that starts at the earliest offset, and its dead letter topic."""

    def __init__(self, nodes: Cluster, name: str, partitions: int = 1, copies: bool = True) -> None:
        self.nodes, self.name, self.partitions = nodes, name, partitions
        self.run(f"topics create {name} --partitions {partitions}")
        self.run(f"kafka-topics --create --topic dlq.{name} --config errors.deadletterqueue.group.enable=true")
        self.run(f"configs alter --group {name} --set share.auto.offset.reset=earliest "
                 f"--set share.isolation.level=read_committed --set errors.deadletterqueue.topic.name=dlq.{name} "
                 f"--set errors.deadletterqueue.copy.record.enable={str(copies).lower()}")

    def run(self, line: str, error: str = "", text: str = "") -> str:
        """Runs `vltava` with `text` as its input. It must succeed, or fail with a message that contains `error`."""
        done = subprocess.run([VLTAVA, *line.split(), "--bootstrap-server", self.nodes.bootstrap], input=text,
                              capture_output=True, text=True, check=False, timeout=TIMEOUT_SECONDS)
        expect((done.returncode != 0) == bool(error) and error in done.stderr + done.stdout,
               f"vltava {line} exited with {done.returncode}: {done.stdout}{done.stderr}")
        if not error:
            await_command(self.nodes.brokers, line.split())
        return done.stdout

    def producer(self, overrides: dict[str, Any] | None = None) -> Any:
        return confluent_kafka.Producer(self.nodes.client_settings | {"enable.idempotence": True} | (overrides or {}))

    def records(self, prefix: str = "") -> list[Any]:
        return [json.loads(line) for line in self.run(f"consume {prefix}{self.name} --json").splitlines()]

    def wait_until_finished(self) -> None:
        def is_finished() -> bool:
            command = [str(VLTAVA), "groups", "describe", self.name, "--json", "-b", self.nodes.bootstrap]
            groups = json.loads(subprocess.run(command, capture_output=True, check=False).stdout).get("groups", [])
            return [it["lag"] for group in groups for it in group["offsets"]] == [0] * self.partitions

        wait_for(f"the group {self.name} to have no lag", is_finished)


class Worker(Server):
    def __init__(self, queue: Queue, client: str) -> None:
        super().__init__(f"{queue.name}-{client}", queue.nodes.folder)
        self.command = [*CLIENTS.get(client, []), queue.nodes.bootstrap, queue.name]

    def is_ready(self) -> bool:
        return True


def counts(workers: Iterable[Worker], event: str) -> dict[str, list[int]]:
    """By value, the delivery counts in the lines of one kind."""
    found = defaultdict(list)
    for worker in workers:
        log = worker.log.read_text(errors="replace")
        expect(not worker.process or worker.process.poll() is None, f"{worker.name} has ended:\n{log[-2000:]}")
        for value, count in re.findall(rf"^{event} (\S+) (\d+)\n", log, re.MULTILINE):
            found[value].append(int(count))
    return dict(found)
