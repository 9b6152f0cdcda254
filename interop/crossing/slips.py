"""An operator's mistakes. Each stops some work, or leaves something behind, until a condition's remedy is applied."""

import random

from crossing.readers.connect import FileSink
from crossing.readers.queue import DEAD_LETTERS, ShareGroup
from crossing.rig import Rig
from crossing.steps import Mistake
from crossing.topics import MIRROR


def pause_mirror(rig: Rig, _: random.Random) -> Mistake:
    rig.servers.change(f"mirrors pause {MIRROR}")
    return Mistake((MIRROR, "paused"))


def delete_dead_letter_topic(rig: Rig, _: random.Random) -> Mistake:
    queue = rig.reader(ShareGroup)
    queue.deleted_letters |= queue.dead_letters()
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
    return Mistake((sink.name, "JSON"), remove_cause=lambda: sink.configure({}))


def leave_throttle(rig: Rig, chance: random.Random) -> Mistake:
    topic = chance.choice(rig.topics)
    rig.servers.configure(f"--topic {topic.name}", {"leader.replication.throttled.replicas": "0:0"})
    rig.servers.configure("--broker 0", {"leader.replication.throttled.rate": 1_000_000})
    return Mistake(("replication throttles",))
