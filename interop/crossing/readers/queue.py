"""A share group of librdkafka that reads all topics. Each job that it rejects must get a dead letter."""

import random
from collections.abc import Iterator

from crossing.ledger import Entry
from crossing.readers.base import Deliveries, Reader
from crossing.readers.groups import member
from harness.server import Server

DEAD_LETTERS = "dlq.queue"


class ShareGroup(Reader):
    def prepare(self, chance: random.Random) -> Server:
        self.servers.change(f"topics create {DEAD_LETTERS} --config errors.deadletterqueue.group.enable=true",
                            done_if="already exists")
        self.servers.configure(f"--group {self.name}", {
            "share.auto.offset.reset": "earliest",
            "share.isolation.level": "read_committed",
            "errors.deadletterqueue.topic.name": DEAD_LETTERS,
            "errors.deadletterqueue.copy.record.enable": "true",
        })
        self.starts_at_earliest = True
        # The jobs whose dead letters an operator has deleted.
        self.deleted_letters: set[Entry] = set()
        process = member(self, "share", {"share.acknowledgement.mode": "explicit"})
        self.deliveries = Deliveries(process)
        return process

    def collect(self) -> None:
        self.received.update(self.deliveries.read())

    def dead_letters(self) -> set[Entry]:
        """The jobs that have one. A letter without a copy names only the job's offset."""
        by_value = {value: entry for it in self.topics for value, entry in it.ledger.by_value.items()}
        by_offset = {(it.name, entry.partition, entry.offset): entry
                     for it in self.topics for entry in it.ledger.acknowledged()}
        jobs = set()
        for letter in self.servers.read(DEAD_LETTERS):
            topic, partition, offset = (letter.headers[f"__dlq.errors.{it}"] for it in ("topic", "partition", "offset"))
            if letter.value:
                # A job also gets a letter if its deliveries were lost too often. `wrong_records` checks the copy.
                self.received.add(letter.value)
            job = by_value.get(letter.value) if letter.value else by_offset.get((topic.decode(), int(partition),
                                                                                 int(offset)))
            if job:
                jobs.add(job)
        return jobs

    def unfinished(self) -> Iterator[str]:
        letters = self.dead_letters() | self.deleted_letters
        yield from super().unfinished()
        for topic in self.topics:
            if missing := [it for it in topic.ledger.required() if it.is_rejected and it not in letters]:
                yield f"{len(missing)} rejected jobs of {topic.name} have no dead letter, first {missing[0]}"
        [group] = self.servers.query(f"groups describe {self.name}")["groups"]
        if behind := [it for it in group["offsets"] if it["lag"] != 0]:
            yield f"{self.name} has unfinished jobs: {behind}"

    def end_round(self) -> None:
        # With the default, an added partition and a recreated topic must still be read from their beginning.
        if self.starts_at_earliest:
            self.servers.change(f"configs alter --group {self.name} --delete share.auto.offset.reset")
            self.starts_at_earliest = False
