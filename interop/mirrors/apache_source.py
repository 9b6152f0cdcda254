"""Apache Kafka as the source, under transactions, compaction and kills. With ZOOKEEPER_KAFKA_LIBS, it is Kafka 2.8."""

import contextlib
import os
import struct
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaException, Producer

from harness.cluster import Cluster, cluster
from harness.environment import KAFKA_LIBS, Kind
from harness.expectations import CheckError, expect_equal, expect_in
from harness.java import QUICK_JVM
from harness.node import SLOW_FAILOVER, Node
from harness.server import Server, write_properties
from harness.waiting import TIMEOUT_SECONDS, outlasting, wait_for
from mirrors.support import batches, client_file, describe, run, vltava
from mirrors.tombstones import check_tombstones

PARTITIONS = 3
CODECS = ["lz4", "zstd", "gzip", "snappy", "none"]
SOURCE = {"log.cleaner.backoff.ms": 100, "log.cleaner.dedupe.buffer.size": 4 << 20,
          "broker.session.timeout.ms": outlasting(6000)}
# The target does not compact, so that its batches stay comparable.
TARGET = {"log.cleaner.threads": 0, "broker.session.timeout.ms": outlasting(9000), **SLOW_FAILOVER}


@contextlib.contextmanager
def with_zookeeper(folder: Path, libs: str) -> Iterator[Cluster]:
    java = ["java", *QUICK_JVM, "-Dzookeeper.admin.enableServer=false", "-cp", f"{libs}/*"]
    zookeeper, broker = Server("zookeeper", folder), Node("kafka-2.8", folder, 0, Kind.KAFKA)
    file = write_properties(folder / "zoo.cfg", {"dataDir": folder / "zookeeper", "clientPort": zookeeper.port,
                                                 "clientPortAddress": "127.0.0.1", "tickTime": 300})
    zookeeper.command = [*java, "org.apache.zookeeper.server.ZooKeeperServerMain", str(file)]
    file = write_properties(folder / "kafka.properties", {
        **SOURCE, "broker.id": 0, "zookeeper.connect": zookeeper.address, "listeners": f"PLAINTEXT://{broker.address}",
        "log.dirs": broker.data, "group.initial.rebalance.delay.ms": 0,
        "offsets.topic.num.partitions": 3, "offsets.topic.replication.factor": 1, "transaction.state.log.min.isr": 1,
        "transaction.state.log.num.partitions": 3, "transaction.state.log.replication.factor": 1,
    })
    # A broker exits at its start if the session of its killed predecessor, which lasts 20 ticks, has not expired.
    broker.command = ["sh", "-c", 'test -e started && sleep 7; touch started; exec "$@"', "sh", *java, "kafka.Kafka",
                      str(file)]
    with zookeeper, broker:
        started = Cluster("kafka-2.8", folder, [broker])
        wait_for("Kafka 2.8", started.is_in_sync)
        yield started


def transactional(nodes: Cluster, name: str, codec: str = "none") -> Any:
    producer = Producer(nodes.client_settings | {"transactional.id": name, "compression.type": codec,
                                                 "transaction.timeout.ms": 300_000, "reconnect.backoff.max.ms": 500})
    producer.init_transactions(TIMEOUT_SECONDS)
    return producer


def write(producer: Any, topic: str, label: str, partitions: int = PARTITIONS) -> list[str]:
    """Begins a transaction with twelve records, and leaves it open."""
    values = [f"{label}-{number}-{'x' * 50}" for number in range(12)]
    producer.begin_transaction()
    for number, value in enumerate(values):
        producer.produce(topic, key=str(number), value=value, partition=number % partitions)
    expect_equal("unsent records", producer.flush(TIMEOUT_SECONDS), 0)
    return values


def keep_writing(nodes: Cluster, committed: list[str], stop: threading.Event) -> None:
    producers, count = [transactional(nodes, codec, codec) for codec in CODECS], 0
    while count < 15 or not stop.wait(0.15):
        count += 1
        producer = producers[count % len(producers)]
        values = write(producer, "orders", f"{nodes.name}-{count}")
        if count % 3 == 0:
            producer.abort_transaction(TIMEOUT_SECONDS)
            continue
        try:
            producer.commit_transaction(TIMEOUT_SECONDS)
            committed += values
        except KafkaException as error:
            # A restart of Kafka 2.8 can fail a delivery.
            if nodes.name != "kafka-2.8" or not error.args[0].txn_requires_abort():
                raise
            producer.abort_transaction(TIMEOUT_SECONDS)


def read_with_librdkafka(nodes: Cluster, count: int) -> list[str]:
    # On a transactional topic, the automatic commit of close() can pass records that were only prefetched.
    consumer = Consumer(nodes.client_settings | {"group.id": "librdkafka", "auto.offset.reset": "earliest",
                                                 "enable.auto.commit": False})
    with contextlib.closing(consumer):
        consumer.subscribe(["orders"])
        values: list[str] = []
        while len(values) < count and (message := consumer.poll(TIMEOUT_SECONDS)) is not None:
            values.append((message.value() or b"").decode())
        consumer.commit(asynchronous=False)
        return values


def read_with_java(nodes: Cluster, count: int) -> list[str]:
    # With its own timeout, it prints what it has read before `run` gives up.
    timeout_ms = TIMEOUT_SECONDS * 1000 * 2 // 3
    return run(nodes.folder, "java", *QUICK_JVM, "-Dlog4j2.level=OFF", "-cp", f"{KAFKA_LIBS}/*",
               "org.apache.kafka.tools.consumer.ConsoleConsumer", "--bootstrap-server", nodes.bootstrap, "--topic",
               "orders", "--group", "java", "--from-beginning", "--isolation-level", "read_committed",
               "--timeout-ms", timeout_ms, "--max-messages", count).splitlines()


