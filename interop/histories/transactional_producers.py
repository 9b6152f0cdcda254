"""Transactional librdkafka producers that commit a record and an offset on request.

    transactional_producers.py SERVERS TOPIC

For the input line `commit`, every producer refreshes its metadata and commits one transaction. For `list`, it lists
all topics, which destroys its handles of stopped brokers. Then the line is printed.
The process exits with 1 if a producer hangs.
"""

import faulthandler
import os
import sys
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

PRODUCERS = 4
CALL_TIMEOUT_SECONDS = 30
LIST_TIMEOUT_SECONDS = 15
HANG_TIMEOUT_SECONDS = int(os.environ.get("DEADLINE_SECONDS", "120"))


class Worker:
    """Keeps its producer, and so its cached coordinators, until a call fails."""

    def __init__(self, servers: str, topic: str, number: int) -> None:
        name = f"worker-{number}"
        self.topic = topic
        # The response for all topics omits a stopped broker, so librdkafka destroys its handle.
        self.listed_topic = topic if number % 2 else None
        self.settings = {"bootstrap.servers": servers, "transactional.id": name, "log_level": "0"}
        self.group = Consumer({"group.id": name, "log_level": "0"}).consumer_group_metadata()
        self.producer: Producer | None = None

    def list_all(self) -> None:
        # librdkafka can queue the request for the stopped broker, and does not move it to another one.
        while self.producer is not None:
            try:
                self.producer.list_topics(None, LIST_TIMEOUT_SECONDS)
            except KafkaException as error:
                print(error, file=sys.stderr)
            else:
                return

    def commit(self) -> None:
        while True:
            try:
                self.try_commit()
            except KafkaException as error:
                print(error, file=sys.stderr)
                self.producer = None
            else:
                return

    def try_commit(self) -> None:
        if self.producer is None:
            self.producer = Producer(dict(self.settings))
            self.producer.init_transactions(CALL_TIMEOUT_SECONDS)
        self.producer.list_topics(self.listed_topic, CALL_TIMEOUT_SECONDS)
        self.producer.begin_transaction()
        self.producer.produce(self.topic, b"x")
        # All other connections are up afterwards, so no state change can end a wait for the group coordinator.
        self.producer.flush(CALL_TIMEOUT_SECONDS)
        offsets = [TopicPartition(self.topic, 0, 1)]
        self.producer.send_offsets_to_transaction(offsets, self.group, CALL_TIMEOUT_SECONDS)
        self.producer.commit_transaction(CALL_TIMEOUT_SECONDS)


def main(servers: str, topic: str) -> None:
    workers = [Worker(servers, topic, number) for number in range(PRODUCERS)]
    with ThreadPoolExecutor(PRODUCERS) as pool:
        for line in sys.stdin:
            faulthandler.dump_traceback_later(HANG_TIMEOUT_SECONDS, exit=True)
            list(pool.map(Worker.list_all if line == "list\n" else Worker.commit, workers))
            faulthandler.cancel_dump_traceback_later()
            print(line, end="", flush=True)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2])
