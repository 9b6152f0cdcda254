"""The source removes tombstones while a tiered copy is down. Only the topic that has missed one fails."""

import contextlib
import random
from collections.abc import Iterator

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition

from harness.cluster import Cluster, cluster
from harness.expectations import CheckError, expect_equal, expect_in
from harness.waiting import TIMEOUT_SECONDS, wait_for
from mirrors.support import batches, describe, vltava

TOPICS = ["complete", "missed"]
KEEP = ["min.compaction.lag.ms=9000000", "delete.retention.ms=9000000"]
PURGE = ["min.compaction.lag.ms=0", "delete.retention.ms=0"]


def table(nodes: Cluster, topic: str) -> dict[bytes | None, bytes | None]:
    """Each key's latest committed record, including tombstones."""
    settings = {"group.id": "table", "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 50}
    found: dict[bytes | None, bytes | None] = {}
    with contextlib.closing(Consumer(nodes.client_settings | settings)) as consumer:
        consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
        while (message := consumer.poll(TIMEOUT_SECONDS)) is not None:
            if (error := message.error()) is None:
                found[message.key()] = message.value()
            elif error.code() == KafkaError._PARTITION_EOF:
                return found
    raise CheckError(f"cannot read {topic} to its end")


def configure(nodes: Cluster, configs: list[str]) -> None:
    for topic in TOPICS:
        vltava(nodes, f"configs alter --topic {topic} --set {' --set '.join(configs)}")


def write_transactions(source: Cluster, keys: int) -> None:
    """Writes values and tombstones, aborts a third of them, and counts the transactions in the key `gone`."""
    chance, producer = random.Random(1), Producer(source.client_settings | {"transactional.id": "tombstones"})
    producer.init_transactions(TIMEOUT_SECONDS)
    for number in range(9):
        producer.begin_transaction()
        for topic in TOPICS:
            for key in chance.sample(range(keys), keys // 3):
                producer.produce(topic, key=str(key), value=chance.randbytes(200) if chance.randrange(4) else None)
            producer.produce(topic, key="gone", value=str(number))
            expect_equal("unsent records", producer.flush(TIMEOUT_SECONDS), 0)
        (producer.commit_transaction if number % 3 else producer.abort_transaction)(TIMEOUT_SECONDS)


def purge(source: Cluster) -> None:
    producer = Producer(source.client_settings)
    producer.produce("missed", key="gone", value=None)
    configure(source, PURGE)

    def is_purged() -> bool:
        for topic in TOPICS * 2:
            producer.produce(topic, key="filler", value="value")
        expect_equal("unsent records", producer.flush(TIMEOUT_SECONDS), 0)
        return all(None not in table(source, topic).values() for topic in TOPICS)

    wait_for("the removal of the tombstones", is_purged)
    configure(source, KEEP)


def check_tombstones(source: Cluster, keys: int = 3000) -> Iterator[str]:
    settings = {"vltava.store.url": f"file://{source.folder}/store", "vltava.mirror.memory.bytes": 1 << 20,
                "log.retention.check.interval.ms": 200, "remote.log.manager.task.interval.ms": 200}
    for topic in TOPICS:
        configs = ["cleanup.policy=compact", "segment.ms=50", "min.cleanable.dirty.ratio=0", *KEEP]
        vltava(source, f"topics create {topic} --config {' --config '.join(configs)}")
    with cluster("tiered", source.folder, settings) as target:
        broker = target.brokers[0]
        vltava(target, f"mirrors create old --source source.properties --topics {','.join(TOPICS)}")
        configure(target, ["remote.storage.enable=true", "local.retention.bytes=1", "segment.bytes=1048576"])
        write_transactions(source, keys)
        wait_for("the copy", lambda: all(table(target, it).get(b"gone") == b"8" for it in TOPICS))
        wait_for("the move to the store", lambda: all(0 not in batches(broker, f"{it}-0") for it in TOPICS))
        broker.stop()
        purge(source)
        broker.start()
        wait_for("the failure", lambda: describe(target, "old")["missed"]["state"] == "failed")
        expect_in("only the source has deleted the key", vltava(target, "mirrors promote old --topics missed", 1))
        vltava(target, "mirrors promote old --topics complete --idle 0 --wait 100")
        copied = {key: value for key, value in table(target, "complete").items() if value is not None}
        expect_equal("the values", copied, table(source, "complete"))
    yield "after the source has removed tombstones, a tiered copy fails only if it has missed one"
