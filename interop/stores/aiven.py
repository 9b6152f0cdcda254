"""A tiered Apache Kafka cluster with Aiven's plug-in moves to Vltava and back, with unchanged files.

Broker 1 and the controller are one node, and broker 2 is another. Each program reads and deletes the other's remote
segments, and starts an empty replica from them.
"""

import contextlib
import os
import tempfile
from pathlib import Path

import protocol
from members import Member, vltava
from nodes import LOGS, Kind, Tools, eventually, expect
from nodes import SETTINGS as NODE_SETTINGS

from history import SETTINGS, History, step

PLUG_IN = f"""\
listener.security.protocol.map=CLIENT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=INTERNAL
remote.log.storage.system.enable=true
remote.log.storage.manager.class.name=io.aiven.kafka.tieredstorage.RemoteStorageManager
remote.log.storage.manager.class.path={os.environ["AIVEN_LIBS"]}/*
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
    member.start()
    await_cluster(members)


def move(history: History, member: Member) -> None:
    """Moves the only replica. Its new broker then reads everything, and tiers more."""
    with step(f"{member} starts an empty replica, and copies only the local tail"):
        vltava("partitions", "reassign", f"events:0={member.id}", *history.server)
        history.await_replicas(member)
        expect("its log starts late", int(member.segments("events-0")[0].stem) > history.marks[-1][1], True)
    continue_on(history, member)


def continue_on(history: History, member: Member) -> None:
    with step(f"{member} reads all remote segments, also by time and with read_committed, and adds its own"):
        history.await_replicas(member)
        history.verify()
        history.write()


def expire(history: History, member: Member, bucket: Path, writes: int) -> None:
    with step(f"{member} deletes the other program's remote segments"):
        del history.marks[:writes]
        start = history.marks[0][1]
        protocol.delete_records(member.port, "events", start)
        # The segment that contains the new start stays.
        eventually("at most one segment begins below the log start", lambda: len(
            {it.name[:20] for it in bucket.glob("clusters/shop-events-*/0/*") if int(it.name[:20]) < start}) <= 1, True)
        history.verify()


def replicate_diskless(leader: Member, follower: Member, bucket: Path) -> None:
    with step(f"{follower} follows a diskless topic, and has all its records as the only replica"):
        history = History([leader, follower], "logs", "diskless.enable")
        vltava("partitions", "reassign", f"logs:0={leader.id},{follower.id}", *history.server)
        history.await_replicas(leader, follower)
        history.write()
        expect("the bucket has WAL objects", any(bucket.glob("**/wal/*/*")), True)
        history.await_replicas(leader, follower)
        vltava("partitions", "reassign", f"logs:0={follower.id}", *history.server)
        history.await_replicas(follower)
        history.verify()
        vltava("topics", "delete", "logs", *history.server)
        # Apache Kafka's shutdown hangs while it is deleting remote segments.
        eventually("the topic's segments", lambda: list(bucket.glob("clusters/shop-logs-*/0/*.log")), [])


def migrate(members: list[Member], bucket: Path) -> None:
    first, second = members
    with step("Apache Kafka tiers a topic, and both checks pass"):
        await_cluster(members)
        history = History([first, second], "events", "remote.storage.enable")
        history.write()
        vltava("cluster", "check-migration", *history.server)
        vltava("store", "check", first.properties)
    move(history, second)
    replace(members, first, Kind.VLTAVA)
    move(history, first)
    replicate_diskless(first, second, bucket)
    move(history, second)
    replace(members, second, Kind.VLTAVA)
    continue_on(history, second)
    expire(history, second, bucket, 2)
    replace(members, second, Kind.KAFKA)
    continue_on(history, second)
    replace(members, first, Kind.KAFKA)
    move(history, first)
    expire(history, first, bucket, 3)


def main() -> None:
    LOGS.mkdir(parents=True, exist_ok=True)
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()), "aiven")
        (bucket := folder / "bucket").mkdir(parents=True)
        members = [Member(folder, 1, "broker,controller"), Member(folder, 2, "broker")]
        places = f"controller.quorum.voters=1@{members[0].controller}\nrsm.config.storage.root={bucket}\n"
        with contextlib.closing(Tools()) as tools:
            for member, own in zip(members, [COMPRESSED, ""], strict=True):
                stack.callback(member.close)
                member.prepare(tools, NODE_SETTINGS + SETTINGS + PLUG_IN + places + own, [])
                member.start()
        migrate(members, bucket)


if __name__ == "__main__":
    main()
