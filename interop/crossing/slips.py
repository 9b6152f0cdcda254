"""An operator's mistakes. Each stops some work, or leaves something behind, until a condition's remedy is applied."""

import random
from collections.abc import Iterator
from contextlib import contextmanager

from crossing.mistakes import Mistake
from crossing.readers.connect import FileSink
from crossing.readers.queue import DEAD_LETTERS, ShareGroup
from crossing.rig import Rig
from crossing.servers import Unreadable
from crossing.topics import MIRROR
from harness.waiting import wait_for


def pause_mirror(rig: Rig, _: random.Random) -> Mistake:
    rig.servers.change(f"mirrors pause {MIRROR}")
    return Mistake((MIRROR, "paused"))


def limit_mirror(rig: Rig, _: random.Random) -> Mistake:
    rig.servers.change(f"mirrors alter {MIRROR} --rate 10")
    return Mistake((MIRROR, "behind"))


def recreate_source_topic(rig: Rig, chance: random.Random) -> Mistake | None:
    topic = rig.choose_topic(chance, lambda it: it.is_mirrored and rig.can_recreate(it))
    if not topic:
        return None
    topic.recreate()

    @contextmanager
    def copy_again() -> Iterator[None]:
        with rig.during_recreation(topic):
            yield
            topic.configure_copy()

    return Mistake((MIRROR, topic.name, "recreated"), copy_again, "vltava topics delete")


def delete_waiting_jobs(rig: Rig, chance: random.Random) -> Mistake | None:
    """Deletes records that all readers but the stopped queue have processed."""
    topic = rig.choose_topic(chance, lambda it: not it.is_mirrored)
    if not topic:
        return None
    queue = rig.reader(ShareGroup)
    queue.process.stop()
    topic.start_producer(chance)
    topic.stop_producer()
    others = [it for it in rig.readers if it is not queue]
    wait_for("the other readers", lambda: [problem for it in others for problem in it.unfinished()],
             until=lambda problems: not problems, transient=(Unreadable,), max_delay=1)
    start = topic.ledger.ends()[0] - 1
    rig.servers.change(f"topics delete-records {topic.name}:0={start}")
    topic.ledger.delete_before(0, start)
    queue.process.spawn()
    return Mistake((queue.name, topic.name, "deleted"), is_loss=True)


def delete_dead_letter_topic(rig: Rig, _: random.Random) -> Mistake:
    queue = rig.reader(ShareGroup)
    queue.deleted_letters |= wait_for("the dead letters", queue.dead_letters, until=lambda _: True,
                                      transient=(Unreadable,))
    rig.servers.change(f"topics delete {DEAD_LETTERS}", done_if="does not exist")
    return Mistake((DEAD_LETTERS, "exist"))


def disable_dead_letter_topic(rig: Rig, _: random.Random) -> Mistake:
    rig.servers.configure(f"--topic {DEAD_LETTERS}", {"errors.deadletterqueue.group.enable": "false"})
    return Mistake((DEAD_LETTERS, "errors.deadletterqueue.group.enable"))


def limit_dead_letters(rig: Rig, chance: random.Random) -> Mistake:
    """With the higher limit, a letter fits without its copy."""
    rig.servers.configure(f"--topic {DEAD_LETTERS}", {"max.message.bytes": chance.choice([100, 600])})
    return Mistake((DEAD_LETTERS, "max.message.bytes"))


def misconfigure_connector(rig: Rig, _: random.Random) -> Mistake:
    sink = rig.reader(FileSink)
    sink.configure({"value.converter": "json"})

    @contextmanager
    def remove_cause() -> Iterator[None]:
        sink.configure({})
        yield

    return Mistake((sink.name, "VALUE_CONVERTER"), remove_cause)


def leave_throttle(rig: Rig, chance: random.Random) -> Mistake:
    topic = chance.choice(rig.topics)
    rig.servers.configure(f"--topic {topic.name}", {"leader.replication.throttled.replicas": "0:0"})
    rig.servers.configure("--broker 0", {"leader.replication.throttled.rate": 1_000_000})
    return Mistake(("replication throttles",))
