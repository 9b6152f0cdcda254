"""The producer settings of docs/how-to/migration.md end a hang of librdkafka when the last Vltava node stops."""

from contextlib import suppress
from itertools import count
from threading import Thread

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

from harness import protocol
from harness.cluster import Cluster
from harness.environment import Kind
from harness.node import Node, as_mapping, voters
from harness.pages import code_block
from harness.waiting import TIMEOUT_SECONDS, eventually, wait_for

TOPIC = "orders"
PRODUCERS = 3


def names_at(node, key_type, prefix):
    """Group ids or transactional ids that this node coordinates."""
    for name in (f"{prefix}-{number}" for number in count()):
        found = wait_for("a coordinator", lambda name=name: protocol.find_coordinator(node.port, key_type, name),
                         until=lambda node_id: node_id >= 0)
        if found == node.id:
            yield name


class Worker:
    def __init__(self, settings, group):
        self.producer = Producer({"log_level": 0, "transaction.timeout.ms": 900_000, **settings})
        self.group = Consumer({"group.id": group, "log_level": 0}).consumer_group_metadata()
        self.producer.init_transactions(TIMEOUT_SECONDS)
        self.committed = []

    def commit(self, offset):
        # In an application, a leader change or a timer causes this refresh.
        self.producer.list_topics(TOPIC, TIMEOUT_SECONDS)
        self.producer.begin_transaction()
        self.producer.produce(TOPIC, b"order")
        self.producer.flush(TIMEOUT_SECONDS)
        self.producer.send_offsets_to_transaction([TopicPartition(TOPIC, 0, offset)], self.group, TIMEOUT_SECONDS)
        self.producer.commit_transaction(TIMEOUT_SECONDS)
        self.committed.append(offset)

    def commit_in_background(self, offset):
        """A call that hangs ignores its timeout, so nothing may wait for the thread."""

        def attempt():
            # The test sees a failure as a missing offset.
            with suppress(KafkaException):
                self.commit(offset)

        thread = Thread(target=attempt, daemon=True)
        thread.start()
        return thread


def test_the_guides_settings_end_the_hang_in_send_offsets_to_transaction(folder):
    kafka = Node("back-kafka", folder, 1, Kind.KAFKA)
    vltava = Node("back-vltava", folder, 2, roles="broker")
    both = Cluster("back", folder, [kafka, vltava])
    both.format(voters([kafka]), {"offsets.topic.num.partitions": 4, "transaction.state.log.num.partitions": 4})
    advised = as_mapping(code_block("how-to/migration.md", "properties", "connections.max.idle.ms"))

    with both:
        assert protocol.create_topic(kafka.port, TOPIC, [[kafka.id, vltava.id]]) == protocol.NONE
        # Only the group coordinator moves, so no other connection opens later and ends the hang by chance.
        groups = names_at(vltava, protocol.GROUP, "group")
        ids = names_at(kafka, protocol.TRANSACTION, "producer")

        def worker(settings):
            own = {"bootstrap.servers": both.bootstrap, "transactional.id": next(ids)}
            return Worker(own | settings, next(groups))

        with_defaults = [worker({}) for _ in range(PRODUCERS)]
        with_settings = [worker(advised) for _ in range(PRODUCERS)]
        workers = with_defaults + with_settings
        for each in workers:
            each.commit_in_background(1)
        eventually("the first commits", lambda: [each.committed for each in workers], [[1]] * len(workers))
        wait_for("the ISRs", both.is_in_sync)

        vltava.stop()
        eventually("the brokers", lambda: protocol.brokers(kafka.port), {kafka.id})
        hanging = [each.commit_in_background(2) for each in with_defaults]
        for each in with_settings:
            each.commit_in_background(2)

        eventually("the second commits", lambda: [each.committed for each in with_settings], [[1, 2]] * PRODUCERS)
        assert any(thread.is_alive() for thread in hanging), "no producer hangs, so the settings have not been tested"
