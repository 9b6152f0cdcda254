"""A tiered Apache Kafka cluster with Aiven's plug-in moves to Vltava and back, with unchanged files.

Broker 1 and the controller are one node, and broker 2 is another. Each program reads and deletes the other's remote
segments, and starts an empty replica from them.
"""

from pathlib import Path

from harness import protocol
from harness.checks import Checks
from harness.environment import CACHE, Kind
from harness.expectations import expect_equal
from harness.kafka_tools import KafkaTools
from harness.waiting import eventually
from mixed.members import Member, vltava
from mixed.nodes import SETTINGS as NODE_SETTINGS
from mixed.nodes import closing_nodes
from stores.history import SETTINGS, History

PLUG_IN = f"""\
listener.security.protocol.map=CLIENT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=INTERNAL
remote.log.storage.system.enable=true
remote.log.storage.manager.class.name=io.aiven.kafka.tieredstorage.RemoteStorageManager
remote.log.storage.manager.class.path={CACHE}/aiven/*
remote.log.metadata.manager.listener.name=INTERNAL
rlmm.config.remote.log.metadata.topic.replication.factor=2
rsm.config.storage.backend.class=io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage
rsm.config.key.prefix=clusters/shop-
rsm.config.chunk.size=4096
"""
# The two brokers write different layouts.
COMPRESSED = """\
rsm.config.compression.enabled=true
rsm.config.custom.metadata.fields.include=REMOTE_SIZE,OBJECT_PREFIX,OBJECT_KEY
"""


def await_cluster(members: list[Member]) -> None:
    def lagging(member: Member) -> list[str]:
        brokers, topics = protocol.metadata(member.port)
        short = [name for name, found in topics.items() if name != "events" and any(len(it.isr) < 2 for it in found)]
        return short if len(brokers) == 2 else ["a broker"]

    eventually("what lags", lambda: [lagging(member) for member in members], [[], []])


def replace(members: list[Member], member: Member, kind: Kind) -> None:
    member.stop()
    member.become(kind)
    member.spawn()
    await_cluster(members)


def move(checks: Checks, history: History, member: Member) -> None:
    """Moves the only replica. Its new broker then reads everything, and tiers more."""
    with checks.step(f"{member} starts an empty replica, and copies only the local tail"):
        vltava("partitions", "reassign", f"events:0={member.id}", *history.server)
        history.await_replicas(member)
        expect_equal("its log starts late", int(member.segments("events-0")[0].stem) > history.marks[-1][1], True)
    continue_on(checks, history, member)


def continue_on(checks: Checks, history: History, member: Member) -> None:
    with checks.step(f"{member} reads all remote segments, also by time and with read_committed, and adds its own"):
        history.await_replicas(member)
        history.verify()
        history.write()


def expire(checks: Checks, history: History, member: Member, bucket: Path, writes: int) -> None:
    with checks.step(f"{member} deletes the other program's remote segments"):
        del history.marks[:writes]
        start = history.marks[0][1]
        protocol.delete_records(member.port, "events", start)
        # The segment that contains the new start stays.
        eventually("at most one segment begins below the log start", lambda: len(
            {it.name[:20] for it in bucket.glob("clusters/shop-events-*/0/*") if int(it.name[:20]) < start}) <= 1, True)
        history.verify()


def replicate_diskless(checks: Checks, leader: Member, follower: Member, bucket: Path) -> None:
    with checks.step(f"{follower} follows a diskless topic, and has all its records as the only replica"):
        history = History([leader, follower], "logs", "diskless.enable")
        vltava("partitions", "reassign", f"logs:0={leader.id},{follower.id}", *history.server)
        history.await_replicas(leader, follower)
        history.write()
        expect_equal("the bucket has WAL objects", any(bucket.glob("**/wal/*/*")), True)
        history.await_replicas(leader, follower)
        vltava("partitions", "reassign", f"logs:0={follower.id}", *history.server)
        history.await_replicas(follower)
        history.verify()
        vltava("topics", "delete", "logs", *history.server)
        # Apache Kafka's shutdown hangs while it is deleting remote segments.
        eventually("the topic's segments", lambda: list(bucket.glob("clusters/shop-logs-*/0/*.log")), [])


def migrate(checks: Checks, members: list[Member], bucket: Path) -> None:
    first, second = members
    with checks.step("Apache Kafka tiers a topic, and both checks pass"):
        await_cluster(members)
        history = History([first, second], "events", "remote.storage.enable")
        history.write()
        vltava("cluster", "check-migration", *history.server)
        vltava("store", "check", first.properties)
    move(checks, history, second)
    replace(members, first, Kind.VLTAVA)
    move(checks, history, first)
    replicate_diskless(checks, first, second, bucket)
    move(checks, history, second)
    replace(members, second, Kind.VLTAVA)
    continue_on(checks, history, second)
    expire(checks, history, second, bucket, 2)
    replace(members, second, Kind.KAFKA)
    continue_on(checks, history, second)
    replace(members, first, Kind.KAFKA)
    move(checks, history, first)
    expire(checks, history, first, bucket, 3)


def check(folder: Path, tools: KafkaTools, checks: Checks) -> None:
    bucket = folder / "bucket"
    bucket.mkdir()
    members = [Member(folder, "aiven", 1, "broker,controller"), Member(folder, "aiven", 2, "broker")]
    places = f"controller.quorum.voters=1@{members[0].controller}\nrsm.config.storage.root={bucket}\n"
    with closing_nodes(members):
        for member, own in zip(members, [COMPRESSED, ""], strict=True):
            member.prepare(tools, NODE_SETTINGS + SETTINGS + PLUG_IN + places + own, [])
            member.spawn()
        migrate(checks, members, bucket)
