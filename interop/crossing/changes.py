"""Routine administrative changes."""

import random

from crossing.producers import Producer
from crossing.rig import Rig
from crossing.servers import CommandError
from harness.waiting import wait_for

MAX_PARTITIONS = 4
HARMLESS_CONFIGS: list[dict[str, object]] = [
    {"compression.type": "zstd"},
    {"compression.type": "producer"},
    {"internal.segment.bytes": 16384},
    {"segment.ms": 2000},
    {"message.timestamp.type": "LogAppendTime"},
    {"retention.ms": -1},
]
TIERED: dict[str, object] = {"remote.storage.enable": "true", "local.retention.bytes": 1}
DISKLESS: dict[str, object] = {"diskless.enable": "true", "local.retention.bytes": 1}
COMPACTED: dict[str, object] = {"cleanup.policy": "compact,delete"}


def add_partition(rig: Rig, chance: random.Random) -> None:
    if topic := rig.choose_topic(chance, lambda it: it.partitions < MAX_PARTITIONS and not rig.is_fixed(it)):
        rig.servers.change(f"topics alter {topic.name} --partitions {topic.partitions + 1}", topic.origin,
                           done_if="already has")
        topic.partitions += 1


def change_config(rig: Rig, chance: random.Random) -> None:
    topic = chance.choice(rig.topics)
    rig.servers.configure(f"--topic {topic.name}", chance.choice(HARMLESS_CONFIGS), topic.origin)


def change_storage(rig: Rig, chance: random.Random) -> None:
    """Makes a topic tiered or diskless, or changes its diskless mode."""
    topic = chance.choice(rig.topics)
    modes = [DISKLESS | {"vltava.diskless.direct": it} for it in ("never", "auto", "always")]
    configs = TIERED if topic.is_mirrored else chance.choice([TIERED | {"diskless.enable": "false"}, *modes])
    rig.servers.configure(f"--topic {topic.name}", configs)


def start_compaction(rig: Rig, chance: random.Random) -> None:
    # One topic stays without it, so that every single record is checked somewhere.
    if topic := rig.choose_topic(chance, lambda it: not it.ledger.is_compacted and it is not rig.topics[0]):
        topic.ledger.is_compacted = True
        rig.servers.configure(f"--topic {topic.name}", COMPACTED, topic.origin)


def expire_tombstones(rig: Rig, chance: random.Random) -> None:
    # A mirror, and a consumer of transactions, must not be further behind than delete.retention.ms.
    if topic := rig.choose_topic(
            chance, lambda it: it.ledger.is_compacted and not it.is_mirrored and it.producer_class is Producer):
        rig.servers.configure(f"--topic {topic.name}", {"delete.retention.ms": 1000})


def reassign(rig: Rig, chance: random.Random) -> None:
    """Removes a replica, which may be the leader, and adds it again. The round continues while it catches up."""
    topic = chance.choice(rig.topics)
    [described] = wait_for(topic.name, lambda: rig.servers.query(f"topics describe {topic.name}")["topics"],
                           transient=(CommandError,))
    replicas = described["partitions"][0]["replicas"]
    fewer = chance.sample(replicas, len(replicas) - 1)
    rig.servers.change(f"partitions reassign {topic.name}:0={','.join(map(str, fewer))} --wait")
    rig.servers.change(f"partitions reassign {topic.name}:0={','.join(map(str, replicas))}")


def delete_records(rig: Rig, chance: random.Random) -> None:
    """Deletes half of the records of a partition that all readers have processed."""
    topic = chance.choice(rig.topics)
    partition = chance.randrange(topic.partitions)
    offsets = [it.offset for it in topic.ledger.acknowledged()
               if it.partition == partition and it.serial < topic.processed and it.offset is not None]
    if offsets:
        start = offsets[len(offsets) // 2]
        rig.servers.change(f"topics delete-records {topic.name}:{partition}={start}", topic.origin)
        topic.ledger.delete_before(partition, start)
        if topic.is_mirrored:
            topic.awaited_starts[partition] = start


def recreate_topic(rig: Rig, chance: random.Random) -> None:
    if topic := rig.choose_topic(chance, lambda it: not it.is_mirrored and rig.can_recreate(it)):
        topic.stop_producer()
        with rig.during_recreation(topic):
            topic.recreate()
        topic.start_producer(chance)


def roll_brokers(rig: Rig, chance: random.Random) -> None:
    for broker in chance.sample(rig.servers.main.brokers, len(rig.servers.main.brokers)):
        rig.servers.change(f"cluster safe-to-stop {broker.id}")
        rig.servers.note(f"  restart {broker}")
        broker.stop()
        broker.start()


def restart_readers(rig: Rig, chance: random.Random) -> None:
    for reader in chance.sample(rig.readers, 2):
        rig.servers.note(f"  restart {reader.name}")
        reader.process.stop()
        reader.process.spawn()
