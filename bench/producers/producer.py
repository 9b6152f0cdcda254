"""A librdkafka producer for the failover benchmarks.

    producer.py SERVERS TOPIC PREFIX RECORDS_PER_SECOND [KEY=VALUE]...

`src/loads/cluster/producers.rs` describes what it reads and prints.
"""

import itertools
import sys
import threading
import time
from functools import partial

from confluent_kafka import KafkaError, Message, Producer

FLUSH_TIMEOUT_SECONDS = 120


class Acknowledgements:
    """Counts acknowledgements and keeps the longest wait among the records that were sent after `measure`."""

    def __init__(self, ready_after: int) -> None:
        self.ready_after = ready_after
        self.count = 0
        self.longest = 0.0
        self.measuring = threading.Event()
        self.stopping = threading.Event()

    def read_commands(self) -> None:
        sys.stdin.readline()
        self.measuring.set()
        sys.stdin.read()
        self.stopping.set()

    def record(self, sent: float, is_measured: bool, error: KafkaError | None, _message: Message) -> None:
        if error is not None:
            print(error, file=sys.stderr)
            return
        self.count += 1
        if is_measured:
            self.longest = max(self.longest, time.monotonic() - sent)
        if self.count == self.ready_after:
            print("ready", flush=True)


def main(servers: str, topic: str, prefix: str, rate: int, settings: list[str]) -> None:
    producer = Producer({"bootstrap.servers": servers, **dict(setting.split("=", 1) for setting in settings)})
    acknowledgements = Acknowledgements(ready_after=rate)
    threading.Thread(target=acknowledgements.read_commands, daemon=True).start()
    begin = time.monotonic()
    for number in itertools.count():
        if acknowledgements.stopping.is_set():
            producer.flush(FLUSH_TIMEOUT_SECONDS)
            print(number, acknowledgements.count, round(acknowledgements.longest * 1e6), flush=True)
            return
        while (early := begin + number / rate - time.monotonic()) > 0:
            producer.poll(max(early, 0.001))
        callback = partial(acknowledgements.record, time.monotonic(), acknowledgements.measuring.is_set())
        producer.produce(topic, f"{prefix}{number}".encode(), on_delivery=callback)
        producer.poll(0)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], sys.argv[3], int(sys.argv[4]), sys.argv[5:])
