"""A node with a mirror moves to Apache Kafka, as in docs/how-to/migration.md."""

from collections.abc import Iterator
from pathlib import Path

from harness.cluster import cluster
from harness.environment import Kind
from harness.expectations import expect_equal, expect_in
from harness.waiting import TIMEOUT_SECONDS
from mirrors.support import await_end, client_file, vltava


def check_leaving(folder: Path) -> Iterator[str]:
    with cluster("origin", folder, {}) as source, cluster("leaving", folder, {}) as target:
        node = target.brokers[0]
        client_file(source, "origin")
        vltava(source, "topics create orders")
        vltava(source, "produce orders", lines="copied\n")
        vltava(target, "mirrors create origin --source origin.properties")
        await_end(target, "origin", "orders", 1)
        node.stop()
        node.kind = Kind.KAFKA
        expect_equal("Apache Kafka's exit code", node.spawn().running().wait(TIMEOUT_SECONDS), 1)
        expect_in('For input string: "vltava-mirror-exists"', node.log.read_text())
        node.close()
        yield "Apache Kafka does not start while a mirror exists"

        node.kind = Kind.VLTAVA
        target.start()
        vltava(target, "mirrors promote origin --idle 0")
        vltava(target, "mirrors delete origin")
        node.stop()
        node.kind = Kind.KAFKA
        target.start()
        # Both clusters give their first producer the same id.
        vltava(target, "produce orders", lines="new\n")
        expect_equal("the records", vltava(target, "consume orders"), "copied\nnew\n")
        yield "after the switch, Apache Kafka starts and keeps a new producer's record"
