"""Kills and pauses instances and brokers during an exactly-once run, and compares it with an undisturbed run."""

import os
import random
import re
import shutil
import time
from collections.abc import Callable
from pathlib import Path

from harness.cluster import Cluster, cluster
from harness.environment import IS_LONG
from harness.expectations import expect
from harness.node import Node
from harness.topics import command
from harness.waiting import TIMEOUT_SECONDS, outlasting
from streams.brokers import SHORT_SESSIONS
from streams.programs import Instance, example
from streams.words import EXACTLY_ONCE, SHORT_TIMEOUTS, WORDS_PER_LINE, WordCount, final_results

RANDOM_FAILURES = 20
TICK_SECONDS, LINES_PER_TICK, MAX_LAG_LINES = (0.05, 8, 300) if IS_LONG else (0.15, 4, 100)
# A dead or paused broker loses its partitions after three seconds.
FAST_FAILOVER = {"broker.session.timeout.ms": outlasting(3000), "broker.heartbeat.interval.ms": 300,
                 "replica.lag.time.max.ms": outlasting(3000)}
SETTINGS = EXACTLY_ONCE | SHORT_TIMEOUTS | {"request.timeout.ms": outlasting(3000),
                                            "repartition.purge.interval.ms": 1000}


class Failures:
    """Each failure ends when the application has processed lines that were sent after it."""

    def __init__(self, run: WordCount) -> None:
        self.run = run

    def feed_until(self, what: str, holds: Callable[[], object]) -> None:
        """Waits for a condition while input arrives. The input follows the pace of a slow machine."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not holds():
            expect(time.monotonic() < deadline, f"timed out while waiting for {what} in {self.run.name}")
            self.run.check_instances()
            lag = len(self.run.lines) - len(self.run.output.read()) // WORDS_PER_LINE
            self.run.send_random(LINES_PER_TICK if lag < MAX_LAG_LINES else 0)
            time.sleep(TICK_SECONDS)

    def catch_up(self) -> None:
        """Sends lines to every partition, and waits until all words up to them have results."""
        self.run.send_random(LINES_PER_TICK)
        checked = len(self.run.output.records)
        pending = {(word, count.to_bytes(8, "big")) for word, count in self.run.counts().items()}
        pending.difference_update((it.key, it.value) for it in self.run.output.records)

        def has_results() -> bool:
            nonlocal checked
            records = self.run.output.read()
            pending.difference_update((it.key, it.value) for it in records[checked:])
            checked = len(records)
            return not pending

        self.feed_until("progress", has_results)

    def restart_instance(self, instance: Instance) -> None:
        instance.kill()
        instance.start()
        self.catch_up()

    def replace_instance(self, instance: Instance) -> None:
        instance.kill()
        shutil.rmtree(instance.state, ignore_errors=True)
        self.catch_up()
        instance.start()

    def pause_instance(self, instance: Instance) -> None:
        instance.pause()
        self.catch_up()
        instance.resume()

    def kill_broker(self, broker: Node) -> None:
        broker.kill()
        self.catch_up()
        broker.start()
        self.feed_until("the ISRs", self.run.cluster.is_in_sync)

    def pause_broker(self, broker: Node) -> None:
        broker.pause()
        self.catch_up()
        broker.resume()
        self.feed_until("the ISRs", self.run.cluster.is_in_sync)

    def settle(self, members: int) -> Node:
        """Waits until every thread is in the group and works. Returns the group's coordinator."""
        cluster = self.run.cluster
        found: list[str] = []

        def is_stable() -> bool:
            text = command(cluster.brokers[0], "groups", "describe", self.run.name)
            found[:] = re.findall(rf"\(Stable, [^,]+, {members} members, coordinator (\d+)", text)
            return bool(found)

        self.feed_until("a stable group", is_stable)
        self.catch_up()
        return cluster.brokers[int(found[0])]


def disturb(run: WordCount, protocol: str, random_failures: int) -> int:
    """Returns the number of failures."""
    settings = SETTINGS | {"group.protocol": protocol, "num.standby.replicas": 1}
    first = run.start(example(), "first", settings)
    second = run.start(example(), "second", settings | {"num.stream.threads": 2})
    chance = random.Random(os.environ.get("SEED", "1"))
    failures, brokers, choose = Failures(run), run.cluster.brokers, chance.choice
    steps: list[Callable[[Node], None]] = [
        lambda _: failures.restart_instance(choose([first, second])),
        lambda _: failures.pause_instance(choose([first, second])),
        lambda _: failures.replace_instance(choose([first, second])),
        failures.kill_broker,
        failures.pause_broker,
    ]
    failures.catch_up()
    for step in steps:
        step(failures.settle(3))
    for _ in range(random_failures):
        # These do not wait for a stable group, so they also hit rebalances and restorations.
        time.sleep(chance.random())
        choose(steps)(choose(brokers))
    failures.settle(3)
    return len(steps) + random_failures


def compare(nodes: Cluster, protocol: str, random_failures: int) -> str:
    with WordCount(nodes, f"disturbed-{protocol}", "counts-and-sums") as run:
        failures = disturb(run, protocol, random_failures)
        found = final_results(run)
    with WordCount(nodes, f"undisturbed-{protocol}", "counts-and-sums") as reference:
        reference.send(run.lines)
        reference.start(example(), "only", EXACTLY_ONCE | {"group.protocol": protocol})
        expect(found == final_results(reference), "the results differ from those of the undisturbed run")
    words = len(run.lines) * WORDS_PER_LINE
    return f"after {failures} failures in a {protocol} group, {words} results equal those of an undisturbed run"


def check(folder: Path, report: Callable[[str], None]) -> None:
    with cluster("kills", folder, SHORT_SESSIONS | FAST_FAILOVER, nodes=3) as nodes:
        for protocol in ["streams", "classic"] if IS_LONG else ["streams"]:
            report(compare(nodes, protocol, RANDOM_FAILURES if IS_LONG else 0))
