"""pymapr-kafkarest, a third-party client of API v2, works unchanged."""

from pymapr_kafkarest.kafkarest import MaprKlient, MaprKProducer

from harness.topics import create_topic
from harness.waiting import wait_for


def test_client_produces_reads_and_seeks(node, proxy):
    create_topic(node, "readings")
    producer = MaprKProducer(f"{proxy.url}/", headers={})
    # It also retries a request that has succeeded.
    producer.retry = 0
    producer.produce([{"key": "k", "value": {"n": it}} for it in range(3)], "readings")
    client = MaprKlient(f"{proxy.url}/", "meters", headers={}, topics=["readings"], instance="a", follow_base_uri=True)
    client.connect()
    # The instance exists, so the client deletes it and creates it again.
    client.connect(clear=True)
    client.subscribe()
    expected = [{"topic": "readings", "key": "k", "value": {"n": it}, "partition": 0, "offset": it} for it in range(3)]
    assert wait_for("records", client.consume) == expected
    assert (client.consume(position=2) or wait_for("records", client.consume)) == expected[2:]
    assert (client.consume(seek="beginning") or wait_for("records", client.consume)) == expected
