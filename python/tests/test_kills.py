"""An exactly-once count in two processes, which are killed while they process records."""

import os
import random
import shutil
import subprocess
import sys
import time
from collections import Counter

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from waiting import TIMEOUT_SECONDS, outlasting

KILLS = 30 if os.environ.get("LONG") else 3
APPLICATION = """
import os, pathlib, sys
from vltava_streams import App

servers, state, timeout_ms = sys.argv[1:]
app = App("count", servers, exactly_once=True, state_dir=state, config={"transaction.timeout.ms": int(timeout_ms)})
working = pathlib.Path(f"{os.getpid()}.working")
words = app.stream("lines", value=str).flat_map_values(str.split).group_by(lambda word: word, name="words")
counts = words.aggregate("counts", 0, lambda count, _: working.touch() or count + 1)
counts.to("totals")
app.run()
"""


@pytest.fixture
def kafka_broker_config():
    return {
        "group.streams.session.timeout.ms": outlasting(2000),
        "transaction.abort.timed.out.transaction.cleanup.interval.ms": 200,
    }


def test_count_is_exact_after_kills(kafka_broker, tmp_path):
    kafka_broker.create_topic("lines", 4)
    kafka_broker.create_topic("totals")
    servers, rng, expected, found = kafka_broker.bootstrap_servers, random.Random(1), Counter(), {}
    producer = Producer({"bootstrap.servers": servers, "enable.idempotence": True})
    consumer = Consumer({"bootstrap.servers": servers, "group.id": "check", "fetch.wait.max.ms": 50})
    consumer.assign([TopicPartition("totals", 0, 0)])

    def start(index):
        arguments = [servers, f"state-{index}", str(outlasting(3000))]
        return subprocess.Popen([sys.executable, "-c", APPLICATION, *arguments], cwd=tmp_path)

    def send(words, partition):
        expected.update(words)
        producer.produce("lines", " ".join(words), "key", partition=partition)

    def wait_until(holds, *, feed=True):
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not holds():
            assert time.monotonic() < deadline, f"the last counts were {found}, of {dict(expected)}"
            exit_codes = [process.poll() for process in processes]
            assert exit_codes == [None, None], f"a process has exited: {exit_codes}"
            if feed:
                send([f"word{rng.randrange(40)}" for _ in range(5)], rng.randrange(4))
            for message in consumer.consume(1000, 0.02):
                word, count = message.key().decode(), int(message.value())
                assert found.get(word, 0) < count <= expected[word]
                found[word] = count

    processes = [start(0), start(1)]
    try:
        for kill in range(KILLS):
            index, sent = kill % 2, expected.total()
            wait_until(lambda sent=sent: sum(found.values()) > sent)
            # The process has just counted a word, so it has changes that are not committed.
            working = tmp_path / f"{processes[index].pid}.working"
            working.unlink(missing_ok=True)
            wait_until(working.exists)
            processes[index].kill()
            processes[index].wait()
            if kill % 3 == 2:
                shutil.rmtree(tmp_path / f"state-{index}")
            processes[index] = start(index)
        # When these are counted, all earlier words are too: they follow them through every repartition partition.
        for partition in range(4):
            send([f"last{number}" for number in range(40)], partition)
        wait_until(lambda: all(found.get(f"last{number}") == 4 for number in range(40)), feed=False)
        wait_until(lambda: found == expected, feed=False)
    finally:
        for process in processes:
            process.kill()
            process.wait()
        consumer.close()
