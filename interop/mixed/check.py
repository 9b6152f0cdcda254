#!/usr/bin/env python3
"""Runs Apache Kafka and Vltava as nodes of one cluster.

    interop/run mixed
    interop/run --long mixed                   also the cluster kafka-controller, and all steps of vltava-quorum
    MIXED=vltava-quorum interop/run mixed      one cluster only
    interop/run --against kafka mixed          Apache Kafka as every node, which checks the suite itself

Each step prints a line that begins with `right` or `WRONG`. A failed step ends its cluster, and the next cluster
starts. The output of the nodes is in interop/.cache/logs/mixed.
"""

import contextlib
import subprocess
import sys
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from confluent_kafka import KafkaException

import protocol
from nodes import LOGS, CheckError, Kind, Node, Tools, chosen, eventually, expect, is_full
from steps import Steps

# mixed-quorum and the migration also run both kinds of broker under an Apache Kafka controller.
LONG_ONLY = ["kafka-controller"]
DIRECTORY_IDS = ["JEXY6aqzQY-32P5TStzaFg", "MvDxzVmcRsaTz33bUuRU6A", "07R5amHmR32VDA6jHkGbTA"]


def bootstrap_servers(controllers: list[Node]) -> str:
    return "controller.quorum.bootstrap.servers=" + ",".join(controller.address for controller in controllers)


def kafka_controller(steps: Steps) -> None:
    """One Apache Kafka controller, formatted with --standalone."""
    [controller] = steps.controllers
    quorum = bootstrap_servers(steps.controllers)
    controller.format(steps.tools, quorum, ["--standalone"])
    controller.start()
    join_late(steps, quorum, steps.vltava)
    all_steps(steps)


def vltava_quorum(steps: Steps) -> None:
    """A static quorum of three Vltava controllers."""
    quorum = "controller.quorum.voters=" + ",".join(f"{one.id}@{one.address}" for one in steps.controllers)
    for controller in steps.controllers:
        controller.format(steps.tools, quorum, [])
        controller.start()
    join_late(steps, quorum, steps.kafka)
    if is_full("MIXED"):
        all_steps(steps)
    else:
        # mixed-quorum runs the other steps. The offsets topic can only be created while both brokers run.
        steps.key_on(steps.kafka, protocol.GROUP)
        steps.controlled_shutdowns()


def join_late(steps: Steps, quorum: str, late: Node) -> None:
    """Starts both brokers, `late` after the running controllers have written a snapshot."""
    for broker in steps.brokers:
        broker.format(steps.tools, quorum, [])
    early = steps.other(late)
    early.start()
    steps.write_snapshot(early, [controller for controller in steps.controllers if controller.process])
    late.start()
    steps.downloads_snapshot(late, steps.active_controller(early))


def all_steps(steps: Steps) -> None:
    steps.clients()
    steps.faults(steps.kafka)
    steps.faults(steps.vltava)
    steps.controlled_shutdowns()


def mixed_quorum(steps: Steps) -> None:
    """A dynamic quorum of one Apache Kafka voter and two Vltava voters. First Vltava leads, then Apache Kafka."""
    kafka, *ours = steps.controllers
    quorum = bootstrap_servers(steps.controllers)
    voters = zip(steps.controllers, DIRECTORY_IDS, strict=True)
    flags = ["--initial-controllers", ",".join(f"{one.id}@{one.address}:{uuid}" for one, uuid in voters)]
    for controller in steps.controllers:
        controller.format(steps.tools, quorum, flags)
    for controller in ours:
        controller.start()
    join_late(steps, quorum, steps.kafka)
    kafka.start()
    steps.downloads_snapshot(kafka, steps.active_controller(steps.vltava))
    steps.clients()
    steps.faults(steps.kafka)

    stopped = hand_over(steps, kafka, ours)
    stopped.format(steps.tools, quorum, flags)
    stopped.start()
    steps.downloads_snapshot(stopped, kafka)
    steps.rebalance()
    steps.clients()
    steps.faults(steps.vltava)


def hand_over(steps: Steps, kafka: Node, ours: list[Node]) -> Node:
    """Makes the Apache Kafka voter the only one that can win an election. Returns the old leader, which is stopped."""
    leader = steps.active_controller(steps.vltava)
    # An unplanned election may have made Apache Kafka the leader already. The same steps then keep it the leader.
    behind, last = ours if leader is not ours[0] else reversed(ours)
    with steps.step(f"{kafka} is elected with the vote of {behind}"):
        behind.stop()
        # This commits only if the Apache Kafka voter replicates it, and makes its log longer than the stopped voter's.
        expect("a change with two voters", protocol.set_config(steps.vltava.port, "early", "segment.ms", "86400001"),
               protocol.NONE)
        last.stop()
        behind.start()
        for broker in steps.brokers:
            eventually(f"the quorum leader on {broker}", partial(protocol.quorum_leader, broker.port), kafka.id)
        eventually("the last change", lambda: protocol.config(steps.kafka.port, "early", "segment.ms"), "86400001")
    return last


@dataclass
class Cluster:
    """The kinds of its controllers, and the function that starts and checks it."""

    controllers: list[Kind]
    check: Callable[[Steps], None]


CLUSTERS = {
    "kafka-controller": Cluster([Kind.KAFKA], kafka_controller),
    "vltava-quorum": Cluster([Kind.VLTAVA] * 3, vltava_quorum),
    "mixed-quorum": Cluster([Kind.KAFKA, Kind.VLTAVA, Kind.VLTAVA], mixed_quorum),
}


def run(name: str, folder: Path, tools: Tools) -> bool:
    """Returns whether every step passed."""
    folder.mkdir()
    kinds = CLUSTERS[name].controllers
    controllers = [Node(folder, node_id, kind, "controller") for node_id, kind in enumerate(kinds, 11)]
    brokers = [Node(folder, 1, Kind.KAFKA, "broker"), Node(folder, 2, Kind.VLTAVA, "broker")]
    nodes = [*controllers, *brokers]
    steps = Steps(name, tools, controllers, *brokers)
    with contextlib.ExitStack() as stack:
        for node in nodes:
            stack.callback(node.close)
        try:
            CLUSTERS[name].check(steps)
            with steps.step("no node has exited by itself"):
                exited = [str(node) for node in nodes if node.process and node.process.poll() is not None]
                expect("the nodes that exited", exited, [])
        except (CheckError, KafkaException, OSError, subprocess.TimeoutExpired) as error:
            for node in nodes:
                node.print_log()
            print(f"WRONG {name}: in or after '{steps.current}': {error}", flush=True)
            return False
    return True


def main() -> int:
    names = chosen("MIXED", list(CLUSTERS), LONG_ONLY)
    LOGS.mkdir(parents=True, exist_ok=True)
    with contextlib.closing(Tools()) as tools, tempfile.TemporaryDirectory(prefix="mixed-") as folder:
        results = [run(name, Path(folder, name), tools) for name in names]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
