"""What every reader has: one process, the topics that it reads, and the values that it has got."""

import random
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from crossing.ledger import VALUE_PATTERN, Outcome
from crossing.servers import Servers
from crossing.topics import Topic
from crossing.violations import WrongRecords
from harness.server import Server


def label(value: str) -> str:
    return value.strip("<.>")


class Reader:
    """A subclass sets the process's command, and implements `collect`."""

    def __init__(self, name: str, servers: Servers, topics: Sequence[Topic], chance: random.Random) -> None:
        self.name = name
        self.servers = servers
        self.topics = list(topics)
        self.received: set[str] = set()
        self.process = self.prepare(chance)

    def prepare(self, chance: random.Random) -> Server:
        """Creates what the reader needs, and returns its process, which is not started yet."""
        raise NotImplementedError

    def start(self) -> None:
        """The first start. After a fault, only the process is started again."""
        self.process.spawn()

    def collect(self) -> None:
        """Adds to `received`. Raises `WrongRecords` if the reader's own guarantee is broken."""
        raise NotImplementedError

    def unfinished(self) -> Iterator[str]:
        """The work that has yet to be done, after the producers have finished."""
        self.collect()
        for topic in self.topics:
            if missing := [it for it in topic.ledger.required() if it.value not in self.received]:
                yield f"{self.name} lacks {len(missing)} records of {topic.name}, first {missing[0]}"

    def wrong_records(self) -> Iterator[str]:
        sent = {value: entry for topic in self.topics for value, entry in topic.ledger.by_value.items()}
        for value in self.received:
            if value not in sent:
                yield f"{self.name} got {label(value)}, which was never sent"
            elif sent[value].outcome is Outcome.ABORTED:
                yield f"{self.name} got {label(value)}, which was aborted"

    def end_round(self) -> None:
        """Called when all work of a round is done."""

    def needs_fixed(self, topic: Topic) -> bool:
        """Whether the topic must keep its id and its number of partitions."""
        return False

    @contextmanager
    def during_recreation(self, topic: Topic) -> Iterator[None]:
        """What the reader's operator does before and after a topic is deleted and created again."""
        yield


class Tail:
    """The complete lines that were appended to a file since the last call."""

    def __init__(self, file: Path) -> None:
        self.file = file
        self.position = 0

    def read(self) -> str:
        if not self.file.exists():
            return ""
        with self.file.open("rb") as stream:
            stream.seek(self.position)
            data = stream.read()
        data = data[:data.rfind(b"\n") + 1]
        self.position += len(data)
        return data.decode(errors="replace")


class Deliveries:
    """Follows the output of `crossing.member`."""

    def __init__(self, process: Server) -> None:
        self.name = process.name
        self.tail = Tail(process.log)
        self.confirmed: set[str] = set()

    def read(self) -> Iterator[str]:
        """The newly delivered values. None may follow the broker's confirmation of its commit or acknowledgement."""
        for event, value in re.findall(rf"(got|done) ({VALUE_PATTERN})", self.tail.read()):
            if event == "done":
                self.confirmed.add(value)
            elif value in self.confirmed:
                raise WrongRecords(f"{self.name} got {label(value)} again after the broker had confirmed it as done")
            else:
                yield value
