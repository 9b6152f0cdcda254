"""A partition with committed and aborted transactions in many segments, and what a consumer must read from it."""

import time
from collections.abc import Sequence

from harness import protocol
from harness.expectations import expect_equal
from harness.node import Node
from harness.waiting import TIMEOUT_SECONDS, eventually
from mixed.clients import Writer, expect_records
from mixed.members import vltava

SETTINGS = """\
log.initial.task.delay.ms=0
log.retention.check.interval.ms=200
remote.log.manager.task.interval.ms=200
rlmm.config.remote.log.metadata.topic.num.partitions=3
rlmm.config.remote.log.metadata.topic.min.isr=1
"""
TOPIC_SETTINGS = ["internal.segment.bytes=16384", "local.retention.bytes=1", "file.delete.delay.ms=0"]


class History:
    def __init__(self, brokers: Sequence[Node], topic: str, kind: str) -> None:
        self.brokers, self.topic = brokers, topic
        self.values: list[str] = []
        # The time, the log end offset and the number of committed values before each write.
        self.marks: list[tuple[int, int, int]] = []
        self.server = ["--bootstrap-server", ",".join(broker.address for broker in brokers)]
        configs = [f"--config={it}" for it in [f"{kind}=true", *TOPIC_SETTINGS]]
        vltava("topics", "create", topic, "--replica-assignment", brokers[0].id, *configs, *self.server)
        self.await_replicas(brokers[0])

    def await_replicas(self, *replicas: Node) -> None:
        wanted = [[protocol.Partition(replicas[0].id, {it.id for it in replicas})]] * len(self.brokers)
        eventually("the replicas", lambda: [protocol.partitions(it.port, self.topic) for it in self.brokers], wanted)

    def offset(self, at: object) -> int:
        return int(vltava("topics", "offsets", self.topic, "--at", at, *self.server)["offsets"][0]["offset"])

    def write(self) -> None:
        """The aborted transaction spans several segments."""
        end = self.offset("latest")
        self.marks.append((int(time.time() * 1000), end, len(self.values)))
        writer = Writer(self.brokers, {"transactional.id": self.topic})
        writer.producer.init_transactions(TIMEOUT_SECONDS)
        for outcome in ["first", "aborted", "last"]:
            values = [f"{end}-{outcome}-{number}".ljust(500, ".") for number in range(80)]
            writer.producer.begin_transaction()
            writer.write(self.topic, 0, values)
            if outcome == "aborted":
                writer.producer.abort_transaction(TIMEOUT_SECONDS)
            else:
                writer.producer.commit_transaction(TIMEOUT_SECONDS)
                self.values += values
        eventually("the abort marker has left the disk", lambda: self.offset("earliest-local") > end + 162, True)

    def verify(self) -> None:
        _, start, skipped = self.marks[0]
        expect_records(self.brokers, self.topic, 0, self.values[skipped:])
        expect_equal("the log start offset", self.offset("earliest"), start)
        expect_equal("the offsets by time", [self.offset(it[0]) for it in self.marks], [it[1] for it in self.marks])