def expect_each_once(nodes: Cluster, reader: str, read: list[str], committed: list[str]) -> None:
    missing, extra = Counter(committed) - Counter(read), Counter(read) - Counter(committed)
    if missing or extra:
        labels = [[value.rpartition("-")[0] for value in values] for values in (missing, extra)]
        state = vltava(nodes, "groups describe") + vltava(nodes, "transactions list")
        raise CheckError(f"{reader} has missed {labels[0]}, and has read {labels[1]} too often\n{state}")


def compact(source: Cluster) -> None:
    """Leaves a topic with gaps and a marker that compaction has emptied, and stops its compaction."""
    vltava(source, "topics create table --config cleanup.policy=compact --config segment.ms=50 "
                   "--config min.cleanable.dirty.ratio=0 --config delete.retention.ms=0")
    idle, busy = transactional(source, "idle"), transactional(source, "busy", "lz4")
    write(idle, "table", "aborted", 1)
    # The new instance aborts the transaction with a higher epoch, which the emptied marker preserves.
    transactional(source, "idle")

    def has_empty_marker() -> bool:
        write(busy, "table", "value", 1)
        busy.commit_transaction(TIMEOUT_SECONDS)
        found = batches(source.brokers[0], "table-0").values()
        return any(it[22] & 0x20 and struct.unpack_from(">i", it, 57) == (0,) for it in found)

    wait_for("the compaction", has_empty_marker)
    vltava(source, "configs alter --topic table --set min.compaction.lag.ms=9000000 --set delete.retention.ms=9000000")


def await_batches(broker: Node, partition: str, count: int) -> None:
    wait_for(f"{count} batches of {partition} on {broker.name}", lambda: len(batches(broker, partition)) >= count)


def check_apache(folder: Path) -> Iterator[str]:
    old = os.environ.get("ZOOKEEPER_KAFKA_LIBS")
    with (with_zookeeper(folder, old) if old else cluster("kafka", folder, SOURCE, kind=Kind.KAFKA) as source,
          cluster("target", folder, TARGET, 3) as target):
        client_file(source, "source")
        compact(source)
        yield from check_promotion(source, target)
        yield from check_tombstones(source)
        yield from check_failover(source, target)


def check_promotion(source: Cluster, target: Cluster) -> Iterator[str]:
    vltava(source, f"topics create orders --partitions {PARTITIONS}")
    vltava(target, "mirrors create old --source source.properties --topics orders")
    committed: list[str] = []
    stop = threading.Event()

    def await_more() -> None:
        count = len(committed) + 36
        wait_for("more transactions", lambda: len(committed) >= count or writer.done())

    with ThreadPoolExecutor() as threads:
        writer = threads.submit(keep_writing, source, committed, stop)
        try:
            for broker in [target.brokers[0], source.brokers[0], target.brokers[1]]:
                await_more()
                broker.kill()
                if broker in target.brokers:
                    # Otherwise the ISR from before the kill can end the next wait.
                    wait_for("the fencing", lambda: not target.is_in_sync())
                broker.start()
                wait_for("the ISR", target.is_in_sync)
            await_more()
            read = {reader: reader(source, 50) for reader in (read_with_java, read_with_librdkafka)}
            # The restart of the source has ended any compaction that was still running.
            vltava(target, "mirrors alter old --topics orders,table")
            # A leader that is still reconnecting is reported first.
            wait_for("the blocker", lambda: "orders-" in vltava(target, "mirrors promote old --dry-run --idle 600", 1))
        finally:
            stop.set()
        writer.result()
    vltava(target, "mirrors promote old --idle 1 --wait 60")
    wait_for("the ISR", target.is_in_sync)
    for partition in ["table-0", *(f"orders-{number}" for number in range(PARTITIONS))]:
        original = list(batches(source.brokers[0], partition).values())
        for broker in target.brokers:
            await_batches(broker, partition, len(original) + 1)
            expect_equal(f"{partition} on {broker.name}", list(batches(broker, partition).values())[:-1], original)
    yield "every batch is byte-identical after transactions, compaction and kills on both sides"

    keep_writing(target, committed, stop)
    for reader, values in read.items():
        expect_each_once(target, reader.__name__, values + reader(target, len(committed) - len(values)), committed)
    yield f"Java and librdkafka groups move in mid-stream and read each of {len(committed)} records once"


def check_failover(source: Cluster, target: Cluster) -> Iterator[str]:
    vltava(source, "topics create open")
    producer = transactional(source, "open")
    write(producer, "open", "never", 1)
    vltava(target, "mirrors create lost --source source.properties --topics open --config sync.interval.ms=500")
    wait_for("the copy", lambda: describe(target, "lost")["open"]["partitions"][0]["end_offset"] == 12)
    promote = f"mirrors promote lost --idle 0 --wait {outlasting(1000) // 1000}"
    expect_in("open transaction", vltava(target, promote, code=1))
    vltava(source, "groups reset-offsets gone --topic open --to-earliest --execute")
    wait_for("the group", lambda: "open" in vltava(target, "groups describe"))
    vltava(source, "groups delete gone")
    wait_for("the deletion", lambda: "open" not in vltava(target, "groups describe"))
    yield "the deletion of a group follows"

    source.brokers[0].kill()
    expect_in("aborted in 1 partition", vltava(target, "mirrors failover lost"))
    vltava(target, "produce open", lines="after\n")
    expect_equal("committed records", vltava(target, "consume open -X isolation.level=read_committed"), "after\n")
    yield "an open transaction blocks a promotion, and a failover aborts it"
