"""One node with a data directory that Apache Kafka and Vltava serve from, with the same server.properties."""

import contextlib
import signal
from collections.abc import Iterator
from pathlib import Path

from harness import protocol
from harness.environment import Kind
from harness.node import Node, combined_settings
from harness.waiting import TIMEOUT_SECONDS, heartbeat_interval, outlasting

WAIT = TIMEOUT_SECONDS
TRANSACTION_PARTITIONS = 3
SETTINGS = f"""\
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
auto.create.topics.enable=false
offsets.topic.num.partitions=3
transaction.state.log.num.partitions={TRANSACTION_PARTITIONS}
# Members of groups learn of changes soon.
group.consumer.min.heartbeat.interval.ms=500
group.consumer.heartbeat.interval.ms={heartbeat_interval(500)}
group.consumer.assignment.interval.ms=0
log.cleaner.backoff.ms=500
log.segment.delete.delay.ms=1000
# Snapshots of the metadata are made and read, too.
metadata.log.max.record.bytes.between.snapshots=4096
broker.session.timeout.ms={outlasting(9000)}
"""


class SharedNode(Node):
    """The one node that both programs run in turn. The program `first` formats it."""

    def __init__(self, folder: Path, first: Kind) -> None:
        super().__init__(f"from-{first.name.lower()}", folder, kind=first)
        # Apache Kafka formats a dynamic quorum, as its introduction does, and Vltava a static one.
        is_dynamic = first is Kind.KAFKA
        dynamic = {"controller.quorum.voters": None, "controller.quorum.bootstrap.servers": self.controller}
        directories = {"log.dirs": f"{folder}/a,{folder}/b"}
        self.configure(combined_settings([self]), SETTINGS, directories, dynamic if is_dynamic else {})
        self.format(*(["--standalone"] if is_dynamic else []))
        self.settings = {"bootstrap.servers": self.address, "socket.timeout.ms": 20000,
                         "reconnect.backoff.max.ms": 500, "log_level": 2}

    def is_ready(self) -> bool:
        return bool(protocol.brokers(self.port))

    def guards(self) -> list[Path]:
        """The directories that keep Apache Kafka from starting beside a journal."""
        return sorted(self.folder.glob("[ab]/vltava-must-replay-its-journal"))

    @contextlib.contextmanager
    def served_by(self, kind: Kind, ends_with: signal.Signals) -> Iterator[None]:
        self.kind = kind
        if kind is Kind.KAFKA:
            # A kill leaves all records in the page cache, and the manual then allows this.
            for guard in self.guards():
                guard.rmdir()
        with self:
            yield
            self.running()
            self.end(ends_with)
