"""What each share consumer receives: on one node, and on three nodes that are killed."""

import json
import os
import random
import subprocess
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

import confluent_kafka

from harness.cluster import Cluster
from harness.environment import AGAINST, IS_LONG, VLTAVA, Kind
from harness.expectations import expect
from harness.waiting import TIMEOUT_SECONDS, wait_for
from queues.workers import CLIENTS, DELIVERY_LIMIT, Queue, Worker, counts

IS_APACHE = AGAINST is Kind.KAFKA
SEED = int(os.environ.get("SEED", "1"))
EXTRA_KILLS = 15 if IS_LONG else 0
ATTEMPTS = {"accept": 1, "renew": 1, "reject": 1, "retry": 2, "fail": DELIVERY_LIMIT}
DEAD = ("reject", "fail")


def check_clients(nodes: Cluster, report: Callable[[str], None]) -> None:
    for client in CLIENTS:
        check_client(Queue(nodes, client, 2), client)
        report(f"{client} gets exact delivery counts and no aborted record; its failures become dead letters")


def check_no_bytes(nodes: Cluster, report: Callable[[str], None]) -> None:
    queue = Queue(nodes, "no-bytes")
    queue.run(f"produce {queue.name}", text="a\n")
    settings = {"group.id": queue.name, "fetch.max.bytes": 0, "fetch.wait.max.ms": 100}
    consumer: Any = confluent_kafka.ShareConsumer(nodes.client_settings | settings)
    consumer.subscribe([queue.name])

    def polls_partition() -> bool:
        expect(len(consumer.poll(0.3)) == 0, "a fetch with MaxBytes=0 has returned records")
        command = [str(VLTAVA), "groups", "describe", queue.name, "--json", "-b", nodes.bootstrap]
        groups = json.loads(subprocess.run(command, capture_output=True, check=False).stdout).get("groups", [])
        return any(member["partitions"] for group in groups for member in group["members"])

    wait_for("the assignment", polls_partition)
    for _ in range(4):
        polls_partition()
    consumer.close()
    record = json.loads(queue.run(f"consume {queue.name} --share --group {queue.name} --follow --count 1 --json"))
    expect(record["delivery_count"] == 1, f"the record was acquired before: {record}")
    report("librdkafka with fetch.max.bytes=0 gets no records")


def check_client(queue: Queue, client: str) -> None:
    chance, expected = random.Random(SEED), {}
    producer = queue.producer({"transactional.id": client, "compression.type": "lz4"})
    producer.init_transactions(TIMEOUT_SECONDS)
    # franz-go 1.21.6 acknowledges a gap after later records, which is out of order. Only Apache Kafka acquires markers.
    transactions = [True] if IS_APACHE and client == "franz-go" else [True, False, True]
    for number, commits in enumerate(transactions):
        producer.begin_transaction()
        for index, action in enumerate(chance.choices(list(ATTEMPTS), k=30)):
            value = f"{action}-{number}-{index}"
            producer.produce(queue.name, value, partition=index % 2)
            if commits:
                expected[value] = list(range(1, ATTEMPTS[action] + 1))
        producer.flush(TIMEOUT_SECONDS)
        (producer.commit_transaction if commits else producer.abort_transaction)(TIMEOUT_SECONDS)
    with Worker(queue, client) as worker:
        wait_for(f"the deliveries to {client}", lambda: counts([worker], "got").keys() >= expected.keys())
        queue.wait_until_finished()
    wrong = {value: found for value, found in counts([worker], "got").items() if found != expected.get(value)}
    expect(not wrong, f"{client} got wrong deliveries: {wrong}")
    dead = sorted(value for value in expected if value.startswith(DEAD))
    wait_for("the dead letters", lambda: sorted(str(it["value"]) for it in queue.records("dlq.")) == dead)


class Load:
    """Produces records while it waits for the workers."""

    def __init__(self, queue: Queue, workers: list[Worker]) -> None:
        self.queue, self.workers, self.producer, self.chance = queue, workers, queue.producer(), random.Random(SEED)
        self.sent = 0
        self.stored: set[str] = set()

    def confirm(self, error: object, record: Any) -> None:
        if error is None:
            self.stored.add(record.value().decode())

    def send(self) -> set[str]:
        values = set()
        for action in self.chance.choices(["accept", "retry", "reject", "fail"], [30, 3, 2, 1], k=6):
            self.sent += 1
            values.add(value := f"{action}-{self.sent}")
            self.producer.produce(self.queue.name, value, partition=self.sent % self.queue.partitions,
                                  on_delivery=self.confirm)
        self.producer.poll(0)
        return values

    def wait_for_progress(self) -> None:
        """Waits until every worker has received a new record, and all of the first new records were delivered."""
        first = self.send()
        new = set(first)

        def has_progress() -> bool:
            new.update(self.send())
            return (all(new & counts([it], "got").keys() for it in self.workers)
                    and first <= counts(self.workers, "got").keys())

        wait_for("a new record at every worker", has_progress)

    def finish(self) -> None:
        expect(self.producer.flush(TIMEOUT_SECONDS) == 0, "the producer did not finish")
        self.queue.wait_until_finished()


def check_kills(nodes: Cluster, report: Callable[[str], None]) -> None:
    queue = Queue(nodes, "kills", 2)
    queue.run("configs alter --group own --set share.auto.offset.reset=earliest")
    own = Worker(queue, "vltava")
    own.command = [str(VLTAVA), "consume", queue.name, "--share", "--group", "own", "--follow",
                   "--format", r"got %s 1\n", "-b", nodes.bootstrap]
    with ExitStack() as stack:
        stack.enter_context(own)
        workers = [stack.enter_context(Worker(queue, client)) for client in CLIENTS]
        load = Load(queue, workers)
        load.wait_for_progress()
        for broker in nodes.brokers + load.chance.choices(nodes.brokers, k=EXTRA_KILLS):
            broker.kill()
            load.wait_for_progress()
            nodes.start()
            wait_for(f"{broker.name} to be in sync", nodes.is_in_sync)
            load.wait_for_progress()
        load.finish()
        wait_for("all records at vltava consume", lambda: load.stored <= counts([own], "got").keys())
        finished = counts(workers, "got")
        for broker in nodes.brokers:
            broker.kill()
        nodes.start()
        wait_for("the restart of all brokers", nodes.is_in_sync)
        load.wait_for_progress()
        load.finish()
    got, done = counts(workers, "got"), counts(workers, "done")
    # Apache Kafka archives a record whose dead letter cannot be written.
    dead = {it for it in load.stored if it.startswith(DEAD) and not IS_APACHE}
    wait_for("the dead letters", lambda: dead <= {it["value"] for it in queue.records("dlq.")})
    problems = {
        "were lost": load.stored - got.keys(),
        "returned after the restart": {it for it in finished if got[it] != finished[it]},
        "returned after a confirmed acknowledgement": {it for it in done if done[it] != [max(got[it])]},
        "exceeded the delivery limit": {it for it in got if max(got[it]) > DELIVERY_LIMIT},
    }
    expect(done and not any(problems.values()), f"of {len(got)} records, these {problems}")
    report(f"{len(got)} records survive the kill of each node and of all nodes, and no finished one returns")
