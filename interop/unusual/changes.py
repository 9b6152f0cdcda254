"""Moves partitions with two replicas, and changes their leaders."""

from collections.abc import Callable, Sequence

from harness import protocol
from harness.expectations import expect_equal
from harness.metadata import await_metadata
from harness.node import Node
from harness.waiting import wait_for
from unusual.brokers import BROKER_IDS

ALTER_PARTITION_REASSIGNMENTS = 45
NO_TAGS = b"\0"

# The replicas of each partition, by topic. The first replica is the leader.
Assignments = dict[str, list[list[int]]]


def move_off_leaders(brokers: Sequence[Node], topics: Sequence[str]) -> None:
    """Each leader loses its replica. The follower takes over, and the third broker becomes the follower."""
    change(brokers, topics, lambda leader, follower: [follower, *set(BROKER_IDS) - {leader, follower}])


def swap_leaders(brokers: Sequence[Node], topics: Sequence[str]) -> None:
    change(brokers, topics, lambda leader, follower: [follower, leader])


def change(brokers: Sequence[Node], topics: Sequence[str], replicas: Callable[[int, int], list[int]]) -> None:
    port = brokers[0].port
    before = wait_for("two replicas in each ISR", lambda: in_sync(port, topics),
                      until=lambda found: all(len(isr) == 2 for isrs in found.values() for isr in isrs))
    target = {topic: [replicas(*isr) for isr in isrs] for topic, isrs in before.items()}
    reassign(port, target)

    def elect() -> Assignments:
        protocol.elect_preferred_leaders(port)
        return in_sync(port, topics)

    wait_for(f"the assignments {target}", elect, until=lambda found: found == target)
    await_metadata(brokers)


def in_sync(port: int, topics: Sequence[str]) -> Assignments:
    _, partitions = protocol.metadata(port)
    return {topic: [[it.leader, *sorted(it.isr - {it.leader})] for it in partitions[topic]] for topic in topics}


def compact_array(items: Sequence[bytes]) -> bytes:
    return bytes([len(items) + 1]) + b"".join(items)


def reassign(port: int, target: Assignments) -> None:
    topics = []
    for topic, assignments in target.items():
        partitions = [protocol.int32(index) + compact_array([protocol.int32(it) for it in replicas]) + NO_TAGS
                      for index, replicas in enumerate(assignments)]
        topics.append(protocol.compact(topic) + compact_array(partitions) + NO_TAGS)
    body = NO_TAGS + protocol.TIMEOUT + compact_array(topics) + NO_TAGS
    _throttle, error = protocol.call(port, ALTER_PARTITION_REASSIGNMENTS, 0, body).fields("xih")
    expect_equal("the error code of the reassignment", error, protocol.NONE)
