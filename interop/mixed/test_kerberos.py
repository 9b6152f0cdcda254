"""Both nodes of a Kerberized cluster change their program. `migration.py` has the whole move, under load.

Each program authenticates to the other as a broker and as a controller's client, with one JAAS file in KAFKA_OPTS.
"""

from functools import partial

from harness import protocol
from harness.cluster import HEALTH
from harness.environment import Kind
from harness.metadata import await_metadata
from harness.node import SLOW_FAILOVER
from harness.server import write_properties
from harness.waiting import TIMEOUT_SECONDS, eventually, heartbeat_interval, outlasting
from kerberos.nodes import vltava
from kerberos.realm import SERVICE, running_realm
from mixed.members import Member, use_realm
from mixed.nodes import closing_nodes

SETTINGS = {"min.insync.replicas": 2, "default.replication.factor": 2, "offsets.topic.replication.factor": 2,
            "inter.broker.listener.name": "INTERNAL", "broker.session.timeout.ms": outlasting(5000),
            "broker.heartbeat.interval.ms": heartbeat_interval(500), "log.cleaner.dedupe.buffer.size": 4194304}


def test_nodes_change_their_program(folder, monkeypatch):
    nodes = [Member(folder, "kerberos", 1, "broker,controller"), Member(folder, "kerberos", 2, "broker")]
    with running_realm(folder) as realm, closing_nodes(nodes):
        options, settings = use_realm(realm, nodes)
        monkeypatch.setenv("KAFKA_OPTS", options)
        client = write_properties(folder / "client.properties", realm.client("kafka", SERVICE))
        for node in nodes:
            node.configure(settings, SLOW_FAILOVER, SETTINGS, {"controller.quorum.voters": f"1@{nodes[0].controller}"})
            node.format(by=Kind.VLTAVA)
        secured = ["-b", nodes[0].internal, "--command-config", client]
        written = []
        for kinds in [(Kind.KAFKA, Kind.VLTAVA), (Kind.VLTAVA, Kind.KAFKA)]:
            for node, kind in zip(nodes, kinds, strict=True):
                node.kill()
                node.become(kind)
                node.spawn()
            for node in nodes:
                eventually(f"the brokers that {node} lists", partial(protocol.brokers, node.port), {1, 2})
            if not written:
                vltava("topics", "create", "t", "--partitions", 2, *secured)
                await_metadata(nodes)
                findings = vltava("cluster", "check-migration", "--wait", TIMEOUT_SECONDS, *secured)
                assert "listener INTERNAL uses Kerberos" in findings
            vltava(*HEALTH, "--wait", TIMEOUT_SECONDS, *secured)
            vltava("partitions", "elect", "--all", *secured)
            for partition in (0, 1):
                written.append(f"record-{len(written)}")
                vltava("produce", "t", "--partition", partition, *secured, stdin=written[-1] + "\n")
            records = vltava("consume", "t", "--from", "earliest", "--follow", "--count", len(written), *secured)
            assert sorted(records.split()) == written
