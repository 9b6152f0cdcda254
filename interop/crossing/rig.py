"""Everything that runs during one seed: the servers, the topics with their producers, and the readers."""

import random
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from typing import TypeVar

from crossing.mistakes import Mistake
from crossing.readers.base import Reader
from crossing.servers import Servers
from crossing.topics import MIRROR, Kind, Topic
from harness.server import Server
from mirrors.support import client_file

R = TypeVar("R", bound=Reader)


class Rig:
    """Its clients run until `stack` closes."""

    def __init__(self, servers: Servers, stack: ExitStack, topics: Sequence[Sequence[Kind]],
                 readers: Mapping[str, type[Reader]], chance: random.Random) -> None:
        self.servers = servers
        # By slip, the mistakes that no condition has named yet. One may have its effect only in a later round.
        self.mistakes: dict[str, Mistake] = {}
        client_file(servers.source, "source")
        servers.change(f"mirrors create {MIRROR} --source source.properties --config sync.interval.ms=1000",
                       done_if="already exists")
        self.topics = [Topic(servers, kinds) for kinds in topics]
        for topic in self.topics:
            topic.create()
            stack.callback(topic.cancel_producer)
        self.readers = [create(name, servers, self.topics, chance) for name, create in readers.items()]
        for reader in self.readers:
            stack.callback(reader.process.close)
            reader.start()

    def processes(self) -> list[Server]:
        return [*self.servers.processes(), *(it.process for it in self.readers)]

    def reader(self, kind: type[R]) -> R:
        return next(it for it in self.readers if isinstance(it, kind))

    def choose_topic(self, chance: random.Random, fits: Callable[[Topic], object] = bool) -> Topic | None:
        topics = [it for it in self.topics if fits(it)]
        if not topics:
            self.servers.note("  no topic fits")
        return chance.choice(topics) if topics else None

    def is_fixed(self, topic: Topic) -> bool:
        return any(it.needs_fixed(topic) for it in self.readers)

    def can_recreate(self, topic: Topic) -> bool:
        # A new topic would end the conditions of the old one.
        return not self.is_fixed(topic) and not any(topic.name in it.clues for it in self.mistakes.values())

    @contextmanager
    def during_recreation(self, topic: Topic) -> Iterator[None]:
        with ExitStack() as stack:
            for reader in self.readers:
                stack.enter_context(reader.during_recreation(topic))
            yield
