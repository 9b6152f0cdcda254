"""A proxy and a registry, each as its own process, in front of Apache Kafka."""

import json

from harness.cluster import cluster
from harness.environment import Kind
from harness.metadata import await_metadata
from harness.topics import command
from harness.waiting import wait_for
from proxy import journeys
from proxy.callers import media
from proxy.servers import Proxy
from queues import workers
from registry.registries import Registry


def test_proxy_of_apache_kafka(folder, checks):
    with (cluster("apache", folder, workers.settings(1), kind=Kind.KAFKA) as nodes,
          Registry(folder, nodes.bootstrap) as registry,
          Proxy("apache-proxy", folder, nodes.bootstrap,
                {"schema.registry.url": registry.url, "producer.max.block.ms": 60_000}) as proxy,
          proxy.caller() as caller):
        command(nodes.brokers[0], "configs", "alter", "--group", "workers", "--set", "share.auto.offset.reset=earliest")
        with checks.step("API v3 creates topics and changes a configuration"):
            base = f"/v3/clusters/{caller.call('GET', '/v3/clusters')['data'][0]['cluster_id']}"
            for topic in ("orders", "typed"):
                caller.call("POST", f"{base}/topics", {"topic_name": topic, "partitions_count": 1})
            await_metadata(nodes.brokers)
            key = f"{base}/topics/orders/configs/retention.ms"
            caller.call("PUT", key, {"value": "7000001"})
            wait_for("the new value", lambda: caller.call("GET", key)["value"] == "7000001")
        with checks.step("both APIs produce"):
            journeys.produce(caller, "orders", 1, 2)
            body = json.dumps({"value": {"type": "JSON", "data": 3}})
            assert caller.call("POST", f"{base}/topics/orders/records", body)["offset"] == 2
        with checks.step("a commit covers what was returned"):
            instance = journeys.subscribe(caller, "shop", "orders", {"auto.commit.enable": "false"})
            assert journeys.read(caller, instance, "?max_bytes=1") == [1]
            caller.call("POST", f"{instance}/offsets")
            assert caller.call("GET", f"{base}/consumer-groups/shop/lag-summary")["total_lag"] == 2
        with checks.step("Avro goes both ways"):
            caller.call("POST", "/topics/typed", {"value_schema": '"long"', "records": [{"value": 2**62 + 1}]},
                        media("avro"))
            assert journeys.read(caller, journeys.subscribe(caller, "avro", "typed", {"format": "avro"})) == [2**62 + 1]
        with checks.step("a job is renewed, released and acknowledged"):
            job = journeys.receive(caller, "workers", "orders")
            assert [journeys.settle(caller, "workers", it, job) for it in ("renew", "release")] == [None, None]
            job = journeys.receive(caller, "workers", "orders")
            assert (job["value"], job["delivery_count"]) == (1, 2)
            assert journeys.settle(caller, "workers", "acknowledge", job) is None
        with checks.step("an event stream resumes"):
            assert journeys.next_event(caller, "orders", journeys.next_event(caller, "orders")[0])[1] == 2
