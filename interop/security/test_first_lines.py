"""Runs the quick start of docs/how-to/security.md. The Java client and librdkafka then use the files that it has made.

`crates/cli/cli/tests/first_lines.rs` does the same with Vltava's client.
"""

import contextlib
import os
import signal
import subprocess

from confluent_kafka import Consumer, Producer

from harness.environment import ROOT, VLTAVA
from harness.java import client_java
from harness.ports import reserve_ports
from harness.server import log_tail
from harness.waiting import TIMEOUT_SECONDS, becomes_true

PAGE = ROOT / "docs/how-to/security.md"
SERVE = "vltava serve server.properties"
CLIENTS = {"kafka-clients", "librdkafka"}


def commands(ports):
    """The page's first block of commands, with free ports."""
    block = PAGE.read_text().split("```sh\n")[1].split("```")[0]
    for usual, own in [*ports.items(), (SERVE, f"{SERVE} --set vltava.metrics.listener=")]:
        assert usual in block, f"{PAGE} has no {usual} in its first block of commands"
        block = block.replace(usual, own)
    return block


@contextlib.contextmanager
def secured_node(folder, script):
    """Runs the script, and stops the node that it has started after the block."""
    log, done = folder / "log", folder / "done"
    env = os.environ | {"PATH": f"{VLTAVA.parent}:{os.environ['PATH']}"}
    with log.open("wb") as output:
        shell = subprocess.Popen(["sh", "-e", "-c", f"{script}\ntouch done\nwait"], env=env, stdin=subprocess.DEVNULL,
                                 stdout=output, stderr=output, start_new_session=True)
    try:
        becomes_true(lambda: done.exists() or shell.poll() is not None)
        assert done.exists(), f"the commands failed:\n{log_tail(log, 30)}"
        yield
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGTERM)
        shell.wait()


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
    with secured_node(folder, commands({":9092": f":{port}", ":9093": f":{controller}"})):
        # The file for `kcat -F`.
        settings = dict(line.split("=", 1) for line in (folder / "alice.librdkafka").read_text().splitlines())
        producer = Producer(settings)
        producer.produce("orders", "librdkafka")
        producer.flush(TIMEOUT_SECONDS)
        write_with_java("kafka-clients", f"localhost:{port}")
        seen = read(settings, CLIENTS)
    for client in sorted(CLIENTS):
        checks.verify(client, client in seen, "its record has not arrived")
