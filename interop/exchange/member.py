"""A member of a group, which stays in it while one program hands over to the other."""

import time

from confluent_kafka import Consumer, KafkaException

from exchange.node import WAIT
from harness.waiting import outlasting

PROTOCOLS = ["classic", "consumer"]


def group_of(protocol):
    return f"group-{protocol}"


def topic_of(protocol):
    return f"read-by-{protocol}"


class Stranded(Exception):
    """The last thing that Apache Kafka says when it is stopped can be that there is no broker. Where librdkafka 2.16 reads that just after it has lost
    the connection, it forgets the address, and never connects to anything again."""


class Member:
    def __init__(self, node, protocol):
        self.values = []
        self.consumer = Consumer({
            **node.settings,
            "group.id": group_of(protocol),
            "group.protocol": protocol,
            # Whoever comes with this name is the same member, and waits for nobody's session to end.
            "group.instance.id": "one",
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            # Where a handover outlasts the session, librdkafka sends a heartbeat without its id, and both programs fence it for good.
            **({"session.timeout.ms": 240_000} if protocol == "classic" else {}),
        })
        self.consumer.subscribe([topic_of(protocol)], on_assign=self.begin)

    def begin(self, consumer, partitions):
        """Who is given partitions reads from what is committed: what he has read and not committed comes again."""
        self.values.clear()

    def read_on(self, count):
        """The next values, as soon as so many are read and committed; what has come until then if that takes too long."""
        self.values = []
        deadline = time.monotonic() + WAIT
        while time.monotonic() < deadline:
            message = self.consumer.poll(0.5)
            if message is not None and message.error() is None:
                self.values.append(message.value().decode())
            elif message is not None and message.error().fatal():
                return [*self.values, str(message.error())]
            if len(self.values) >= count and self.commits():
                return self.values
        return [*self.values, f"and nothing more within {WAIT} s"]

    def reaches_a_broker(self):
        try:
            return bool(self.consumer.list_topics(timeout=outlasting(10_000) / 1000).brokers)
        except KafkaException:
            return False

    def commits(self):
        try:
            self.consumer.commit(asynchronous=False)
            return True
        except KafkaException:
            # He was thrown out, or the coordinator is not there yet: the next poll says which.
            return False

    def close(self):
        self.consumer.close()
