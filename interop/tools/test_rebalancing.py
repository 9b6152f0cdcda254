"""librdkafka members that exceed max.poll.interval.ms give no reason when they leave. `groups describe` finds it."""

import json
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Consumer

from harness.environment import VLTAVA
from harness.node import SingleNode
from harness.waiting import outlasting, wait_for

INTERVAL_MS = outlasting(3000)
PROTOCOLS = ["classic", "consumer"]


def consume(address, protocol, is_slow, stop):
    settings = {"session.timeout.ms": INTERVAL_MS, "heartbeat.interval.ms": 300} if protocol == "classic" else {}
    consumer = Consumer({
        "bootstrap.servers": address, "group.id": protocol if is_slow else "calm", "group.protocol": protocol,
        "client.id": "slow\x1b[2J", "max.poll.interval.ms": INTERVAL_MS if is_slow else 300_000,
        "auto.offset.reset": "earliest", "log_level": 0, **settings})
    consumer.subscribe(["orders"])
    while not stop.is_set():
        record = consumer.poll(0.1)
        if is_slow and record and not record.error():
            stop.wait(INTERVAL_MS / 1000 + 1.5)
    consumer.close()


def test_a_slow_member_marks_its_group_in_both_protocols(folder):
    with SingleNode(folder, {"group.min.session.timeout.ms": 1000}) as node, ThreadPoolExecutor(3) as threads:
        def vltava(*words, text=""):
            command = [VLTAVA, *words, "-b", node.address]
            return subprocess.run(command, input=text, capture_output=True, text=True, check=False).stdout

        def marks():
            groups = json.loads(vltava("groups", "describe", "--json")).get("groups", [])
            return {group["id"]: group["keeps_rebalancing"] for group in groups}

        vltava("topics", "create", "orders")
        vltava("produce", "orders", text="record\n" * 100)
        stop = threading.Event()
        members = [(protocol, True) for protocol in PROTOCOLS] + [("consumer", False)]
        running = [threads.submit(consume, node.address, *member, stop) for member in members]
        try:
            found = wait_for("both marks", marks, 60 + INTERVAL_MS / 100, max_delay=1,
                             until=lambda it: all(it.get(protocol) for protocol in PROTOCOLS))
            text = vltava("groups", "describe", *PROTOCOLS)
        finally:
            stop.set()
        for member in running:
            member.result()

    assert found["calm"] is None
    for protocol in PROTOCOLS:
        assert found[protocol]["cause"] == "poll-interval", found
        expected = f"'slow\x1b[2J' at 127.0.0.1 exceeds max.poll.interval.ms ({INTERVAL_MS} ms)"
        assert expected in found[protocol]["explanation"]
    assert text.count("the group keeps rebalancing: ") == 2 and "\x1b" not in text, text
