"""Measures the MongoDB source beside mongo-kafka in Apache's worker, and prints a Markdown table.

Both workers copy one collection, and then read its inserts from the oplog. Each workload runs twice in one process, and
the first run warms the worker up. CPU time and memory are those of the worker's process.
"""

import os
import tempfile
from contextlib import closing
from pathlib import Path

import bson
from bson import json_util

from connect.servers import ApacheWorker, Worker
from connect.speed import APACHE_JVM, FLAT, cpu_seconds, megabytes
from harness.expectations import expect
from harness.node import Node, SingleNode
from harness.topics import command, consumer, create_topic, position
from harness.waiting import wait_for
from mongo.mongo_server import PLUGINS, STRINGS, ReplicaSet, expect_no_failure, replica_set, stop

DOCUMENTS = int(60_000 * float(os.environ.get("CONNECT_SPEED_SCALE") or 1))
SIZES = {"users": DOCUMENTS, "large": DOCUMENTS * 10}
MODES = {"copy_existing": "MongoDB copy, documents", "timestamp": "MongoDB change stream, events"}


class Bench:
    def __init__(self, node: Node, mongo: ReplicaSet) -> None:
        self.node, self.mongo, self.runs = node, mongo, 0
        self.start = json_util.dumps(mongo.client.admin.command("ping")["operationTime"])
        amounts = [bson.Decimal128(f"{it}.25") for it in range(1000)]
        mongo.client.bench.users.insert_many(
            {"name": f"name {it}", "email": f"user{it}@example.com", "amount": amounts[it % 1000],
             "active": it % 2 == 0, "created": bson.DatetimeMS(1_700_000_000_000 + it),
             "address": {"city": "Praha", "zip": it % 99_999}, "tags": ["new", "web"]} for it in range(DOCUMENTS))

    def rate(self, worker: Worker, mode: str, collection: str) -> float:
        """Records per CPU second."""
        self.runs += 1
        name, count = f"run{self.runs}", SIZES[collection]
        topic = f"{name}.bench.{collection}"
        create_topic(self.node, topic)
        config = self.mongo.connector("Source", "bench", collection) | {
            "topic.prefix": name, "startup.mode": mode, "poll.await.time.ms": 500}
        if mode == "timestamp":
            config["startup.mode.timestamp.start.at.operation.time"] = self.start
        with closing(consumer(self.node)) as reader:
            def records() -> int:
                return int(reader.get_watermark_offsets(position(topic, 0), 60)[1])

            started = cpu_seconds(worker)
            worker.create(name, config)
            wait_for(f"all records of {topic}", lambda: records() >= count, 300)
            seconds = cpu_seconds(worker) - started
            expect_no_failure(worker, name)
            stop(worker, name)
            expect(records() == count, f"{worker.name} wrote {records()} records in place of {count}")
        command(self.node, "topics", "delete", topic)
        return count / max(seconds, 0.01)

    def measure(self, worker: Worker) -> dict[str, float]:
        rates = {mode: self.rate(worker, mode, "users") for mode in [*MODES, *MODES]}
        return rates | {"memory": megabytes(worker, "VmHWM")}


def main() -> None:
    with (tempfile.TemporaryDirectory(prefix="mongo-speed-") as name,
          SingleNode(Path(name), {"vltava.durability": "kafka", "log.segment.delete.delay.ms": 0},
                     "speed-node") as node,
          replica_set(Path(name), "speed-mongod") as mongo):
        bench = Bench(node, mongo)
        settings = {**STRINGS, "plugin.path": PLUGINS, "plugin.discovery": "only_scan",
                    "offset.flush.interval.ms": 60_000}
        with ApacheWorker(node.folder, node, "apache", settings, flags=APACHE_JVM) as worker:
            theirs = bench.measure(worker)
        with Worker(node.folder, node, "vltava", STRINGS) as worker:
            ours = bench.measure(worker)
            tenfold = [{"$set": {"n": list(range(10))}}, {"$unwind": "$n"}, {"$unset": ["_id", "n"]}]
            mongo.client.bench.users.aggregate([*tenfold, {"$out": "large"}])
            bench.rate(worker, "copy_existing", "large")
            many = megabytes(worker, "VmHWM")
    print("| Benchmark | mongo-kafka 2.0.1 | Vltava | Ratio | Target |\n|---|--:|--:|--:|--:|")
    for mode, title in MODES.items():
        ratio = ours[mode] / theirs[mode]
        print(f"| {title} per CPU second | {theirs[mode]:,.0f} | {ours[mode]:,.0f} | {ratio:.1f}x | 3x |")
    peak, few = theirs["memory"], ours["memory"]
    print(f"| MongoDB source, peak memory, MB | {peak:,.0f} | {few:,.0f} | {peak / few:.1f}x | 10x |\n")
    print(f"Vltava's peak is {few:.0f} MB for {DOCUMENTS:,} documents and {many:.0f} MB for {SIZES['large']:,}: "
          f"{many / few:.2f}x, with a target of at most {FLAT}x.\n")
    print(f"measured, with the record counts of {bench.runs} runs verified")


if __name__ == "__main__":
    main()
