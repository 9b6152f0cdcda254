"""Two proxies behind a load balancer without sticky sessions."""

import pytest

from harness.topics import command, create_topic
from harness.waiting import wait_for
from proxy import journeys
from proxy.servers import Proxy


@pytest.fixture
def other(node, folder):
    with Proxy("other-proxy", folder, node.address) as started:
        yield started


def test_either_proxy_serves_an_instance(node, proxy, other):
    create_topic(node, "orders")
    with proxy.caller() as first, other.caller() as second:
        journeys.produce(first, "orders", 1, 2, 3)
        settings = {"name": "one", "format": "json", "auto.offset.reset": "earliest", "auto.commit.enable": "false"}
        instance = first.call("POST", "/consumers/shop", settings)["base_uri"].removeprefix(proxy.url)
        # The very next request must find the instance.
        second.call("POST", f"{instance}/subscription", {"topics": ["orders"]})
        assert second.request("POST", "/consumers/shop", {"name": "one"}).json["error_code"] == 40902
        assert journeys.read(second, instance, "?max_bytes=1") == [1]
        assert journeys.read(first, instance, "?max_bytes=1") == [2]
        second.call("POST", f"{instance}/offsets")
        assert journeys.committed(first, instance, "orders") == 2
        second.call("DELETE", instance)
        assert [it.request("GET", f"{instance}/records").json["error_code"] for it in (first, second)] == [40403] * 2


def test_instance_of_a_killed_proxy_is_created_again(node, proxy, other):
    create_topic(node, "visits")
    with proxy.caller() as first, other.caller() as second:
        second.call("POST", "/consumers/lost", {"name": "one"})
        instance = "/consumers/lost/instances/one"
        assert first.call("GET", f"{instance}/subscription") == {"topics": []}
        other.kill()
        wait_for("the end of the instance", lambda: first.request("GET", f"{instance}/subscription").json,
                 until=lambda it: it.get("error_code") == 40403)
        journeys.produce(first, "visits", 1)
        assert journeys.read(first, journeys.subscribe(first, "lost", "visits")) == [1]


def test_either_proxy_takes_a_receipt_and_resumes_events(node, proxy, other):
    create_topic(node, "jobs")
    command(node, "configs", "alter", "--group", "workers", "--set", "share.auto.offset.reset=earliest")
    with proxy.caller() as first, other.caller() as second:
        journeys.produce(first, "jobs", "a")
        job = journeys.receive(first, "workers", "jobs")
        assert journeys.settle(second, "workers", "renew", job) is None
        assert journeys.settle(second, "workers", "release", job) is None
        again = journeys.receive(second, "workers", "jobs")
        assert (again["value"], again["delivery_count"]) == ("a", 2)
        assert journeys.settle(first, "workers", "acknowledge", job) == 41001
        assert journeys.settle(first, "workers", "acknowledge", again) is None
        journeys.produce(first, "jobs", "b")
        last_id, value = journeys.next_event(first, "jobs")
        assert (value, journeys.next_event(second, "jobs", last_id)[1]) == ("a", "b")
