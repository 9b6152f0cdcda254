"""Callers produce and read through two proxies of three nodes, while proxies and nodes are killed with SIGKILL.

Every third request goes through HAProxy, and the callers' tokens expire every few seconds.
"""

import functools
import random
import time
from contextlib import ExitStack

from harness.cluster import Cluster, replicated_topics
from harness.environment import IS_LONG
from harness.node import SLOW_FAILOVER, Node
from harness.ports import reserve_address
from harness.topics import Reader, command, create_topic
from harness.waiting import TIMEOUT_SECONDS, outlasting, wait_for
from proxy.applications import Follower, GroupMember, QueueWorker, Writer
from proxy.servers import Haproxy, Proxy
from queues import workers
from security.provider import AUDIENCE, ISSUER, Provider

PARTITIONS = 3
# A new token is issued at this interval, and lasts for two of them.
TOKEN_SECONDS = outlasting(3000) // 1000
SETTINGS = workers.settings(3) | SLOW_FAILOVER | {
    "broker.session.timeout.ms": outlasting(6000),
    "broker.heartbeat.interval.ms": 500,
    "group.min.session.timeout.ms": 3000,
    "group.share.min.record.lock.duration.ms": 3000,
    "group.share.record.lock.duration.ms": outlasting(3000),
    # A job that is lost in each of its deliveries would be skipped.
    "group.share.delivery.count.limit": 10,
    **{f"group.{kind}.{key}": value for kind in ("consumer", "share") for key, value in {
        "min.session.timeout.ms": 3000, "session.timeout.ms": outlasting(3000), "assignment.interval.ms": 0,
        "min.heartbeat.interval.ms": 300, "heartbeat.interval.ms": 300}.items()},
}
PROXY_SETTINGS = {"consumer.session.timeout.ms": outlasting(3000), "consumer.heartbeat.interval.ms": 300,
                  "consumer.auto.commit.interval.ms": 100,
                  # A caller abandons its instance when the proxy that it asks cannot reach the other.
                  "consumer.instance.timeout.ms": outlasting(5000),
                  "http.authentication.security.protocol": "SASL_PLAINTEXT", "peer.secret": "of-the-proxies"}


class TokenNode(Node):
    """It has a second listener, for the callers' tokens."""

    def __init__(self, folder, number):
        super().__init__(f"kills-node-{number}", folder, number)
        self.for_tokens = reserve_address()

    def listeners(self):
        return [*super().listeners(), f"SASL_PLAINTEXT://{self.for_tokens}"]


def token_cluster(folder):
    nodes = Cluster("kills", folder, [TokenNode(folder, it) for it in range(3)])
    nodes.format(replicated_topics(3), SETTINGS, {
        "offsets.topic.num.partitions": 3, "sasl.enabled.mechanisms": "OAUTHBEARER",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "sasl.oauthbearer.jwks.endpoint.url": f"file://{folder}/keys.json", "sasl.oauthbearer.clock.skew.seconds": 0,
        "sasl.oauthbearer.expected.issuer": ISSUER, "sasl.oauthbearer.expected.audience": AUDIENCE,
        "connections.max.reauth.ms": 600_000})
    return nodes


def expiring_tokens(provider):
    issue = functools.cache(lambda interval: provider.token("shop", exp=(interval + 2) * TOKEN_SECONDS))
    return lambda: issue(int(time.time()) // TOKEN_SECONDS)


def await_progress(applications):
    """Each must get further, so that the next kill meets work in flight."""
    for application in applications:
        count = len(application.results())
        wait_for(f"progress of {type(application).__name__}",
                 lambda it=application, count=count: (len(it.results()) > count, it.last_error), until=lambda it: it[0])


def test_nothing_acknowledged_is_lost_or_missed(folder, checks):
    tokens = expiring_tokens(Provider(folder))
    with ExitStack() as stack:
        nodes = stack.enter_context(token_cluster(folder))
        wait_for("the ISRs", nodes.is_in_sync)
        first = nodes.brokers[0]
        create_topic(first, "orders", PARTITIONS)
        command(first, "configs", "alter", "--group", "queue", "--set", "share.auto.offset.reset=earliest")
        verifiers = ",".join(it.for_tokens for it in nodes.brokers)
        settings = PROXY_SETTINGS | {"http.authentication.bootstrap.servers": verifiers}
        proxies = [stack.enter_context(Proxy(f"kills-proxy-{it}", folder, nodes.bootstrap, settings))
                   for it in range(2)]
        balancer = stack.enter_context(Haproxy("kills-haproxy", folder, proxies))
        addresses = [it.address for it in [*proxies, balancer]]
        cluster_id = nodes.admin.list_topics(timeout=TIMEOUT_SECONDS).cluster_id
        writers = [stack.enter_context(Writer(addresses, cluster_id, "orders").with_tokens(tokens)) for _ in range(2)]
        readers = {name: stack.enter_context(it.with_tokens(tokens)) for name, it in {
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
