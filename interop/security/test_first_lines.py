"""Runs docs/tutorials/secure-node.md. The Java client and librdkafka then use the files that it has made.

`crates/cli/cli/tests/first_lines.rs` checks that it exposes no password.
"""

import contextlib
import subprocess

from confluent_kafka import Consumer, Producer

from harness.java import client_java
from harness.pages import Shell, with_ports
from harness.ports import reserve_ports
from harness.waiting import TIMEOUT_SECONDS, becomes_true

SERVE = "vltava serve server.properties"
CLIENTS = {"kafka-clients", "librdkafka"}


def write_with_java(value, server):
    words = ["--bootstrap-server", server, "--topic", "orders", "--command-config", "alice.properties"]
    subprocess.run([*client_java(), "org.apache.kafka.tools.ConsoleProducer", *words], input=f"{value}\n", text=True,
                   timeout=TIMEOUT_SECONDS, check=False)


def read(settings, expected):
    """The values that have arrived when all expected ones are among them, or at the timeout."""
    seen = set()

    def has_all():
        message = consumer.poll(1)
        if message is not None and not message.error():
            seen.add(message.value().decode())
        return expected <= seen

    with contextlib.closing(Consumer({**settings, "group.id": "billing", "auto.offset.reset": "earliest"})) as consumer:
        consumer.subscribe(["orders"])
        becomes_true(has_all)
    return seen


def test_quick_start(folder, checks, monkeypatch):
    monkeypatch.chdir(folder)
    port, controller = reserve_ports(2)

    def adapt(text):
        text = text.replace(SERVE, f"{SERVE} --set vltava.metrics.listener=")
        return with_ports(text, {9092: port, 9093: controller})

    with contextlib.closing(Shell(folder, {}, adapt)) as shell:
        shell.follow("tutorials/secure-node.md")
        # The file for `kcat -F`.
        settings = dict(line.split("=", 1) for line in (folder / "alice.librdkafka").read_text().splitlines())
        producer = Producer(settings)
        producer.produce("orders", "librdkafka")
        producer.flush(TIMEOUT_SECONDS)
        write_with_java("kafka-clients", f"localhost:{port}")
        seen = read(settings, CLIENTS)
    for client in sorted(CLIENTS):
        checks.verify(client, client in seen, "its record has not arrived")
