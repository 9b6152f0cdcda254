"""Two `connect-mirror-maker` processes copy a topic between two nodes. One is killed, and then a group moves."""

from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import confluent_kafka

from connect.crashes import NODE_SETTINGS, SHORT_SESSIONS, task_owners
from connect.servers import Worker
from harness.environment import VLTAVA
from harness.expectations import expect
from harness.node import Node, SingleNode
from harness.server import write_properties
from harness.topics import Reader, Record, client_settings, consumer, create_topic, position
from harness.waiting import TIMEOUT_SECONDS, wait_for

PARTITIONS = 2
INTERVALS = ["refresh.topics", "refresh.groups", "emit.checkpoints", "sync.group.offsets"]


class MirrorMaker(Worker):
    """A process whose flow `A->B` has its REST API on this server's port."""

    def __init__(self, folder: Path, source: Node, target: Node, name: str) -> None:
        super().__init__(folder, target, "unused", name=name)
        write_properties(self.properties, {
            "clusters": "A,B",
            "A.bootstrap.servers": source.address,
            "B.bootstrap.servers": target.address,
            "A->B.enabled": "true",
            "A->B.topics": "orders",
            "A->B.listeners": self.url,
            "tasks.max": PARTITIONS,
            "exactly.once.source.support": "enabled",
            "sync.group.offsets.enabled": "true",
            "offset.storage.partitions": 2,
            **{f"{work}.interval.seconds": 1 for work in INTERVALS},
            **{f"{cluster}.{key}": value for cluster in "AB" for key, value in SHORT_SESSIONS.items()},
        })
        self.command = [str(VLTAVA), "connect-mirror-maker", str(self.properties)]


def write_orders(node: Node, transactions: range) -> None:
    """Every third transaction aborts, so the offsets of the two clusters drift apart."""
    producer = confluent_kafka.Producer(client_settings(node) | {"transactional.id": "orders"})
    producer.init_transactions(TIMEOUT_SECONDS)
    for transaction in transactions:
        producer.begin_transaction()
        for number in range(50):
            producer.produce("orders", f"order {transaction}-{number}", f"key {number}", number % PARTITIONS)
        producer.flush(TIMEOUT_SECONDS)
        (producer.abort_transaction if transaction % 3 == 1 else producer.commit_transaction)(60)


def by_partition(records: list[Record]) -> list[list[Record]]:
    return [[record for record in records if record.partition == partition] for partition in range(PARTITIONS)]


def contents(records: list[Record]) -> list[list[tuple[bytes | None, bytes | None]]]:
    return [[(record.key, record.value) for record in partition] for partition in by_partition(records)]


def check_group_moves(source: Node, target: Node, originals: list[Record], copies: list[Record]) -> None:
    """The group's next records were copied before the kill in one partition, and after it in the other."""
    indexes = [37, 431]
    before, after = ([partition[index] for partition, index in zip(by_partition(records), indexes, strict=True)]
                     for records in (originals, copies))
    with closing(consumer(source, "billing")) as group:
        group.commit(offsets=[position("orders", it.partition, it.offset) for it in before], asynchronous=False)
    with closing(consumer(target, "billing")) as group:
        def is_at_next_records() -> bool:
            committed = group.committed([position("A.orders", it.partition) for it in after], 60)
            behind = [record.offset - it.offset for record, it in zip(after, committed, strict=True)]
            expect(min(behind) >= 0, f"the group would skip records: it is at {committed}, and not at {after}")
            return not any(behind)

        wait_for(f"the group to be at {after} in the target", is_at_next_records)


def check(folder: Path, passed: Callable[[str], None]) -> None:
    with (SingleNode(folder, NODE_SETTINGS, "mirror-a") as source,
          SingleNode(folder, NODE_SETTINGS, "mirror-b") as target):
        create_topic(source, "orders", PARTITIONS)
        write_orders(source, range(15))
        with (MirrorMaker(folder, source, target, "mirror-maker-1") as first,
              MirrorMaker(folder, source, target, "mirror-maker-2") as second):
            connectors = ["MirrorSourceConnector", "MirrorCheckpointConnector", "MirrorHeartbeatConnector"]
            wait_for("tasks in both processes", lambda: len(task_owners(first, connectors[0])) == PARTITIONS
                     and len({owner for name in connectors for owner in task_owners(first, name)}) == 2)
            with Reader(source, "orders", PARTITIONS) as originals, Reader(target, "A.orders", PARTITIONS) as copies:
                wait_for("the first copies", lambda: len(copies.read()) >= 10 * 50)
                is_first_busy = first.address in task_owners(first, connectors[0])
                victim, survivor = (first, second) if is_first_busy else (second, first)
                write_orders(source, range(15, 21))
                victim.kill()
                write_orders(source, range(21, 30))
                expected = contents(originals.read_to_end())
                wait_for("all copies", lambda: len(copies.read()) >= len(originals.records))
                expect(contents(copies.records) == expected, "the copy differs from the topic")
                passed("MirrorMaker copies each record once when one of two processes is killed")
                check_group_moves(source, target, originals.records, copies.records)
                passed("a mirrored group continues at exactly its next record")
            process = survivor.process
            survivor.stop()
            expect(process and process.returncode == 0, f"MirrorMaker failed at SIGTERM; see {survivor.log}")
            passed("MirrorMaker stops on SIGTERM")
