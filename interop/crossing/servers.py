"""The servers of a run: three nodes, MinIO, and one node as the source of a mirror. Also the operator's shell."""

import json
import os
import shlex
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import confluent_kafka

from crossing.ledger import Fetched
from harness.cluster import Cluster, cluster
from harness.environment import VLTAVA
from harness.expectations import CheckError
from harness.server import Server
from harness.topics import position
from harness.waiting import TIMEOUT_SECONDS, heartbeat_interval, outlasting, wait_for
from queues import workers
from stores import history
from stores.emulators import Emulator
from streams.brokers import SHORT_SESSIONS

PLAIN_SESSION_MS = 6000
SESSION_MS = outlasting(PLAIN_SESSION_MS)
# Faults grow with the sessions under injected stalls, so that the long ones still get a broker fenced.
FAULT_SCALE = SESSION_MS / PLAIN_SESSION_MS
HEARTBEAT_MS = heartbeat_interval(1000)
# Background work that takes minutes by default happens within a run.
SETTINGS = {
    "log.initial.task.delay.ms": 0,
    "log.retention.check.interval.ms": 1000,
    "log.cleaner.backoff.ms": 1000,
    "log.segment.delete.delay.ms": 500,
    "remote.log.manager.task.interval.ms": 1000,
    "leader.imbalance.check.interval.seconds": 1,
    "broker.session.timeout.ms": SESSION_MS,
    "broker.heartbeat.interval.ms": HEARTBEAT_MS,
    "replica.lag.time.max.ms": outlasting(10000),
    "group.share.min.record.lock.duration.ms": 5000,
    "group.share.record.lock.duration.ms": outlasting(5000),
    **{f"group.{kind}.{key}": value for kind in ("consumer", "share", "streams") for key, value in {
        "min.session.timeout.ms": SESSION_MS, "session.timeout.ms": SESSION_MS, "assignment.interval.ms": 0,
        "min.heartbeat.interval.ms": HEARTBEAT_MS, "heartbeat.interval.ms": HEARTBEAT_MS}.items()},
}


class CommandError(CheckError):
    """A command exited with an error."""


class Unreadable(CheckError):
    """A consumer did not reach the end of a topic."""


def client_settings(nodes: Cluster) -> dict[str, Any]:
    return {"bootstrap.servers": nodes.bootstrap, "log_level": 2, "reconnect.backoff.max.ms": 1000,
            "socket.timeout.ms": outlasting(10000), "topic.metadata.refresh.interval.ms": 2000}


class Servers:
    """They run until `stack` closes."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder = folder
        self.journal: list[str] = []
        self.store = stack.enter_context(Emulator("minio", folder))
        self.source = stack.enter_context(cluster("source", folder, SETTINGS))
        store = dict(line.split("=", 1) for line in (history.SETTINGS + self.store.settings).splitlines())
        settings = store | workers.settings(3) | SHORT_SESSIONS | SETTINGS
        settings["rlmm.config.remote.log.metadata.topic.min.isr"] = 2
        self.main = stack.enter_context(cluster("main", folder, settings, nodes=3))
        (folder / "bin").mkdir()
        (folder / "bin/vltava").symlink_to(VLTAVA)
        # No profile and no variable of the user may lead a printed command to another cluster.
        self.variables = {"PATH": f"{folder}/bin:{os.environ['PATH']}", "HOME": str(folder),
                          "VLTAVA_CONNECT_URL": "http://127.0.0.1:0", "VLTAVA_TIMEOUT_MS": "30000"}

    def processes(self) -> list[Server]:
        return [*self.main.brokers, *self.source.brokers, self.store]

    def note(self, text: str) -> None:
        """Adds a line to the steps that a failure prints. Its time is UTC, as in the logs."""
        self.journal.append(f"{time.strftime('%H:%M:%S', time.gmtime())} {text}")
        print(self.journal[-1], flush=True)

    def shell(self, line: str, nodes: Cluster | None = None, codes: tuple[int, ...] = (0,)) -> str:
        """Runs a command line as an operator of the main cluster would, or of `nodes`."""
        variables = self.variables | {"VLTAVA_BOOTSTRAP_SERVER": (nodes or self.main).bootstrap}
        done = subprocess.run(["sh", "-c", line], cwd=self.folder, env=variables, stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, check=False, timeout=2 * TIMEOUT_SECONDS)
        if done.returncode not in codes:
            raise CommandError(f"`{line}` exited with {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout

    def query(self, words: str, nodes: Cluster | None = None, codes: tuple[int, ...] = (0,)) -> Any:
        return json.loads(self.shell(f"vltava {words} --json", nodes, codes))

    def change(self, words: str, nodes: Cluster | None = None, done_if: str | None = None) -> None:
        """Repeats a command until it succeeds. The error `done_if` shows that an attempt that timed out took effect."""
        self.note(f"  {'at the source: ' if nodes is self.source else ''}vltava {words}")

        def attempt() -> bool:
            try:
                self.shell(f"vltava {words}", nodes)
            except CommandError as error:
                if done_if is None or done_if not in str(error):
                    time.sleep(0.5)
                    raise
            return True

        wait_for(f"`vltava {words}`", attempt, transient=(CommandError,))

    def configure(self, resource: str, configs: dict[str, object], nodes: Cluster | None = None) -> None:
        """`resource` is like `--topic orders`."""
        self.change(f"configs alter {resource} {flags('--set', configs)}", nodes)

    def read(self, topic: str, ends: dict[int, int] | None = None, seconds: float = 20) -> list[Fetched]:
        """All committed records of a topic of the main cluster, whose partitions must reach the offsets `ends`."""
        settings = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True,
                    "fetch.wait.max.ms": 50, "auto.offset.reset": "earliest", "check.crcs": True}
        consumer = confluent_kafka.Consumer(client_settings(self.main) | settings)
        deadline = time.monotonic() + seconds
        try:
            described = consumer.list_topics(topic, seconds).topics[topic]
            if described.error:
                raise Unreadable(f"{topic} cannot be read: {described.error.str()}")
            waiting = dict.fromkeys(described.partitions, 0) | (ends or {})
            consumer.assign([position(topic, it, confluent_kafka.OFFSET_BEGINNING) for it in waiting])
            records = []
            while waiting:
                if time.monotonic() > deadline:
                    raise Unreadable(f"the partitions of {topic} cannot be read up to the offsets {waiting}")
                message: Any = consumer.poll(0.5)
                if message is None:
                    continue
                partition = message.partition()
                if not message.error():
                    key, value = (it and it.decode(errors="replace") for it in (message.key(), message.value()))
                    records.append(Fetched(partition, message.offset(), key, value, dict(message.headers() or [])))
                elif (message.error().code() == confluent_kafka.KafkaError._PARTITION_EOF
                      and message.offset() >= waiting.get(partition, 0)):
                    waiting.pop(partition, None)
            return records
        except confluent_kafka.KafkaException as error:
            raise Unreadable(f"{topic} cannot be read: {error}") from None
        finally:
            consumer.close()


def flags(flag: str, configs: dict[str, object]) -> str:
    return " ".join(f"{flag} {shlex.quote(f'{key}={value}')}" for key, value in configs.items())
