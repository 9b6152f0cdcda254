"""A librdkafka client with a generated file: traffic.py FILE NAME.

It writes NAME-0, NAME-1 and so on to partition 0 of `orders`, and prints each value once it has read it back.
A line on standard input ends it, and so does any failed send.
"""

import itertools
import select
import sys
from pathlib import Path
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition


def require_delivery(error: object, _: object) -> None:
    if error:
        sys.exit(f"a send has failed: {error}")


def main(file: str, name: str) -> None:
    lines = [line for line in Path(file).read_text().splitlines() if line and not line.startswith("#")]
    settings: dict[str, Any] = dict(line.split("=", 1) for line in lines)
    producer = Producer(settings)
    # Java's consumer is the group's only member, so both clients see all records.
    consumer = Consumer(settings | {"group.id": "shop", "enable.auto.commit": False})
    consumer.assign([TopicPartition("orders", 0, OFFSET_BEGINNING)])

    read = set()
    for number in itertools.count():
        value = f"{name}-{number}"
        producer.produce("orders", value.encode(), partition=0, on_delivery=require_delivery)
        producer.flush()
        while value.encode() not in read:
            if (message := consumer.poll(0.2)) is not None and not message.error():
                read.add(message.value())
        print(value, flush=True)
        if select.select([sys.stdin], [], [], 0.1)[0]:
            return


if __name__ == "__main__":
    main(*sys.argv[1:])
