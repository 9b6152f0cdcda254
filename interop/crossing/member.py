"""A librdkafka member of a consumer group or a share group: `member.py consumer|share SETTINGS TOPIC...`.

SETTINGS is JSON. It prints `got VALUE` for each delivery, and `done VALUE` when the broker has confirmed the commit or
the acknowledgement. A share consumer rejects the values that say so. SIGTERM makes it leave its group.
"""

import json
import signal
import sys
import threading
from typing import Any

import confluent_kafka

# A consumer gathers records for this long, which saves commits.
PAUSE_SECONDS = 0.3


def report(event: str, records: list[Any]) -> None:
    print("".join(f"{event} {it.value().decode()}\n" for it in records if it.value()), end="", flush=True)


def consume(consumer: Any) -> None:
    records = [it for it in consumer.consume(1000, PAUSE_SECONDS) if not it.error()]
    report("got", records)
    if records:
        ends = {(it.topic(), it.partition()): it.offset() + 1 for it in records}
        offsets = [confluent_kafka.TopicPartition(*partition, end) for partition, end in ends.items()]
        results = consumer.commit(offsets=offsets, asynchronous=False)
        confirmed = {(it.topic, it.partition) for it in results if it.error is None}
        report("done", [it for it in records if (it.topic(), it.partition()) in confirmed])


def share(consumer: Any) -> None:
    types = confluent_kafka.AcknowledgeType
    records = list(consumer.poll(1))
    report("got", records)
    for record in records:
        consumer.acknowledge(record, types.REJECT if b"-reject" in (record.value() or b"") else types.ACCEPT)
    if records:
        confirmed = {(it.topic, it.partition) for it, error in consumer.commit_sync(10).items() if error is None}
        report("done", [it for it in records if (it.topic(), it.partition()) in confirmed])


def main(kind: str, settings: str, *topics: str) -> None:
    is_stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: is_stopping.set())
    create, poll = (confluent_kafka.ShareConsumer, share) if kind == "share" else (confluent_kafka.Consumer, consume)
    consumer: Any = create(json.loads(settings))
    consumer.subscribe(list(topics))
    while not is_stopping.is_set():
        try:
            poll(consumer)
        except confluent_kafka.KafkaException as error:
            print(f"error: {error}", flush=True)
            if error.args[0].fatal():
                raise
            is_stopping.wait(PAUSE_SECONDS)
    consumer.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
