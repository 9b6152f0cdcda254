"""One data directory, used by Apache Kafka and Vltava in turns, with the same server.properties.

Each turn finds everything that the turns before have left, goes on with it (appends, commits, transactions that were open or decided and not
ended, members of groups), and stops, cleanly or by kill -9. After each turn of Vltava, Apache Kafka's kafka-dump-log reads every file and its
kafka-metadata-shell a snapshot. One journey begins with Apache Kafka, one with Vltava.
"""

import itertools
import os
import signal
import struct
import subprocess
import tempfile
import time
from pathlib import Path

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic

from exchange.member import PROTOCOLS, Member, Stranded, group_of, topic_of
from exchange.node import TRANSACTION_PARTITIONS, WAIT, SharedNode
from exchange.prepared import STATES, key_of, prepare
from harness.environment import Kind
from harness.expectations import CheckError
from harness.java import kafka_java
from harness.waiting import outlasting
from tools.by_hand import write_by_hand

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
# Topics of transactions whose end is decided: the first of them has been told.
DECIDED = ["decided-and-told", "decided-and-not-told"]
# A topic that is written so often before Vltava ends that its segment has zeros behind the last batch.
BUSY = "busy"
NUMBERED = "numbered"
# Where coordinators write what they know of groups, and the first number of a key that stands for a group of the consumer protocol.
OFFSETS, CONSUMER_GROUP = "__consumer_offsets", 3
# Clients with the version of transactions that they speak.
VERSIONS = {"librdkafka": 0, "java": 2}
# How kafka-dump-log says that something is wrong. Gaps between offsets are left out: compaction makes them.
COMPLAINTS = ["Mismatches in", "isvalid: false", "Exception", "corrupt", "log timestamp:", "out of order timestamp",
              "offsets are not found", "invalid bytes"]
# A batch that compaction has emptied keeps its time in the index, in Apache Kafka too; the tool looks for that time among its records.
EMPTIED = "log timestamp: -1"


def shortened(value):
    text = repr(value)
    return text if len(text) < 400 else f"{text[:200]} … {text[-200:]}"


