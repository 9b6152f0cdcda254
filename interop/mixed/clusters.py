"""The clusters in which Apache Kafka and Vltava are nodes side by side."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from harness import protocol
from harness.environment import Kind
from harness.expectations import expect_equal
from harness.waiting import TIMEOUT_SECONDS, eventually
from mixed.members import vltava
from mixed.nodes import MixedNode, is_full
from mixed.steps import Steps

# mixed-quorum and the migration also run both kinds of broker under an Apache Kafka controller.
LONG_ONLY = ["kafka-controller"]
DIRECTORY_IDS = ["JEXY6aqzQY-32P5TStzaFg", "MvDxzVmcRsaTz33bUuRU6A", "07R5amHmR32VDA6jHkGbTA"]


def bootstrap_servers(controllers: list[MixedNode]) -> str:
    return "controller.quorum.bootstrap.servers=" + ",".join(controller.controller for controller in controllers)


def kafka_controller(steps: Steps) -> None:
    """One Apache Kafka controller, formatted with --standalone."""
    [controller] = steps.controllers
    quorum = bootstrap_servers(steps.controllers)
    controller.prepare(steps.tools, quorum, ["--standalone"])
    controller.spawn()
    join_late(steps, quorum, steps.vltava)
    all_steps(steps)


def vltava_quorum(steps: Steps) -> None:
    """A static quorum of three Vltava controllers."""
    quorum = "controller.quorum.voters=" + ",".join(f"{one.id}@{one.controller}" for one in steps.controllers)
    for controller in steps.controllers:
        controller.prepare(steps.tools, quorum, [])
        controller.spawn()
    join_late(steps, quorum, steps.kafka)
    if is_full("MIXED"):
        all_steps(steps)
    else:
        # mixed-quorum runs the other steps. The offsets topic can only be created while both brokers run.
        steps.key_on(steps.kafka, protocol.GROUP)
        steps.controlled_shutdowns()


def join_late(steps: Steps, quorum: str, late: MixedNode) -> None:
    """Starts both brokers, `late` after the running controllers have written a snapshot."""
    for broker in steps.brokers:
        broker.prepare(steps.tools, quorum, [])
    early = steps.other(late)
    early.spawn()
    steps.write_snapshot(early, [controller for controller in steps.controllers if controller.process])
    late.spawn()
    steps.downloads_snapshot(late, steps.active_controller(early))


def all_steps(steps: Steps) -> None:
    steps.clients()
    steps.faults(steps.kafka)
    steps.faults(steps.vltava)
    steps.controlled_shutdowns()


def mixed_quorum(steps: Steps) -> None:
    """A dynamic quorum of one Apache Kafka voter and two Vltava voters. First Vltava leads, then Apache Kafka."""
    kafka, *ours = steps.controllers
    # The cluster begins without Apache Kafka's voter.
    quorum = bootstrap_servers(steps.controllers) + "\nvltava.quorum.unanimous.bootstrap=false"
    voters = zip(steps.controllers, DIRECTORY_IDS, strict=True)
    flags = ["--initial-controllers", ",".join(f"{one.id}@{one.controller}:{uuid}" for one, uuid in voters)]
    for controller in steps.controllers:
        controller.prepare(steps.tools, quorum, flags)
    for controller in ours:
        controller.spawn()
    join_late(steps, quorum, steps.kafka)
    kafka.spawn()
    steps.downloads_snapshot(kafka, steps.active_controller(steps.vltava))
    steps.clients()
    steps.faults(steps.kafka)

    stopped = hand_over(steps, kafka, ours)
    stopped.prepare(steps.tools, quorum, flags)
    stopped.spawn()
    steps.downloads_snapshot(stopped, kafka)
    steps.rebalance()
    steps.clients()
    steps.faults(steps.vltava)
    change_voters(steps, kafka, stopped)


def change_voters(steps: Steps, kafka: MixedNode, formatted: MixedNode) -> None:
    """`formatted` was formatted again with its initial directory id, while Apache Kafka was the leader."""
    [other] = [controller for controller in steps.controllers if controller not in (kafka, formatted)]

    def quorum(*words: object) -> dict[str, Any]:
        return vltava("quorum", *words, "-b", steps.vltava.address, "--timeout-ms", TIMEOUT_SECONDS * 1000)

    def voters() -> dict[int, str]:
        """The directory id of each voter that has fetched from the leader."""
        return {it["id"]: it["directory_id"] for it in quorum("describe")["voters"] if it["log_end_offset"] > 0}

    everyone = {controller.id for controller in steps.controllers}
    if formatted.kind is Kind.VLTAVA:
        with steps.step(f"{formatted} has replaced its earlier identity"):
            eventually("the voters", lambda: set(voters()), everyone)
            expect_equal("it has a new directory id", voters()[formatted.id] in DIRECTORY_IDS, False)
    with steps.step(f"{other} is killed, removed and added again"):
        other.kill()
        quorum("remove", other.id)
        expect_equal("the voters", set(voters()), everyone - {other.id})
        formatted.kill()
        formatted.spawn()
        other.spawn()
        eventually("the voters", lambda: set(voters()), everyone - {other.id})
        quorum("add", other.properties)
    with steps.step(f"{kafka} is killed and removed"):
        kafka.kill()
        quorum("remove", kafka.id)
        eventually("the voters", lambda: set(voters()), everyone - {kafka.id})
        expect_equal("a change with two voters",
                     protocol.set_config(steps.vltava.port, "early", "segment.ms", "86400002"), protocol.NONE)


def hand_over(steps: Steps, kafka: MixedNode, ours: list[MixedNode]) -> MixedNode:
    """Makes the Apache Kafka voter the only one that can win an election. Returns the old leader, which is stopped."""
    leader = steps.active_controller(steps.vltava)
    # An unplanned election may have made Apache Kafka the leader already. The same steps then keep it the leader.
    behind, last = ours if leader is not ours[0] else reversed(ours)
    with steps.step(f"{kafka} is elected with the vote of {behind}"):
        behind.stop()
        # This commits only if the Apache Kafka voter replicates it, and makes its log longer than the stopped voter's.
        expect_equal("a change with two voters",
                     protocol.set_config(steps.vltava.port, "early", "segment.ms", "86400001"), protocol.NONE)
        last.stop()
        behind.spawn()
        for broker in steps.brokers:
            eventually(f"the quorum leader on {broker}", partial(protocol.quorum_leader, broker.port), kafka.id)
        eventually("the last change", lambda: protocol.config(steps.kafka.port, "early", "segment.ms"), "86400001")
    return last


@dataclass
class Layout:
    """The kinds of its controllers, and the function that starts and checks it."""

    controllers: list[Kind]
    check: Callable[[Steps], None]


CLUSTERS = {
    "kafka-controller": Layout([Kind.KAFKA], kafka_controller),
    "vltava-quorum": Layout([Kind.VLTAVA] * 3, vltava_quorum),
    "mixed-quorum": Layout([Kind.KAFKA, Kind.VLTAVA, Kind.VLTAVA], mixed_quorum),
}
