#!/usr/bin/env python3
"""Moves a live Apache Kafka cluster to Vltava node by node, and back, with the steps of docs/migration.md.

    interop/run migration                               the cluster combined-dynamic; one node moves back
    interop/run --long migration                        all clusters
    MIGRATION=separate-static interop/run migration     one cluster

Each step prints a line that begins with `right` or `WRONG`. The output of the nodes is in interop/.cache/logs/mixed.
"""

import contextlib
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import blockers
import protocol
from load import Load, test_binary
from members import SCRAM, Member, Shape, make_stores, vltava
from nodes import LOGS, TIMEOUT_SECONDS, CheckError, Kind, Tools, chosen, eventually, expect, is_full
from share_load import ShareLoad

WAIT = ["--wait", TIMEOUT_SECONDS]
# The nodes share the disk of this machine, whose free space is no part of the test.
HEALTH = ["cluster", "health", "--ignore", "disk-low,disk-full", *WAIT]
PARTITIONS = [f"{topic}-{number}" for topic in ["t", "copy"] for number in range(3)]
REJECTED = 3


@dataclass
class Variant:
    shape: Shape
    controllers_first: bool = False
    with_librdkafka: bool = False
    # At the end, Apache Kafka's cluster gains a broker, and loses it and a voter.
    resizes: bool = False


VARIANTS = {
    "combined-dynamic": Variant(Shape(is_combined=True, is_dynamic=True)),
    "combined-static-secure": Variant(Shape(is_combined=True, is_dynamic=False, is_secure=True), with_librdkafka=True),
    "separate-static": Variant(Shape(is_combined=False, is_dynamic=False), controllers_first=True),
    "separate-dynamic": Variant(Shape(is_combined=False, is_dynamic=True), resizes=True),
}
BLOCKERS = "blockers"


