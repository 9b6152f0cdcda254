"""One node with a data directory that Apache Kafka and Vltava serve from, with the same server.properties."""

import contextlib
import os
import socket
import subprocess
import sys
import time
from pathlib import Path

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient

sys.path.append(str(Path(__file__).resolve().parent.parent / "tools"))
from ports import reserve_ports  # noqa: E402

LIBS = Path(os.environ["KAFKA_LIBS"]).resolve()
VLTAVA = Path(os.environ["VLTAVA"]).resolve()
CLUSTER = "MkU3OEVBNTcwNTJENDM2Qg"
WAIT = 60
TRANSACTION_PARTITIONS = 3
LOGGING = Path(__file__).resolve().parent.parent / "kafka/log4j2.xml"
JAVA = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", f"-Dlog4j2.configurationFile={LOGGING}", "-cp", f"{LIBS}/*"]


def properties(folder, port, controller, standalone):
    quorum = "bootstrap.servers=" if standalone else "voters=1@"
    return f"""\
process.roles=broker,controller
node.id=1
controller.quorum.{quorum}127.0.0.1:{controller}
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
log.dirs={folder}/a,{folder}/b
auto.create.topics.enable=false
group.initial.rebalance.delay.ms=0
offsets.topic.num.partitions=3
offsets.topic.replication.factor=1
transaction.state.log.num.partitions={TRANSACTION_PARTITIONS}
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
# Members of groups hear soon of what changes.
group.consumer.min.heartbeat.interval.ms=500
group.consumer.heartbeat.interval.ms=500
group.consumer.assignment.interval.ms=0
log.cleaner.backoff.ms=500
log.segment.delete.delay.ms=1000
# Snapshots of the metadata are made and read, too.
metadata.log.max.record.bytes.between.snapshots=4096
broker.session.timeout.ms=9000
vltava.metrics.listener=
"""


def commands(kind):
    if kind == "kafka":
        return [*JAVA, "kafka.tools.StorageTool", "format"], [*JAVA, "kafka.Kafka"]
    return [str(VLTAVA), "format"], [str(VLTAVA), "serve"]


class Node:
    """The one node that both programs are in turn."""

    def __init__(self, folder, first):
        self.folder = folder
        self.port, controller = reserve_ports(2)
        self.file = Path(folder, "server.properties")
        # One journey has a quorum whose voters can change, as Kafka's own introduction formats it; the other a static one.
        standalone = ["--standalone"] if first == "kafka" else []
        self.file.write_text(properties(folder, self.port, controller, standalone))
        formatting = [*commands(first)[0], "-t", CLUSTER, "-c", str(self.file), *standalone]
        done = subprocess.run(formatting, capture_output=True, text=True, timeout=90)
        if done.returncode != 0:
            sys.exit(f"{first} cannot format: {done.stdout}{done.stderr}")
        self.settings = {"bootstrap.servers": f"127.0.0.1:{self.port}", "socket.timeout.ms": 20000, "reconnect.backoff.max.ms": 500,
                         "log_level": 2}

    @contextlib.contextmanager
    def served_by(self, kind, ends_with):
        log = Path(self.folder, f"{kind}.log")
        with open(log, "ab") as output:
            process = subprocess.Popen([*commands(kind)[1], str(self.file)], stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        try:
            self.wait_for(process, log)
            yield
            if process.poll() is not None:
                sys.exit(f"{kind} ended:\n{log.read_text(errors='replace')[-4000:]}")
        finally:
            process.send_signal(ends_with)
            process.wait()

    def wait_for(self, process, log):
        deadline = time.monotonic() + WAIT
        admin = None
        while time.monotonic() < deadline:
            if process.poll() is not None:
                sys.exit(f"the start failed:\n{log.read_text(errors='replace')[-4000:]}")
            with contextlib.suppress(OSError, KafkaException):
                with socket.create_connection(("127.0.0.1", self.port), 1):
                    admin = admin or AdminClient(self.settings)
                    if admin.list_topics(timeout=5).brokers:
                        return
            time.sleep(0.1)
        sys.exit(f"the node did not answer within {WAIT} s:\n{log.read_text(errors='replace')[-4000:]}")
