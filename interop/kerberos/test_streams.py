"""Every client of a Streams application authenticates with Kerberos."""

from kerberos.nodes import KerberosNode, vltava
from streams.programs import Instance, example

QUICK = {"transaction.state.log.num.partitions": 1, "group.initial.rebalance.delay.ms": 0,
         "group.streams.initial.rebalance.delay.ms": 0, "group.streams.assignment.interval.ms": 0,
         "group.streams.min.heartbeat.interval.ms": 100, "group.streams.heartbeat.interval.ms": 100}


def test_streams_counts_exactly_once_with_each_group_protocol(realm):
    program = example()
    with KerberosNode(realm, QUICK) as node:
        for protocol in ["classic", "streams"]:
            settings = realm.client() | {"processing.guarantee": "exactly_once_v2", "group.protocol": protocol}
            for topic in ["input", "output"]:
                vltava("topics", "create", f"{protocol}.{topic}", "--partitions", 1, "-b", node.address)
            vltava("produce", f"{protocol}.input", "-b", node.address, stdin="word\n")
            with Instance(node, program, "word-count", protocol, "only", settings):
                count = vltava("consume", f"{protocol}.output", "--from", "earliest", "--follow", "--count", 1,
                               "--committed", "-b", node.address)
            assert count.encode() == (1).to_bytes(8) + b"\n"
