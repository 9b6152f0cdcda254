"""What every mixed cluster must do. Each has one Apache Kafka broker and one Vltava broker."""

import itertools
from functools import partial

from confluent_kafka import TopicPartition

from harness import protocol
from harness.checks import Checks
from harness.expectations import expect_equal
from harness.kafka_tools import KafkaTools
from harness.protocol import Partition
from harness.waiting import TIMEOUT_SECONDS, eventually
from mixed.clients import Writer, committed_offsets, consumer, expect_records, value_of
from mixed.nodes import METADATA_PARTITION, MixedNode

INTERNAL_TOPICS = {protocol.GROUP: "__consumer_offsets", protocol.TRANSACTION: "__transaction_state"}


def numbered(prefix: str, count: int = 100) -> list[str]:
    return [f"{prefix}-{number}" for number in range(count)]


def beyond_one_fetch(prefix: str) -> list[str]:
    """100 values, of which at most 40 fit into replica.fetch.max.bytes."""
    return [value.ljust(100, ".") for value in numbered(prefix)]


class Steps:
    """The checks on one cluster. Each step is one of the test's `checks`."""

    def __init__(self, checks: Checks, tools: KafkaTools, controllers: list[MixedNode], kafka: MixedNode,
                 vltava: MixedNode) -> None:
        self.step = checks.step
        self.tools, self.controllers = tools, controllers
        self.kafka, self.vltava = kafka, vltava
        self.brokers = [kafka, vltava]
        self.serial = itertools.count()
        self.offsets: dict[tuple[str, str], list[int]] = {}

    def other(self, broker: MixedNode) -> MixedNode:
        return self.vltava if broker is self.kafka else self.kafka

    def await_brokers(self, *brokers: MixedNode) -> None:
        for broker in brokers:
            eventually(f"the brokers that {broker} lists", partial(protocol.brokers, broker.port),
                       {one.id for one in brokers})

    def await_partitions(self, seen_by: list[MixedNode], topic: str, wanted: list[Partition] | None) -> None:
        for broker in seen_by:
            eventually(f"{topic} as {broker} sees it", partial(protocol.partitions, broker.port, topic), wanted)
            for number, partition in enumerate(wanted or []):
                if partition.leader == broker.id:
                    eventually(f"{broker} leads {topic}", partial(protocol.leads, broker.port, topic, number), True)

    def await_full_isr(self, topic: str, *leaders: MixedNode) -> None:
        isr = {broker.id for broker in self.brokers}
        self.await_partitions(self.brokers, topic, [Partition(leader.id, isr) for leader in leaders])

    def await_equal_replicas(self, partition: str) -> None:
        eventually(f"both replicas of {partition} have the same bytes",
                   lambda: self.kafka.batches(partition) == self.vltava.batches(partition) != [], True)

    def active_controller(self, broker: MixedNode) -> MixedNode:
        found = {}

        def is_known() -> bool:
            found["id"] = protocol.quorum_leader(broker.port)
            return found["id"] >= 0

        eventually(f"{broker} describes the quorum", is_known, True)
        return next(controller for controller in self.controllers if controller.id == found["id"])

    def topic(self, prefix: str, *leaders: MixedNode) -> str:
        """Creates a topic with one partition for each leader. The other broker follows."""
        name = f"{prefix}-{next(self.serial)}"
        assignments = [[leader.id, self.other(leader).id] for leader in leaders]
        expect_equal(f"creating {name}", protocol.create_topic(leaders[0].port, name, assignments), protocol.NONE)
        self.await_full_isr(name, *leaders)
        return name

    def key_on(self, coordinator: MixedNode, key_type: int) -> str:
        """Returns a new group id or transactional id that this broker coordinates."""
        port, topic = self.other(coordinator).port, INTERNAL_TOPICS[key_type]
        tried = []

        def next_coordinator() -> int:
            # A broker that stalls is fenced and loses its partitions. Automatic leader rebalancing is off.
            leaders = {partition.leader for partition in protocol.partitions(port, topic) or []}
            if leaders and coordinator.id not in leaders:
                protocol.elect_preferred_leaders(self.vltava.port)
            tried.append(f"id-{next(self.serial)}")
            return protocol.find_coordinator(port, key_type, tried[-1])

        eventually(f"{coordinator} leads a partition of {topic}", next_coordinator, coordinator.id)
        if key_type == protocol.GROUP:
            eventually(f"{coordinator} has loaded", partial(protocol.coordinates, coordinator.port, tried[-1]), True)
        return tried[-1]

    def write_snapshot(self, broker: MixedNode, controllers: list[MixedNode]) -> None:
        """Writes metadata until the controllers have a snapshot. It holds the topic `early`."""
        self.await_brokers(broker)
        expect_equal("creating early", protocol.create_topic(broker.port, "early", [[broker.id]]), protocol.NONE)

        def have_snapshots() -> bool:
            protocol.create_topic(broker.port, f"filler-{next(self.serial):0200}", [[broker.id]])
            return all(controller.has_snapshot() for controller in controllers)

        eventually("the controllers have snapshots", have_snapshots, True)

    def downloads_snapshot(self, node: MixedNode, leader: MixedNode) -> None:
        """The node has just been started with an empty metadata log."""
        with self.step(f"{node} downloads a snapshot from {leader}"):
            self.await_brokers(*self.brokers)

            def continues_after_snapshot() -> bool:
                protocol.set_config(self.vltava.port, "early", "retention.bytes", str(10**9 + next(self.serial)))
                return node.running() is not None and node.started_from_snapshot()

            eventually(f"the metadata log of {node} begins at a snapshot", continues_after_snapshot, True)
            for broker in self.brokers:
                expect_equal(f"{broker} knows the topic early", "early" in protocol.metadata(broker.port)[1], True)

    def forwarding(self, broker: MixedNode) -> None:
        port, witness, topic = broker.port, self.other(broker), f"forwarded-{next(self.serial)}"
        with self.step(f"{broker} forwards admin requests to {self.active_controller(broker)}"):
            expect_equal("CreateTopics", protocol.create_topic(port, topic, [[broker.id, witness.id]]), protocol.NONE)
            expect_equal("CreateTopics again", protocol.create_topic(port, topic, [[broker.id]]),
                         protocol.TOPIC_ALREADY_EXISTS)
            self.await_full_isr(topic, broker)
            expect_equal("IncrementalAlterConfigs", protocol.set_config(port, topic, "retention.ms", "86400001"),
                         protocol.NONE)
            eventually("retention.ms", lambda: protocol.config(witness.port, topic, "retention.ms"), "86400001")
            expect_equal("CreatePartitions", protocol.create_partitions(port, topic, 3), protocol.NONE)
            eventually("the partition count", lambda: len(protocol.metadata(witness.port)[1][topic]), 3)
            expect_equal("DeleteTopics", protocol.delete_topic(port, topic), protocol.NONE)
            self.await_partitions(self.brokers, topic, None)

    def transactions(self) -> None:
        """librdkafka adds partitions itself and the leaders verify that. For the Java client the leaders add them."""
        for coordinator in self.brokers:
            with self.step(f"{coordinator} coordinates transactions on partitions and a group of both brokers"):
                topic = self.topic("transactions", *self.brokers)
                group = self.key_on(self.other(coordinator), protocol.GROUP)
                self.transact(self.key_on(coordinator, protocol.TRANSACTION), topic, group)
                expect_equal("the offsets after librdkafka", committed_offsets(self.brokers, group, topic), [1, 1])
                self.tools.output("transact", coordinator.address, self.key_on(coordinator, protocol.TRANSACTION),
                                  topic, group)
                expect_equal("the offsets after the Java client", committed_offsets(self.brokers, group, topic), [2, 2])
                self.offsets[group, topic] = [2, 2]
                for partition in range(2):
                    Writer(self.brokers).write(topic, partition, ["last"])
                    expect_records(self.brokers, topic, partition, ["librdkafka", "java", "last"])
                    self.await_equal_replicas(f"{topic}-{partition}")

    def transact(self, transactional_id: str, topic: str, group: str) -> None:
        """Commits one transaction with offset 1 and aborts one with offset 99."""
        writer = Writer(self.brokers, {"transactional.id": transactional_id})
        producer = writer.producer
        producer.init_transactions(TIMEOUT_SECONDS)
        rounds = [("librdkafka", 1, producer.commit_transaction), ("aborted", 99, producer.abort_transaction)]
        with consumer(self.brokers, group) as member:
            for value, offset, end in rounds:
                producer.begin_transaction()
                for partition in range(2):
                    writer.write(topic, partition, [value])
                offsets = [TopicPartition(topic, partition, offset) for partition in range(2)]
                producer.send_offsets_to_transaction(offsets, member.consumer_group_metadata(), TIMEOUT_SECONDS)
                end(TIMEOUT_SECONDS)

    def groups(self) -> None:
        topic, values = self.topic("groups", *self.brokers), numbered("group")
        writer = Writer(self.brokers)
        writer.write(topic, 0, values[:50])
        writer.write(topic, 1, values[50:])
        for coordinator in self.brokers:
            with self.step(f"{coordinator} coordinates groups of both protocols that read from both brokers"):
                for settings in [{"heartbeat.interval.ms": "200"}, {"group.protocol": "consumer"}]:
                    self.consume_in_pair(self.key_on(coordinator, protocol.GROUP), settings, topic, values)

    def consume_in_pair(self, group: str, settings: dict[str, str], topic: str, values: list[str]) -> None:
        """Two members get one partition each, read all values between them and commit."""
        seen: set[str] = set()
        with consumer(self.brokers, group, settings) as first, consumer(self.brokers, group, settings) as second:
            members = [first, second]

            def progress() -> tuple[list[int], set[str]]:
                seen.update(value_of(message) for member in members for message in member.consume(1000, 0.02))
                return [len(member.assignment()) for member in members], set(values) - seen

            for member in members:
                member.subscribe([topic])
            eventually("the members' partition counts and the unread values", progress, ([1, 1], set()))
            for member in members:
                offset = TopicPartition(topic, member.assignment()[0].partition, 50)
                member.commit(offsets=[offset], asynchronous=False)
        self.offsets[group, topic] = [50, 50]
        expect_equal("the committed offsets", committed_offsets(self.brokers, group, topic), [50, 50])

    def replication(self, leader: MixedNode) -> None:
        follower, topic = self.other(leader), self.topic("replicated", leader)
        trimmed, writer, unsafe = self.topic("trimmed", leader), Writer([leader]), Writer([leader], {"acks": 1})
        with self.step(f"{follower} replicates acks=all records from {leader}"):
            unsafe.write(trimmed, 0, numbered("first"))
            self.await_equal_replicas(f"{trimmed}-0")
            writer.write(topic, 0, numbered("first"))
            # The follower has appended a record before the leader acknowledges it.
            expect_equal("the follower's batches", follower.batches(f"{topic}-0"), leader.batches(f"{topic}-0"))
        with self.step(f"{leader} removes a paused follower from the ISR and adds it again"):
            follower.pause()
            unsafe.write(trimmed, 0, beyond_one_fetch("second"))
            writer.write(topic, 0, numbered("second"))
            for name in [topic, trimmed]:
                self.await_partitions([leader], name, [Partition(leader.id, {leader.id})])
            # This acknowledgement shows that the high watermark has passed the offset that is deleted next.
            writer.write(trimmed, 0, ["last"])
            deleted = protocol.delete_records(leader.port, trimmed, 195)
            expect_equal("DeleteRecords is accepted", deleted in (protocol.NONE, protocol.REQUEST_TIMED_OUT), True)
            follower.resume()
            self.await_full_isr(topic, leader)
            self.await_equal_replicas(f"{topic}-0")
            expect_records(self.brokers, topic, 0, numbered("first") + numbered("second"))
        with self.step(f"{follower} restarts its log at the log start offset of {leader}"):
            self.await_full_isr(trimmed, leader)
            kept, original = follower.batches(f"{trimmed}-0"), leader.batches(f"{trimmed}-0")
            expect_equal("the follower has dropped its old records", b"first-0" in b"".join(kept), False)
            expect_equal("the follower's batches", kept, original[-len(kept):])
            self.rebalance()

    def divergence(self, old: MixedNode) -> None:
        """Kills a leader that has records which its follower lacks."""
        new, topic = self.other(old), self.topic("diverging", old)
        partition = f"{topic}-0"
        lost = beyond_one_fetch("lost")
        with self.step(f"{new} takes over from {old}, which is killed with unreplicated records"):
            Writer(self.brokers).write(topic, 0, numbered("before"))
            unsafe = Writer([old], {"acks": 1})
            unsafe.write(topic, 0, ["connected"])
            self.await_equal_replicas(partition)
            new.pause()
            unsafe.write(topic, 0, lost)
            old.kill()
            new.resume()
            self.await_partitions([new], topic, [Partition(new.id, {new.id})])
            Writer([new]).write(topic, 0, numbered("after", 150))
            # The response to the last fetch before the pause may have carried the first of those records.
            fetched = b"".join(new.batches(partition)).count(b"lost-")
            expect_equal("the new leader lacks records", fetched < len(lost), True)
            wanted = [*numbered("before"), "connected", *lost[:fetched], *numbered("after", 150)]
            expect_records([new], topic, 0, wanted)
            self.offsets_survive(new)
        with self.step(f"{old} truncates its diverging records and joins the ISR"):
            expect_equal("the old leader has diverging records", b"lost-99" in b"".join(old.batches(partition)), True)
            old.spawn()
            self.await_full_isr(topic, new)
            self.await_equal_replicas(partition)
            self.rebalance()
            self.await_full_isr(topic, old)
            expect_records(self.brokers, topic, 0, wanted)

    def offsets_survive(self, broker: MixedNode) -> None:
        """The only running broker has loaded the offsets that either coordinator wrote."""
        for (group, topic), wanted in self.offsets.items():
            eventually(f"{broker} coordinates {group}", partial(protocol.coordinates, broker.port, group), True)
            expect_equal(f"the offsets of {group} on {broker}", committed_offsets([broker], group, topic), wanted)

    def rebalance(self) -> None:
        """Waits until every replicated partition has both brokers in its ISR, then elects the preferred leaders."""

        def lagging() -> list[str]:
            topics = [topic for broker in self.brokers for topic in protocol.metadata(broker.port)[1].items()]
            replicated = [(name, topic) for name, topic in topics if not name.startswith(("early", "filler"))]
            return [name for name, topic in replicated if any(len(partition.isr) < 2 for partition in topic)]

        self.await_brokers(*self.brokers)
        eventually("the under-replicated topics", lagging, [])
        expect_equal("ElectLeaders", protocol.elect_preferred_leaders(self.vltava.port), protocol.NONE)

    def controlled_shutdown(self, leader: MixedNode) -> None:
        """Leaves the broker stopped."""
        follower, topic = self.other(leader), self.topic("handed-over", leader)
        controller = self.active_controller(follower)
        with self.step(f"{leader} completes a controlled shutdown with {controller}"):
            writer = Writer(self.brokers)
            writer.write(topic, 0, numbered("before"))
            leader.stop()
            # A fenced broker loses its partitions too. Only this record shows that the broker asked first.
            wanted = f'"brokerId":{leader.id},'
            changes = [line for line in self.dump_metadata(controller) if wanted in line]
            expect_equal("the metadata log has the controlled shutdown",
                         any('"inControlledShutdown":1' in line for line in changes), True)
            self.await_partitions([follower], topic, [Partition(follower.id, {follower.id})])
            writer.write(topic, 0, numbered("after"))
            expect_records([follower], topic, 0, numbered("before") + numbered("after"))

    def dump_metadata(self, controller: MixedNode) -> list[str]:
        # A live segment can end with zero padding, which Apache Kafka's tool takes for corruption.
        copy = controller.data.parent / controller.segments(METADATA_PARTITION)[0].name
        copy.write_bytes(b"".join(controller.batches(METADATA_PARTITION)))
        tool = "org.apache.kafka.tools.DumpLogSegments"
        return self.tools.output(tool, "--cluster-metadata-decoder", "--files", str(copy)).splitlines()

    def controlled_shutdowns(self) -> None:
        """The last step: it leaves the Apache Kafka broker stopped."""
        self.controlled_shutdown(self.vltava)
        self.vltava.spawn()
        self.rebalance()
        self.controlled_shutdown(self.kafka)

    def clients(self) -> None:
        """The steps without a fault."""
        for broker in self.brokers:
            self.forwarding(broker)
        self.transactions()
        self.groups()

    def faults(self, leader: MixedNode) -> None:
        self.replication(leader)
        self.divergence(leader)