class Journey:
    """What the clients know must be there; it grows with each turn."""

    def __init__(self, node, java, checks):
        self.checks = checks
        self.node = node
        self.java = java
        self.turn = 0
        # The program of the turn before, and the signal that ended it.
        self.before = None
        # Topic -> values in the order in which they were acknowledged, as a reader of committed records sees them.
        self.records = {}
        # The compacted topic: the last value of each key.
        self.latest = {}
        self.committed = {}
        self.configs = {}
        # Protocol -> who is in the group that speaks it.
        self.members = {}
        # Producers of transactions that nobody has ended: of the one that the next turn takes over, and of those whose end is decided.
        self.left_open = None
        self.left_decided = []

    def step(self, name, wanted, found):
        self.checks.verify(name, wanted == found, f"{shortened(wanted)} was there before, {shortened(found)} is found")

    # ---- what each turn adds

    def begin(self):
        admin = AdminClient(self.node.settings)
        topics = [NewTopic(f"codec-{codec}", 2, 1, config={"segment.bytes": "1048576"}) for codec in CODECS]
        topics += [NewTopic("compacted", 1, 1, config={"cleanup.policy": "compact", "segment.bytes": "1048576",
                                                      "min.cleanable.dirty.ratio": "0.01"}),
                   NewTopic("transactions", 1, 1), NewTopic("short-lived", 1, 1), NewTopic("trimmed", 1, 1), NewTopic(BUSY, 1, 1),
                   NewTopic(NUMBERED, 1, 1)]
        topics += [NewTopic(topic, 1, 1) for topic in [*DECIDED, *map(topic_of, PROTOCOLS)]]
        for future in admin.create_topics(topics).values():
            future.result(WAIT)
        self.configs = {"codec-none": {"segment.bytes": "1048576"},
                        "compacted": {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01", "segment.bytes": "1048576"}}
        self.produce(Producer(self.node.settings), "short-lived", ["gone"])
        for future in admin.delete_topics(["short-lived"]).values():
            future.result(WAIT)
        del self.records["short-lived"]
        self.records.update({topic: [] for topic in [*DECIDED, BUSY]})

    def go_on(self, name):
        self.turn += 1
        admin = AdminClient(self.node.settings)
        for codec in CODECS:
            producer = Producer({**self.node.settings, "compression.type": codec, "enable.idempotence": True, "linger.ms": 5,
                                 "batch.size": 65536})
            # More than a segment in the first turns, so that closed ones are exchanged.
            filling = os.urandom(300).hex() if codec == "none" else "x" * 50
            self.produce(producer, f"codec-{codec}", [f"{self.turn}-{number}-{filling}" for number in range(2000)])
        self.produce(Producer(self.node.settings), "trimmed", [f"{self.turn}-{number}" for number in range(10)])
        self.numbered(name)
        self.compacted()
        self.transactions(name)
        self.consume_as_group()
        self.groups(name, admin)
        self.trim(admin)
        for future in admin.create_topics([NewTopic(f"of-turn-{self.turn}", 3, 1)]).values():
            future.result(WAIT)
        self.produce(Producer(self.node.settings), f"of-turn-{self.turn}", ["first"])

    def produce(self, producer, topic, values, partition=0):
        errors = []
        for value in values:
            producer.produce(topic, value, partition=partition, headers={"turn": str(self.turn)},
                             on_delivery=lambda error, _: errors.append(error) if error else None)
            producer.poll(0)
        left = producer.flush(WAIT)
        if errors or left:
            raise CheckError(f"records for {topic} were not acknowledged: {errors[:3]}, {left} waiting")
        self.records.setdefault(topic, []).extend(values)

    def numbered(self, name):
        """One idempotent producer outlives all turns: it repeats its last batch, which is what snapshots keep, and goes on."""
        servers, sequences = self.node.settings["bootstrap.servers"], range(self.turn)[-2:]
        self.step(f"{name}: a repeated batch keeps its offset, the next follows", [(0, offset) for offset in sequences],
                  [write_by_hand(servers, NUMBERED, int(time.time() * 1000), sequence=sequence) for sequence in sequences])
        self.records[NUMBERED] = [""] * self.turn

    def get_padded(self, name):
        producer = Producer({**self.node.settings, "acks": 1, "linger.ms": 0, "batch.num.messages": 1, "max.in.flight": 1})
        deadline = time.monotonic() + WAIT
        while not is_padded(self.node.folder) and time.monotonic() < deadline:
            self.produce(producer, BUSY, [f"{self.turn}-{number}" for number in range(500)])
        self.step(f"{name}: a busy log has padding", True, is_padded(self.node.folder))

    def use_journal(self, name: str) -> None:
        """Writes to many partitions at once, so that they share the journal's fsync."""
        producer = Producer(self.node.settings)
        deadline = time.monotonic() + WAIT
        while not journal_files(self.node.folder) and time.monotonic() < deadline:
            for topic in (f"codec-{codec}" for codec in CODECS):
                producer.produce(topic, "journaled", partition=0)
                producer.produce(topic, "journaled", partition=1)
                self.records[topic].append("journaled")
            if producer.flush(WAIT):
                raise CheckError("records for the journal were not acknowledged")
        self.step(f"{name}: the journal is in use", True, bool(journal_files(self.node.folder)))

    def compacted(self):
        producer = Producer({**self.node.settings, "enable.idempotence": True})
        for number in range(3000):
            key, value = f"key-{number % 50}", f"{self.turn}-{number}-{'y' * 400}"
            producer.produce("compacted", value, key)
            self.latest[key] = value
        gone = f"key-{self.turn}"
        producer.produce("compacted", None, gone)
        self.latest[gone] = None
        if producer.flush(WAIT):
            raise CheckError("records of the compacted topic were not acknowledged")

    def transactions(self, name):
        # The open one of the turn before is ended by whoever takes over its id.
        producer = self.transactional("exchange")
        if self.left_open is not None:
            self.step(f"{name}: who left a transaction open is fenced by who takes over", "fenced", commit(self.left_open))
        for number, committed in enumerate([True, False, True]):
            value = f"{self.turn}-{number}"
            producer.begin_transaction()
            producer.produce("transactions", value, partition=0)
            if committed:
                producer.commit_transaction(WAIT)
                self.records.setdefault("transactions", []).append(value)
            else:
                producer.flush(WAIT)
                producer.abort_transaction(WAIT)
        producer.begin_transaction()
        producer.produce("transactions", f"{self.turn}-open", partition=0)
        producer.flush(WAIT)
        # Left open: the next program finds it so.
        self.left_open = producer

    def transactional(self, transactional_id):
        producer = Producer({**self.node.settings, "transactional.id": transactional_id, "transaction.timeout.ms": 300000})
        producer.init_transactions(WAIT)
        return producer

    def decide_transactions(self):
        """Leaves transactions that have been decided and not ended: whoever comes next must end them as they were decided."""
        self.left_decided = []
        kinds = {f"{client}-{end}": (client, end == "commit") for client, end in itertools.product(VERSIONS, ["commit", "abort"])}
        for transactional_id, (client, committed) in kinds.items():
            value = f"{self.turn}-{transactional_id}"
            self.write_openly(client, transactional_id, value)
            if committed:
                for topic in DECIDED:
                    self.records[topic].append(value)
        states = [self.read(STATES, partition, "read_uncommitted") for partition in range(TRANSACTION_PARTITIONS)]
        last = {message.key(): message for message in itertools.chain(*states)}
        for transactional_id, (client, committed) in kinds.items():
            prepare(self.node, last[key_of(transactional_id)], committed, VERSIONS[client], DECIDED)
        # Readers of committed records come to these only when all of the transactions have ended.
        for topic in DECIDED:
            self.produce(Producer(self.node.settings), topic, [f"{self.turn}-behind"])

    def write_openly(self, client, transactional_id, value):
        """Writes a record to each of the topics, in a transaction that stays open."""
        if client == "java":
            code, _, error = self.java.run("open", self.node.settings["bootstrap.servers"], transactional_id, value, *DECIDED)
            if code != 0:
                raise CheckError(f"the Java client could not write in a transaction: {error}")
            return
        producer = self.transactional(transactional_id)
        producer.begin_transaction()
        for topic in DECIDED:
            producer.produce(topic, value, partition=0)
        if producer.flush(WAIT):
            raise CheckError(f"records of the transaction of {transactional_id} were not acknowledged")
        self.left_decided.append(producer)

    def groups(self, name, admin):
        """In each group the member of the turn before reads on, and then one that takes its place and stays for the next turn."""
        for protocol in PROTOCOLS:
            if protocol in self.members:
                self.read_on(f"{name}: the {protocol} group reads on, with who was in it", protocol)
                self.members[protocol].close()
            self.members[protocol] = Member(self.node, protocol)
            self.read_on(f"{name}: the {protocol} group reads on, with who comes now", protocol)
            group = group_of(protocol)
            described = admin.describe_consumer_groups([group])[group].result(WAIT)
            self.step(f"{name}: protocol of the {protocol} group", protocol, described.type.name.lower())

    def read_on(self, name, protocol):
        read = len(self.records.get(topic_of(protocol), []))
        values = [str(number) for number in range(read, read + 100)]
        self.produce(Producer(self.node.settings), topic_of(protocol), values)
        found = self.members[protocol].read_on(len(values))
        if found != values and self.before == ("kafka", signal.SIGTERM) and not self.members[protocol].reaches_a_broker():
            self.leave_groups()
            raise Stranded(name)
        self.step(name, values, found)

    def hashes(self, admin):
        """What the coordinators have written down of the topic that the consumer group reads. A coordinator that comes to another number
        than the one before it takes the topic for changed, and the group rebalances."""
        group = group_of("consumer").encode()
        key = struct.pack(">hh", CONSUMER_GROUP, len(group)) + group
        partitions = admin.list_topics(OFFSETS, timeout=WAIT).topics[OFFSETS].partitions
        records = itertools.chain(*(self.read(OFFSETS, partition, "read_uncommitted") for partition in partitions))
        values = [message.value() for message in records if message.key() == key and message.value()]
        # Behind version and epoch stands one tagged field of eight bytes, unless the number is 0.
        return sorted({struct.unpack_from(">q", value, 9)[0] for value in values if value[6:9] == b"\x01\x00\x08"})

    def leave_groups(self):
        for member in self.members.values():
            member.close()

    def consume_as_group(self):
        consumer = Consumer({**self.node.settings, "group.id": "readers", "auto.offset.reset": "earliest",
                             "enable.auto.commit": False, "session.timeout.ms": outlasting(6000)})
        consumer.subscribe(["codec-lz4"])
        deadline, read, last = time.monotonic() + WAIT, 0, None
        while read < 1000 and time.monotonic() < deadline:
            message = consumer.poll(1)
            if message is not None and message.error() is None:
                read, last = read + 1, message
        if last is None:
            raise CheckError("the group read nothing")
        offset = TopicPartition("codec-lz4", last.partition(), last.offset() + 1, metadata=f"turn {self.turn}")
        consumer.commit(offsets=[offset], asynchronous=False)
        self.committed[last.partition()] = last.offset() + 1
        consumer.close()

    def trim(self, admin):
        before = self.turn * 4
        for future in admin.delete_records([TopicPartition("trimmed", 0, before)]).values():
            future.result(WAIT)

    # ---- what each turn must find

    def check(self, name, forgetful=False):
        admin = AdminClient(self.node.settings)
        topics = {topic for topic in admin.list_topics(timeout=WAIT).topics if not topic.startswith("__")}
        self.step(f"{name}: topics", sorted({*self.records, "compacted"}), sorted(topics))
        for topic, wanted in sorted(self.configs.items()):
            resource = ConfigResource(ConfigResource.Type.TOPIC, topic)
            told = admin.describe_configs([resource])[resource].result(WAIT)
            self.step(f"{name}: configuration of {topic}", wanted, {key: told[key].value for key in wanted})
        for topic, wanted in sorted(self.records.items()):
            wanted = wanted[self.turn * 4:] if topic == "trimmed" else wanted
            values = [message.value().decode() for message in self.read(topic, 0, "read_committed", stop_at=len(wanted))]
            # Apache Kafka writes log starts down once a minute: when it is killed, deleted records may come back.
            self.step(f"{name}: records of {topic}", wanted, values[-len(wanted):] if topic == "trimmed" and forgetful else values)
        found = {}
        for message in self.read("compacted", 0, "read_uncommitted"):
            found[message.key().decode()] = message.value() and message.value().decode()
        alive = {key: value for key, value in self.latest.items() if value is not None}
        self.step(f"{name}: last values of keys", alive, {key: value for key, value in found.items() if value is not None})
        reader = Consumer({**self.node.settings, "group.id": "readers"})
        told = reader.committed([TopicPartition("codec-lz4", number) for number in self.committed], timeout=WAIT)
        self.step(f"{name}: offsets of the group", self.committed, {place.partition: place.offset for place in told})
        reader.close()

    def read(self, topic, partition, isolation, stop_at=None):
        """What is there now, up to the end that readers of this isolation have."""
        consumer = Consumer({**self.node.settings, "group.id": "nobody", "enable.auto.commit": False, "isolation.level": isolation,
                             "auto.offset.reset": "earliest", "enable.partition.eof": True, "check.crcs": True})
        low, _ = consumer.get_watermark_offsets(TopicPartition(topic, partition), timeout=WAIT)
        consumer.assign([TopicPartition(topic, partition, low)])
        messages, deadline = [], time.monotonic() + WAIT
        while time.monotonic() < deadline:
            message = consumer.poll(1)
            if message is None:
                continue
            if message.error() is None:
                messages.append(message)
            elif message.error().name() == "_PARTITION_EOF":
                # An open transaction ends the view of committed records before the end: what is known to be there is enough.
                if stop_at is None or len(messages) >= stop_at:
                    break
            else:
                messages.append(message)
                break
        consumer.close()
        return messages


def commit(producer):
    """How it ends when a producer commits."""
    try:
        producer.commit_transaction(WAIT)
        return "committed"
    except KafkaException as refusal:
        error = refusal.args[0]
        return "fenced" if error.fatal() else str(error)


def is_padded(folder):
    return any(path.read_bytes().endswith(bytes(16)) for path in Path(folder).glob(f"[ab]/{BUSY}-0/*.log"))


def journal_files(folder: Path | str) -> list[Path]:
    return sorted(Path(folder).glob("[ab]/vltava-journal-*"))


def dumped(folder, killed):
    """Files that Apache Kafka's kafka-dump-log finds something wrong with. It stumbles over the padding that a kill leaves, as over that of
    Kafka's own `preallocate`: that log is for the next turn to recover."""
    wrong = []
    partitions = [path for path in Path(folder).glob("[ab]/*-*") if path.is_dir() and not path.name.endswith("-delete")]
    partitions = [path for path in partitions if not (killed and path.name == f"{BUSY}-0")]
    files = [str(path) for partition in partitions for kind in ["log", "index", "timeindex", "snapshot", "txnindex", "checkpoint"]
             for path in sorted(partition.glob(f"*.{kind}")) if path.stat().st_size > 0]
    for first in range(0, len(files), 40):
        some = files[first:first + 40]
        done = subprocess.run([*kafka_java(), "org.apache.kafka.tools.DumpLogSegments", "--deep-iteration", "--files", ",".join(some)],
                              capture_output=True, text=True, timeout=180)
        suspicious = [line for line in (done.stdout + done.stderr).splitlines()
                      if any(word in line for word in COMPLAINTS) and not line.endswith(EMPTIED)]
        if done.returncode != 0 or suspicious:
            wrong.append((done.returncode, suspicious[:5] or done.stderr[-500:]))
    return wrong


def shell_topics(folder):
    """What Apache Kafka's kafka-metadata-shell finds in the newest snapshot of the metadata, which the log may be ahead of."""
    log = Path(folder, "a/__cluster_metadata-0")
    newest = max([path for path in log.glob("*.checkpoint") if path.name[:20].isdigit()] or log.glob("*.log"))
    command = [*kafka_java(), "org.apache.kafka.shell.MetadataShell", "--snapshot", str(newest), "ls", "/image/topics/byName"]
    names = []
    # The shell answers as soon as it has applied one batch, which may be before it has come to the topics.
    for _ in range(10):
        done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT)
        if done.returncode != 0:
            return done.stdout + done.stderr
        # Its logger says on the way that it leaves out the control records.
        lines = [line for line in done.stdout.splitlines() if "SnapshotFileReader" not in line]
        names = sorted(name for name in " ".join(lines).split() if not name.startswith("__"))
        if names:
            break
    return names


def journey(kinds, signals, java, checks):
    with tempfile.TemporaryDirectory(prefix="exchange-") as folder:
        node = SharedNode(Path(folder), Kind[kinds[0].upper()])
        travel = Journey(node, java, checks)
        for number, (kind, ends_with) in enumerate(zip(kinds, signals)):
            how = "stopped" if ends_with == signal.SIGTERM else "killed"
            name = f"from {kinds[0]}, turn {number + 1} ({kind}, then {how})"
            with node.served_by(Kind[kind.upper()], ends_with):
                if number == 0:
                    travel.begin()
                else:
                    travel.before = (kinds[number - 1], signals[number - 1])
                    travel.check(f"{name}, as found", forgetful=travel.before == ("kafka", signal.SIGKILL))
                travel.go_on(name)
                travel.check(f"{name}, as left")
                if number + 1 < len(kinds):
                    # After a kill Apache Kafka may skip the markers of a decided transaction,
                    # whoever wrote the files (docs/how-to/migration.md).
                    if (ends_with, kinds[number + 1]) != (signal.SIGKILL, "kafka"):
                        travel.decide_transactions()
                else:
                    hashes = travel.hashes(AdminClient(node.settings))
                    travel.step(f"{name}: both programs see the same in the topic of the consumer group", hashes[:1], hashes)
                    travel.leave_groups()
                if kind == "vltava":
                    travel.use_journal(name)
                    travel.get_padded(name)
            if kind == "vltava":
                if ends_with == signal.SIGTERM:
                    travel.step(f"{name}: no journal is left", [], journal_files(folder) + node.guards())
                travel.step(f"{name}: kafka-dump-log finds nothing wrong", [], dumped(folder, how == "killed"))
                told = shell_topics(folder)
                # The snapshot may be older than the deletion of a topic.
                expected = sorted({*travel.records, "compacted", "short-lived"} & {*told, "codec-none", "compacted"})
                travel.step(f"{name}: topics in kafka-metadata-shell", expected, told)


TURNS = {
    "kafka": (["kafka", "vltava", "kafka", "vltava"], [signal.SIGTERM, signal.SIGKILL, signal.SIGKILL, signal.SIGTERM]),
    "vltava": (["vltava", "kafka", "vltava", "kafka"], [signal.SIGKILL, signal.SIGTERM, signal.SIGTERM, signal.SIGTERM]),
}
