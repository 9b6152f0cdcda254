"""Moves a live Apache Kafka cluster to Vltava node by node, and back, with the steps of docs/how-to/migration.md."""

import contextlib
import os
import subprocess
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

from harness import protocol
from harness.checks import Checks
from harness.cluster import HEALTH
from harness.environment import INTEROP, LOGS, Kind
from harness.expectations import expect_equal
from harness.java import client_java
from harness.kafka_tools import KafkaTools
from harness.metadata import await_metadata
from harness.server import write_properties
from harness.waiting import TIMEOUT_SECONDS, eventually
from kerberos.realm import Realm, running_realm
from mixed import blockers
from mixed.load import Load
from mixed.members import SCRAM, Member, Shape, make_stores, use_realm, vltava
from mixed.nodes import is_full
from mixed.share_load import ShareLoad

WAIT = ["--wait", TIMEOUT_SECONDS]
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
    "combined-kerberos": Variant(Shape(is_combined=True, is_dynamic=True, has_kerberos=True)),
    "separate-static": Variant(Shape(is_combined=False, is_dynamic=False), controllers_first=True),
    "separate-dynamic": Variant(Shape(is_combined=False, is_dynamic=True), resizes=True),
}
BLOCKERS = "blockers"


class Migration:
    def __init__(self, name: str, folder: Path, tools: KafkaTools, cleanup: contextlib.ExitStack,
                 checks: Checks) -> None:
        self.name, self.folder, self.tools, self.cleanup = name, folder, tools, cleanup
        self.step = checks.step
        self.settings = ""
        self.servers = ""
        self.members: list[Member] = []
        self.topics: list[str] = []
        self.realm: Realm | None = None

    def add(self, member: Member) -> Member:
        self.members.append(member)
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
            java = self.start_java_client(self.realm) if self.realm else None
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
            expect_equal("the feature levels", self.levels(), levels)
            if all(it.kind is Kind.VLTAVA for it in self.members):
                # Apache Kafka must tolerate this key in the metadata log.
                queue.configure("vltava.share.retry.backoff.ms=10")
        with self.step("the share group lost no record, and repeated no finished one"):
            print(f"  {queue.finish()}")
        if java:
            with self.step("Java's client has written and read with Kerberos all the time"):
                (self.folder / "done").touch()
                expect_equal("its result", java.communicate()[0], "java\tok\n")
        if variant.resizes:
            self.resize(load)
        with self.step("the history has no anomaly, and the replicas have the same bytes"):
            print(f"  {load.finish()}")
            self.compare()

    def start(self, shape: Shape) -> None:
        voters = [member for member in map(self.add, shape.members(self.folder, self.name)) if member.is_controller]
        stores = make_stores(self.folder) if shape.is_secure else ""
        self.settings = shape.settings(voters, stores)
        if shape.has_kerberos:
            self.realm = self.cleanup.enter_context(running_realm(self.folder))
            options, settings = use_realm(self.realm, self.members)
            self.cleanup.enter_context(mock.patch.dict(os.environ, {"KAFKA_OPTS": options}))
            self.settings += settings
        for member in self.members:
            member.prepare(self.tools, self.settings, shape.format_flags(member, voters))
        for member in self.members:
            member.spawn()
        self.servers = ",".join(broker.address for broker in self.brokers())
        for broker in self.brokers():
            eventually(f"the brokers that {broker} lists", partial(protocol.brokers, broker.port), {1, 2, 3})
        if shape.is_secure:
            client = self.folder / "node-client.properties"
            client.write_text("security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n"
                              f"sasl.jaas.config={SCRAM}\n{stores}")
            resources = ["--cluster", "--topic", "*", "--group", "*", "--transactional-id", "*"]
            vltava("acls", "add", "--principal", "User:ANONYMOUS", "--operation", "all", *resources,
                   "--include-internal", "--bootstrap-server", self.brokers()[0].internal, "--command-config", client)
            self.admin(*HEALTH, *WAIT)

    def start_java_client(self, realm: Realm) -> "subprocess.Popen[str]":
        """It writes and reads on the Kerberos listener until the file `done` exists."""
        self.admin("topics", "create", "tickets")
        servers = {"bootstrap.servers": ",".join(broker.internal for broker in self.brokers())}
        settings = write_properties(self.folder / "java.properties", realm.client() | servers)
        login = ["java", "tickets", self.folder / "done", settings]
        command = [*client_java(*realm.java_options), INTEROP / "security/Login.java", *login]
        java = subprocess.Popen(list(map(str, command)), stdout=subprocess.PIPE, text=True)
        self.cleanup.callback(java.kill)
        expect_equal("Java's client", java.stdout and java.stdout.readline(), "java\tat work\n")
        return java

    def check(self, shape: Shape) -> None:
        warnings = [] if shape.is_combined else ["unchecked-controllers"]
        # One for each listener.
        warnings += ["kerberos"] * 2 if shape.has_kerberos else []
        findings = self.admin("cluster", "check-migration", *WAIT)["findings"]
        expect_equal("the warnings", [finding["check"] for finding in findings], warnings)
        if not shape.is_combined:
            controller = self.members[0].controller
            expect_equal("the controllers' findings",
                         vltava("cluster", "check-migration", "--bootstrap-controller", controller)["findings"], [])

    def replace(self, member: Member, kind: Kind) -> None:
        self.admin("cluster", "safe-to-stop", member.id, *WAIT)
        member.stop()
        member.become(kind)
        if kind is Kind.VLTAVA:
            vltava("serve", member.properties, "--check")
        member.spawn()
        self.admin(*HEALTH, *WAIT)
        # The new program now leads partitions, coordinates groups and transactions, and forwards a request.
        self.admin("partitions", "elect", "--all")
        self.topics.append(f"created-{len(self.topics)}")
        port = member.port if member.is_broker else self.brokers()[0].port
        expect_equal("CreateTopics", protocol.create_topic(port, self.topics[-1], [[1, 2, 3]]), protocol.NONE)
        # The next safe-to-stop then also sees the election, whichever broker it reads.
        await_metadata(self.members)
        member.running()

    def resize(self, load: Load) -> None:
        with self.step("Apache Kafka's cluster rejects a drain that leaves too few brokers"):
            rejected = self.admin("cluster", "drain", 1, code=REJECTED)
            expect_equal("the findings", blockers.errors(rejected), ["too-few-brokers"])
        with self.step("rebalance fills a new broker, and drain empties it"):
            added = self.add(Member(self.folder, self.name, 4, "broker"))
            added.become(Kind.VLTAVA)
            added.prepare(self.tools, self.settings, [])
            added.spawn()
            for broker in self.brokers():
                eventually(f"the brokers that {broker} lists", partial(protocol.brokers, broker.port), {1, 2, 3, 4})
            self.admin("cluster", "rebalance", "--throttle", "1M")
            counts = [it["before"]["replicas"] for it in self.admin("cluster", "rebalance", "--dry-run")["brokers"]]
            expect_equal("the replica counts are even", max(counts) - min(counts) <= 1, True)
            load.expect_progress()
            self.admin("cluster", "drain", 4, "--throttle", "1M")
            added.stop()
            self.admin("cluster", "unregister", 4)
            self.admin(*HEALTH, *WAIT, "--strict")
            load.expect_progress()
        with self.step("drain removes the active controller from the voters"):
            leader = self.admin("quorum", "describe")["leader"]
            self.admin("cluster", "drain", leader)
            voters = self.admin("quorum", "describe")["voters"]
            expect_equal("the voters", {voter["id"] for voter in voters}, {11, 12, 13} - {leader})
            load.expect_progress()

    def compare(self) -> None:
        def versions(partition: str) -> int:
            return len({b"".join(broker.batches(partition)) for broker in self.brokers()})

        for partition in PARTITIONS:
            expect_equal(f"{partition} has records", bool(self.brokers()[0].batches(partition)), True)
            eventually(f"the number of different replicas of {partition}", partial(versions, partition), 1)
        for broker in self.brokers():
            expect_equal(f"the topics that {broker} lacks",
                         set(self.topics) - set(protocol.metadata(broker.port)[1]), set())
        exited = [str(member) for member in self.members if member.process and member.process.poll() is not None]
        expect_equal("the nodes that exited by themselves", exited, [])

    def find_blockers(self) -> None:
        member = self.add(Member(self.folder, self.name, 1, "broker,controller"))
        with self.step("Apache Kafka starts with plug-ins, Kerberos, a tiered topic, a share and a streams group"):
            blockers.start(member, self.tools, self.folder)
        with self.step("check-migration names all but the groups"):
            blockers.check(member)
