"""A librdkafka share consumer for the queues suite. workers.py describes its arguments and output."""

import sys
from typing import Any

import confluent_kafka


def main(bootstrap: str, name: str) -> None:
    types = confluent_kafka.AcknowledgeType
    consumer: Any = confluent_kafka.ShareConsumer({
        "bootstrap.servers": bootstrap, "group.id": name, "share.acknowledgement.mode": "explicit",
        "fetch.wait.max.ms": 100, "reconnect.backoff.max.ms": 500, "log_level": 2,
    })
    consumer.subscribe([name])
    while True:
        done = []
        for record in consumer.poll(1):
            value, count = record.value().decode(), record.delivery_count()
            print(f"got {value} {count}", flush=True)
            if value.startswith("fail") or (value.startswith("retry") and count == 1):
                consumer.acknowledge(record, types.RELEASE)
            else:
                consumer.acknowledge(record, types.REJECT if value.startswith("reject") else types.ACCEPT)
                done.append((record.partition(), f"done {value} {count}\n"))
        confirmed = {it.partition for it, error in consumer.commit_sync(5).items() if error is None}
        print("".join(line for partition, line in done if partition in confirmed), end="", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
