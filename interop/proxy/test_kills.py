"""Callers produce and read through two proxies of three nodes, while proxies and nodes are killed with SIGKILL."""

import random
from contextlib import ExitStack

from harness.cluster import cluster
from harness.environment import IS_LONG
from harness.node import SLOW_FAILOVER
from harness.topics import Reader, command, create_topic
from harness.waiting import wait_for
from proxy.applications import Follower, GroupMember, QueueWorker, Writer
from proxy.servers import Proxy
from queues import workers

PARTITIONS = 3
SETTINGS = workers.settings(3) | SLOW_FAILOVER | {
    "broker.session.timeout.ms": 6000,
    "broker.heartbeat.interval.ms": 500,
    "group.min.session.timeout.ms": 3000,
    "group.share.min.record.lock.duration.ms": 3000,
    "group.share.record.lock.duration.ms": 3000,
    # A job that is lost in each of its deliveries would be skipped.
    "group.share.delivery.count.limit": 10,
    **{f"group.{kind}.{key}": value for kind in ("consumer", "share") for key, value in {
        "min.session.timeout.ms": 3000, "session.timeout.ms": 3000, "assignment.interval.ms": 0,
        "min.heartbeat.interval.ms": 300, "heartbeat.interval.ms": 300}.items()},
}
PROXY_SETTINGS = {"consumer.session.timeout.ms": 3000, "consumer.heartbeat.interval.ms": 300,
                  "consumer.auto.commit.interval.ms": 100,
                  # A caller abandons its instance when the proxy that it asks cannot reach the other.
                  "consumer.instance.timeout.ms": 5000}


def await_progress(applications):
    """Each must get further, so that the next kill meets work in flight."""
    for application in applications:
        count = len(application.results())
        wait_for(f"progress of {type(application).__name__}",
                 lambda it=application, count=count: (len(it.results()) > count, it.last_error), until=lambda it: it[0])


def test_nothing_acknowledged_is_lost_or_missed(folder, checks):
    with ExitStack() as stack:
        nodes = stack.enter_context(cluster("kills", folder, SETTINGS, nodes=3))
        first = nodes.brokers[0]
        create_topic(first, "orders", PARTITIONS)
        command(first, "configs", "alter", "--group", "queue", "--set", "share.auto.offset.reset=earliest")
        proxies = [stack.enter_context(Proxy(f"kills-proxy-{it}", folder, nodes.bootstrap, PROXY_SETTINGS))
                   for it in range(2)]
        addresses = [it.address for it in proxies]
        cluster_id = nodes.admin.list_topics(timeout=60).cluster_id
        writers = [stack.enter_context(Writer(addresses, cluster_id, "orders")) for _ in range(2)]
        readers = {name: stack.enter_context(it) for name, it in {
            "a group with automatic commits": GroupMember(addresses, "automatic", ["orders"], commits=False),
            "a group with commits without a body": GroupMember(addresses, "explicit", ["orders"], commits=True),
            "a queue": QueueWorker(addresses, "queue", "orders"),
            "an event stream": Follower(addresses, "orders"),
        }.items()}

        chance = random.Random(1)
        rounds = [[proxies[0]], [proxies[1], nodes.brokers[1]]]
        rounds += [chance.sample([*proxies, chance.choice(nodes.brokers)], chance.randint(1, 3))
                   for _ in range(20 if IS_LONG else 0)]
        for victims in rounds:
            await_progress([*writers, *readers.values()])
            wait_for("the ISRs", nodes.is_in_sync)
            for victim in victims:
                victim.running()
                victim.kill()
            if len(set(victims) & set(proxies)) < 2:
                await_progress(writers)
            for victim in victims:
                victim.start()
        await_progress([*writers, *readers.values()])
        for writer in writers:
            writer.is_stopping.set()
            writer.join()
        acknowledged = {value: writer.positions[value] for writer in writers for value in writer.results()}

        with Reader(first, "orders", PARTITIONS) as log:
            stored = [(it.value.decode(), (it.partition, it.offset)) for it in log.read_to_end()]
        with checks.step("each acknowledged record is stored once, at its offset"):
            assert not set(acknowledged.items()) - set(stored)
            assert len(dict(stored)) == len(stored)
        for name, reader in readers.items():
            with checks.step(f"{name} misses no record"):
                wait_for(name, lambda it=reader: (sorted(acknowledged.keys() - it.results()), it.last_error),
                         until=lambda it: not it[0])
        with checks.step("the event stream has each record once"):
            followed = readers["an event stream"].results()
            assert len(set(followed)) == len(followed)
        print(f"{len(acknowledged)} records were acknowledged during {len(rounds)} rounds of kills")
