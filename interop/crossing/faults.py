"""Processes that are killed with SIGKILL and started again, or paused with SIGSTOP and resumed."""

import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager

from crossing.rig import Rig
from harness.server import Server

Victims = Callable[[Rig, random.Random], Sequence[Server]]
During = Callable[[Rig, random.Random], AbstractContextManager[None]]


def one_broker(rig: Rig, chance: random.Random) -> Sequence[Server]:
    return [chance.choice(rig.servers.main.brokers)]


def two_brokers(rig: Rig, chance: random.Random) -> Sequence[Server]:
    return chance.sample(rig.servers.main.brokers, 2)


def all_brokers(rig: Rig, _: random.Random) -> Sequence[Server]:
    return rig.servers.main.brokers


def store(rig: Rig, _: random.Random) -> Sequence[Server]:
    return [rig.servers.store]


def source(rig: Rig, _: random.Random) -> Sequence[Server]:
    return rig.servers.source.brokers


def some_readers(rig: Rig, chance: random.Random) -> Sequence[Server]:
    return [it.process for it in chance.sample(rig.readers, chance.randint(1, len(rig.readers)))]


def all_readers(rig: Rig, _: random.Random) -> Sequence[Server]:
    return [it.process for it in rig.readers]


def interrupt(victims: Victims, begin: Callable[[Server], object], end: Callable[[Server], object]) -> During:
    @contextmanager
    def during(rig: Rig, chance: random.Random) -> Iterator[None]:
        processes = victims(rig, chance)
        for process in processes:
            # A kill must not hide a crash.
            process.running()
            rig.servers.note(f"  {begin.__name__} {process}")
            begin(process)
        yield
        for process in processes:
            rig.servers.note(f"  {end.__name__} {process}")
            end(process)

    return during


def kill(victims: Victims) -> During:
    # A start may depend on a part that another fault has taken, so nothing waits for it here.
    return interrupt(victims, Server.kill, Server.spawn)


def pause(victims: Victims) -> During:
    return interrupt(victims, Server.pause, Server.resume)
