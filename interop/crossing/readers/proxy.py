"""A REST proxy with three callers: a consumer instance of all topics, and a queue and an event stream of one each."""

import random
from collections.abc import Iterator

from crossing.readers.base import Reader
from crossing.servers import HEARTBEAT_MS, SESSION_MS
from crossing.topics import Topic
from crossing.violations import WrongRecords
from harness.expectations import CheckError
from harness.server import Server
from proxy.applications import Application, Follower, GroupMember, QueueWorker
from proxy.servers import Proxy

SETTINGS = {"consumer.isolation.level": "read_committed", "consumer.session.timeout.ms": SESSION_MS,
            "consumer.heartbeat.interval.ms": HEARTBEAT_MS, "consumer.auto.commit.interval.ms": 1000,
            "consumer.metadata.max.age.ms": 2000}


class CalledProxy(Proxy):
    """The faults hit the proxy. Its callers are threads, which keep trying until it is closed."""

    callers: dict[str, tuple[Application, list[Topic]]]

    def close(self) -> None:
        for caller, _ in self.callers.values():
            caller.is_stopping.set()
        super().close()


class HttpCallers(Reader):
    def prepare(self, chance: random.Random) -> Server:
        self.proxy = CalledProxy(self.name, self.servers.folder, self.servers.main.bootstrap, SETTINGS)
        self.queue = f"{self.name}-queue"
        queued = chance.choice(self.topics)
        followed = chance.choice(self.topics)
        self.servers.note(f"  {self.name} has a queue on {queued.name}, and events of {followed.name}")
        # Without dead letters, a job that is lost in each of its deliveries would be skipped.
        self.servers.configure(f"--group {self.queue}", {
            "share.auto.offset.reset": "earliest",
            "share.isolation.level": "read_committed",
            "share.delivery.count.limit": 10,
        })
        addresses = [self.proxy.address]
        names = [it.name for it in self.topics]
        self.proxy.callers = {
            "instance": (GroupMember(addresses, f"{self.name}-group", names, chance.random() < 0.5), self.topics),
            "queue": (QueueWorker(addresses, self.queue, queued.name), [queued]),
            "event stream": (Follower(addresses, followed.name), [followed]),
        }
        return self.proxy

    def start(self) -> None:
        super().start()
        for caller, _ in self.proxy.callers.values():
            caller.start()

    def collect(self) -> None:
        for name, (caller, _) in self.proxy.callers.items():
            try:
                # A tombstone arrives as an empty value.
                self.received.update(filter(None, caller.results()))
            except CheckError as error:
                raise WrongRecords(f"the {name} of {self.name}: {error}") from None

    def unfinished(self) -> Iterator[str]:
        self.collect()
        for name, (caller, topics) in self.proxy.callers.items():
            received = set(caller.results())
            for topic in topics:
                if missing := [it for it in topic.ledger.required() if it.value not in received]:
                    yield (f"the {name} of {self.name} lacks {len(missing)} records of {topic.name}, "
                           f"first {missing[0]}; {caller.last_error}")
        [group] = self.servers.query(f"groups describe {self.queue}")["groups"]
        if behind := [it for it in group["offsets"] if it["lag"] != 0]:
            yield f"{self.queue} has unfinished jobs: {behind}"
