"""An application on librdkafka: one producer and two consumer groups.

    application.py SERVERS TOPIC [PRODUCER_KEY=VALUE]...

`src/loads/cluster/application.rs` describes what it reads and prints.
"""

import random
import sys
import threading
import time

from confluent_kafka import Consumer, Producer

KEYS = 100_000
MAX_QUEUED = 50_000
TIMEOUT_SECONDS = 120
# A value starts with {"due":"NANOSECONDS".
DUE = slice(8, 28)


def fields(seed: int) -> bytes:
    numbers = random.Random(seed)
    return b"".join(b',"field_%02d":"value %07d"' % (index, numbers.randrange(10**7)) for index in range(36))


def consume(servers: str, topic: str, group: str, received: list[tuple[int, int]]) -> None:
    consumer = Consumer({"bootstrap.servers": servers, "group.id": group, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    while True:
        message = consumer.poll(1)
        if message is not None and message.error() is None:
            received.append((int((message.value() or b"")[DUE]), time.monotonic_ns()))


def main(servers: str, topic: str, settings: list[str]) -> None:
    producer = Producer({"bootstrap.servers": servers, **dict(setting.split("=", 1) for setting in settings)})
    groups: list[list[tuple[int, int]]] = [[], []]
    for index, received in enumerate(groups):
        threading.Thread(target=consume, args=(servers, topic, f"{topic}-{index}", received), daemon=True).start()
    bodies = [fields(seed) for seed in range(1000)]
    for line in sys.stdin:
        rate, count = map(int, line.split())
        begin, period = time.monotonic_ns(), 10**9 // rate
        schedule = range(begin, begin + count * period, period)
        for number, due in enumerate(schedule):
            while time.monotonic_ns() < due or len(producer) > MAX_QUEUED:
                time.sleep(0.001)
                producer.poll(0)
            producer.produce(topic, b'{"due":"%020d"%s}' % (due, bodies[number % 1000]), b"key-%d" % (number % KEYS))
        producer.flush(TIMEOUT_SECONDS)
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while min(map(len, groups)) < count and time.monotonic() < deadline:
            time.sleep(0.01)
        print("done", flush=True)
        waits = sorted((at - due) // 1000 for received in groups for due, at in received)
        for received in groups:
            if sorted(due for due, _ in received) != list(schedule):
                sys.exit("a group did not read each record exactly once")
            received.clear()
        print(waits[len(waits) // 2], waits[len(waits) * 99 // 100], flush=True)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], sys.argv[3:])
