"""The table service writes the topics to Iceberg tables in the store, and PyIceberg reads them."""

import random
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from pyiceberg.exceptions import NoSuchTableError, RESTError

from crossing.ledger import Outcome
from crossing.readers.base import Reader
from crossing.servers import SESSION_MS, CommandError, Unreadable
from crossing.topics import Topic
from crossing.violations import WrongRecords
from harness.server import Server
from harness.waiting import outlasting, wait_for
from stores.emulators import ACCOUNT, SECRET
from tables.engines import NAMESPACE, open_catalog
from tables.writers import Writer


class TableService(Reader):
    """A topic that is compacted from its start gets an upsert table."""

    def prepare(self, chance: random.Random) -> Server:
        # A mirrored topic gets its table only after the switch.
        self.topics = [it for it in self.topics if not it.is_mirrored]
        self.upserts = [it for it in self.topics if it.ledger.is_compacted]
        # By topic, the snapshot that was read last, and its `_kafka` columns.
        self.scans: dict[str, tuple[int | None, list[dict[str, Any]]]] = {}
        writer = Writer(self.name, self.servers.folder, self.servers.main.bootstrap, {
            "topics": "|".join(it.name for it in self.topics),
            "table.format": "bytes",
            "table.commit.interval.ms": 2000,
            "session.timeout.ms": SESSION_MS,
            "request.timeout.ms": outlasting(10000),
            "store.url": "s3://bucket/lake",
            "store.endpoint": f"http://{self.servers.store.address}",
            "store.access.key.id": ACCOUNT,
            "store.secret.access.key": SECRET,
        })
        self.url = writer.url
        return writer

    def rows(self, topic: Topic) -> list[dict[str, Any]]:
        try:
            table = open_catalog(self.url, s3=self.servers.store.address).load_table((NAMESPACE, topic.name))
            snapshot = table.metadata.current_snapshot_id
            if topic.name not in self.scans or self.scans[topic.name][0] != snapshot:
                self.scans[topic.name] = snapshot, table.scan().to_arrow()["_kafka"].to_pylist()
        except (OSError, NoSuchTableError, RESTError) as error:
            raise Unreadable(f"the table of {topic.name} cannot be read: {error}") from None
        return self.scans[topic.name][1]

    def collect(self) -> None:
        # A row that disappears is missed, unless its record has been replaced or deleted.
        self.received = set()
        for topic in self.topics:
            rows = self.rows(topic)
            identity = "key" if topic in self.upserts else "offset"
            counts = Counter((it["partition"], it[identity]) for it in rows)
            if repeated := [it for it, count in counts.items() if count > 1]:
                raise WrongRecords(*(f"the table of {topic.name} has several rows for {it}" for it in repeated))
            self.received.update(it["value"].decode() for it in rows if it["value"])

    def unfinished(self) -> Iterator[str]:
        yield from super().unfinished()
        for topic in self.upserts:
            last = {(it.partition, it.key): it.serial for it in topic.ledger.acknowledged()}
            for entry in topic.ledger.entries:
                is_replaced = entry.serial < last.get((entry.partition, entry.key), -1)
                if is_replaced and entry.value in self.received and entry.outcome is not Outcome.ABORTED:
                    yield f"the table of {topic.name} still has {entry}, which a later record has replaced"

    @contextmanager
    def during_recreation(self, topic: Topic) -> Iterator[None]:
        yield
        if topic in self.topics:
            self.servers.note(f"  vltava tables drop {topic.name} --discard-rows")
            command = f"vltava tables drop {topic.name} --discard-rows --url {self.url}"
            wait_for(f"`{command}`", lambda: self.servers.shell(command), until=lambda _: True,
                     transient=(CommandError,))