class Migration:
    def __init__(self, name: str, folder: Path, tools: Tools, cleanup: contextlib.ExitStack) -> None:
        self.name, self.folder, self.tools, self.cleanup = name, folder, tools, cleanup
        self.current, self.settings, self.servers = "", "", ""
        self.members: list[Member] = []
        self.topics: list[str] = []

    @contextlib.contextmanager
    def step(self, what: str) -> Iterator[None]:
        self.current, began = what, time.monotonic()
        yield
        print(f"right {self.name}: {what} ({time.monotonic() - began:.1f} s)", flush=True)

    def add(self, member: Member) -> Member:
        self.members.append(member)
        self.cleanup.callback(member.close)
        return member

    def brokers(self) -> list[Member]:
        return [member for member in self.members if member.is_broker and member.process]

    def admin(self, *words: object, code: int = 0) -> dict[str, Any]:
        return vltava(*words, "--bootstrap-server", self.servers, code=code)

    def levels(self) -> dict[str, int]:
        return {feature["name"]: feature["level"] for feature in self.admin("features", "describe")["features"]}

    def run(self, variant: Variant) -> None:
        with self.step("Apache Kafka formats and starts all nodes"):
            self.start(variant.shape)
            load = Load(self.servers, variant.with_librdkafka, LOGS / f"{self.name}-clients.log")
            self.cleanup.callback(load.close)
            levels = self.levels()
            queue = ShareLoad(self.brokers(), has_dead_letters=levels["share.version"] >= 2)
            self.cleanup.callback(queue.close)
            load.await_running()
            queue.expect_progress()
        with self.step("check-migration finds no obstacle"):
            self.check(variant.shape)
        for kind in [Kind.VLTAVA, Kind.KAFKA]:
            waiting = list(self.members)
            while waiting:
                # The active controller is the last voter, so each program leads voters of the other.
                leader = self.admin("quorum", "describe", "--timeout-ms", TIMEOUT_SECONDS * 1000)["leader"]
                ranks = {it: (it.is_controller != variant.controllers_first, it.id == leader) for it in waiting}
                member = min(waiting, key=ranks.__getitem__)
                waiting.remove(member)
                with self.step(f"{member} becomes {kind.value}, with controller {leader} active"):
                    self.replace(member, kind)
                    load.expect_progress()
                    queue.expect_progress()
                if kind is Kind.KAFKA and not is_full("MIGRATION"):
                    break
            expect("the feature levels", self.levels(), levels)
            if all(it.kind is Kind.VLTAVA for it in self.members):
                # Apache Kafka must tolerate this key in the metadata log.
                queue.configure("vltava.share.retry.backoff.ms=10")
        with self.step("the share group lost no record, and repeated no finished one"):
            print(f"  {queue.finish()}")
        if variant.resizes:
            self.resize(load)
        with self.step("the history has no anomaly, and the replicas have the same bytes"):
            print(f"  {load.finish()}")
            self.compare()

    def start(self, shape: Shape) -> None:
        voters = [member for member in map(self.add, shape.members(self.folder)) if member.is_controller]
        stores = make_stores(self.folder) if shape.is_secure else ""
        self.settings = shape.settings(voters, stores)
        for member in self.members:
            member.prepare(self.tools, self.settings, shape.format_flags(member, voters))
        for member in self.members:
            member.start()
        self.servers = ",".join(broker.address for broker in self.brokers())
        for broker in self.brokers():
            eventually(f"the brokers that {broker} lists", partial(protocol.brokers, broker.port), {1, 2, 3})
        if shape.is_secure:
            client = self.folder / "node-client.properties"
            client.write_text("security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n"
                              f"sasl.jaas.config={SCRAM}\n{stores}")
            resources = ["--cluster", "--topic", "*", "--group", "*", "--transactional-id", "*"]
            vltava("acls", "add", "--principal", "User:ANONYMOUS", "--operation", "all", *resources,
                   "--bootstrap-server", self.brokers()[0].internal, "--command-config", client)
            self.admin(*HEALTH)

    def check(self, shape: Shape) -> None:
        warnings = [] if shape.is_combined else ["unchecked-controllers"]
        findings = self.admin("cluster", "check-migration", *WAIT)["findings"]
        expect("the warnings", [finding["check"] for finding in findings], warnings)
        if not shape.is_combined:
            controller = self.members[0].controller
            expect("the controllers' findings",
                   vltava("cluster", "check-migration", "--bootstrap-controller", controller)["findings"], [])

    def replace(self, member: Member, kind: Kind) -> None:
        self.admin("cluster", "safe-to-stop", member.id, *WAIT)
        member.stop()
        member.become(kind)
        if kind is Kind.VLTAVA:
            vltava("serve", member.properties, "--check")
        member.start()
        self.admin(*HEALTH)
        # The new program now leads partitions, coordinates groups and transactions, and forwards a request.
        self.admin("partitions", "elect", "--all")
        self.topics.append(f"created-{len(self.topics)}")
        port = member.port if member.is_broker else self.brokers()[0].port
        expect("CreateTopics", protocol.create_topic(port, self.topics[-1], [[1, 2, 3]]), protocol.NONE)
        # The next safe-to-stop then also sees the election, whichever broker it reads.
        eventually("all brokers know the new topic",
                   lambda: all(protocol.partitions(it.port, self.topics[-1]) for it in self.brokers()), True)
        member.running()

    def resize(self, load: Load) -> None:
        with self.step("Apache Kafka's cluster rejects a drain that leaves too few brokers"):
            rejected = self.admin("cluster", "drain", 1, code=REJECTED)
            expect("the findings", blockers.errors(rejected), ["too-few-brokers"])
        with self.step("rebalance fills a new broker, and drain empties it"):
            added = self.add(Member(self.folder, 4, "broker"))
            added.become(Kind.VLTAVA)
            added.prepare(self.tools, self.settings, [])
            added.start()
            for broker in self.brokers():
                eventually(f"the brokers that {broker} lists", partial(protocol.brokers, broker.port), {1, 2, 3, 4})
            self.admin("cluster", "rebalance", "--throttle", "1M")
            counts = [it["before"]["replicas"] for it in self.admin("cluster", "rebalance", "--dry-run")["brokers"]]
            expect("the replica counts are even", max(counts) - min(counts) <= 1, True)
            load.expect_progress()
            self.admin("cluster", "drain", 4, "--throttle", "1M")
            added.stop()
            self.admin("cluster", "unregister", 4)
            self.admin(*HEALTH, "--strict")
            load.expect_progress()
        with self.step("drain removes the active controller from the voters"):
            leader = self.admin("quorum", "describe")["leader"]
            self.admin("cluster", "drain", leader)
            voters = self.admin("quorum", "describe")["voters"]
            expect("the voters", {voter["id"] for voter in voters}, {11, 12, 13} - {leader})
            load.expect_progress()

    def compare(self) -> None:
        def versions(partition: str) -> int:
            return len({b"".join(broker.batches(partition)) for broker in self.brokers()})

        for partition in PARTITIONS:
            expect(f"{partition} has records", bool(self.brokers()[0].batches(partition)), True)
            eventually(f"the number of different replicas of {partition}", partial(versions, partition), 1)
        for broker in self.brokers():
            expect(f"the topics that {broker} lacks", set(self.topics) - set(protocol.metadata(broker.port)[1]), set())
        exited = [str(member) for member in self.members if member.process and member.process.poll() is not None]
        expect("the nodes that exited by themselves", exited, [])

    def find_blockers(self) -> None:
        member = self.add(Member(self.folder, 1, "broker,controller"))
        with self.step("Apache Kafka starts with plug-ins, Kerberos, a tiered topic, a share and a streams group"):
            blockers.start(member, self.tools, self.folder)
        with self.step("check-migration names all but the groups"):
            blockers.check(member)


def run(name: str, folder: Path, tools: Tools) -> bool:
    """Returns whether every step passed."""
    folder.mkdir()
    with contextlib.ExitStack() as cleanup:
        migration = Migration(name, folder, tools, cleanup)
        try:
            if name == BLOCKERS:
                migration.find_blockers()
            else:
                migration.run(VARIANTS[name])
        except (CheckError, OSError, subprocess.SubprocessError) as error:
            for member in migration.members:
                member.print_log()
            print(f"WRONG {name}: in or after '{migration.current}': {error}", flush=True)
            return False
    return True


def main() -> int:
    known = [*VARIANTS, BLOCKERS]
    names = chosen("MIGRATION", known, long_only=known[1:])
    LOGS.mkdir(parents=True, exist_ok=True)
    test_binary()
    with contextlib.closing(Tools()) as tools, tempfile.TemporaryDirectory(prefix="migration-") as folder:
        results = [run(name, Path(folder, name), tools) for name in names]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
