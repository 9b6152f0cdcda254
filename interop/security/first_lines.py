#!/usr/bin/env python3
"""docs/security.md leads from nothing to a secured node: its lines are run as they stand there, and Java's client and librdkafka use what they have made.

    VLTAVA=target/release/vltava KAFKA_LIBS=interop/.cache/kafka-4.4.0/libs interop/.cache/python/bin/python interop/security/first_lines.py

`crates/cli/cli/tests/first_lines.rs` does the same with our own client.
"""

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from confluent_kafka import Consumer, Producer

from node import HERE, LIBS, VLTAVA, reserve_ports

PAGE = HERE.parents[1] / "docs/security.md"
SERVE = "vltava serve server.properties"
WAIT = 60


def lines(ports):
    """The page's first block of commands, with ports that nobody has."""
    block = PAGE.read_text().split("```sh\n")[1].split("```")[0]
    for usual, own in [*ports.items(), (SERVE, f"{SERVE} --set vltava.metrics.listener=")]:
        if usual not in block:
            sys.exit(f"{PAGE} has no {usual} in its first block of commands")
        block = block.replace(usual, own)
    return block


@contextlib.contextmanager
def secured_node(script):
    """Returns when all lines are done, in this directory; ends what they have started."""
    path = f"{VLTAVA.parent}:{os.environ['PATH']}"
    with open("log", "wb") as log:
        shell = subprocess.Popen(["sh", "-e", "-c", f"{script}\ntouch done\nwait"], env={**os.environ, "PATH": path}, stdin=subprocess.DEVNULL,
                                 stdout=log, stderr=log, start_new_session=True)
    try:
        deadline = time.monotonic() + WAIT
        while not Path("done").exists():
            if shell.poll() is not None or time.monotonic() > deadline:
                sys.exit(f"the lines fail:\n{Path('log').read_text(errors='replace')[-3000:]}")
            time.sleep(0.1)
        yield
    finally:
        os.killpg(shell.pid, signal.SIGTERM)
        shell.wait()


def write_with_java(value, server):
    java = ["java", "-Xmx256m", f"@{HERE.parent}/kafka/quick.args", f"-Dlog4j2.configurationFile={HERE.parent / 'tools/log4j2.xml'}", "-cp", f"{LIBS}/*"]
    words = ["--bootstrap-server", server, "--topic", "orders", "--command-config", "alice.properties"]
    subprocess.run([*java, "org.apache.kafka.tools.ConsoleProducer", *words], input=f"{value}\n", text=True, timeout=WAIT, check=False)


def read(settings, expected):
    """What has arrived, when it is all that is expected or the time is over."""
    consumer = Consumer({**settings, "group.id": "billing", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    seen, deadline = set(), time.monotonic() + WAIT
    while not expected <= seen and time.monotonic() < deadline:
        message = consumer.poll(1)
        if message is not None and not message.error():
            seen.add(message.value().decode())
    consumer.close()
    return seen


def main():
    clients = {"kafka-clients", "librdkafka"}
    port, controller = reserve_ports(2)
    with tempfile.TemporaryDirectory(prefix="first-lines-", ignore_cleanup_errors=True) as folder:
        os.chdir(folder)
        with secured_node(lines({":9092": f":{port}", ":9093": f":{controller}"})):
            # What kcat -F reads.
            settings = dict(line.split("=", 1) for line in Path("alice.librdkafka").read_text().splitlines())
            producer = Producer(settings)
            producer.produce("orders", "librdkafka")
            producer.flush(WAIT)
            write_with_java("kafka-clients", f"localhost:{port}")
            seen = read(settings, clients)
        os.chdir("/")
    for client in sorted(clients):
        print(f"right {client}" if client in seen else f"WRONG {client}: its record has not arrived")
    sys.exit(0 if clients <= seen else 1)


if __name__ == "__main__":
    main()
