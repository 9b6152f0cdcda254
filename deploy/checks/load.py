"""A producer and a consumer that run while a cluster changes."""

import json
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from harness.expectations import expect
from programs import run, vltava, wait_until


def stored(topic: str, connection: list[str]) -> list[int]:
    return sorted(map(int, run(vltava(), "consume", topic, "--timeout-ms", "120000", *connection).split()))


@contextmanager
def load(topic: str, connection: list[str], after_creation: Callable[[], None] = lambda: None) -> Iterator[None]:
    """Writes numbers with acks=all meanwhile. Each must be consumed and stored exactly once, and on all replicas."""
    binary, options = str(vltava()), ["--timeout-ms", "120000", *connection]
    run(binary, "topics", "create", topic, "--partitions", "3", "--if-not-exists", *options)
    after_creation()
    produce = [binary, "produce", topic, "--key-separator", ":", "--set", "acks=all", *options]
    consume = [binary, "consume", topic, "--follow", "--from", "earliest", *options]
    producer = subprocess.Popen(produce, stdin=subprocess.PIPE, text=True, bufsize=1)
    consumer = subprocess.Popen(consume, stdout=subprocess.PIPE, text=True)
    stop = threading.Event()
    sent: list[float] = []
    received: list[tuple[int, float]] = []

    def write() -> None:
        while producer.stdin and not stop.wait(0.1):
            numbers = range(len(sent), len(sent) + 10)
            sent.extend([time.monotonic()] * len(numbers))
            producer.stdin.write("".join(f"{number}:{number}\n" for number in numbers))

    def read() -> None:
        while consumer.stdout and (line := consumer.stdout.readline()):
            received.append((int(line), time.monotonic()))

    def is_replicated() -> bool:
        behind = json.loads(run(binary, "topics", "describe", topic, "--under-replicated", "--json", *options))
        return not any(it["partitions"] for it in behind["topics"])

    writer = threading.Thread(target=write, daemon=True)
    try:
        writer.start()
        threading.Thread(target=read, daemon=True).start()
        wait_until("records flow", lambda: received)
        yield
        stop.set()
        writer.join()
        producer.communicate()
        expect(producer.returncode == 0, "a write failed")
        wait_until("the consumer has every record", lambda: len(received) >= len(sent) or consumer.poll() is not None)
    finally:
        stop.set()
        for process in (producer, consumer):
            process.kill()
            process.wait()
    for found in (sorted(number for number, _ in received), stored(topic, connection)):
        expect(found == list(range(len(sent))), f"{len(sent)} records were written, and {len(found)} read")
    wait_until("all replicas are in sync", is_replicated)
    delay = max(at - sent[number] for number, at in received)
    print(f"  {topic}: {len(sent)} records, each read once; the slowest took {delay:.1f} s", flush=True)
