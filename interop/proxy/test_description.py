"""schemathesis generates requests from the OpenAPI description. No response may be a server error or contradict it.

Random names would only find 404, so most requests get the names of resources that exist. SEED chooses other requests.
"""

import os
import random
from contextlib import suppress

import pytest
import requests
import schemathesis
from hypothesis import HealthCheck, Phase, given, seed, settings, strategies
from schemathesis.specs.openapi import checks as conformance

from harness.environment import IS_LONG
from harness.node import SingleNode
from harness.topics import command
from proxy import journeys
from proxy.comparison import PROXY_SETTINGS, SETTINGS
from proxy.servers import Proxy
from queues import workers
from registry.registries import Registry

SEED = int(os.environ.get("SEED", "1"))
EXAMPLES = 25 if IS_LONG else 3
CHECKS = [schemathesis.checks.not_a_server_error, conformance.status_code_conformance,
          conformance.content_type_conformance, conformance.response_schema_conformance]
# A valid request may wait for a minute, or create millions of partitions.
MAXIMA = {"timeout": 10, "consumer.request.timeout.ms": 10, "partitions_count": 4}


def limit(fields):
    for name, maximum in MAXIMA.items():
        with suppress(KeyError, TypeError, ValueError, OverflowError):
            fields[name] = maximum if float(fields[name]) > maximum else fields[name]


@pytest.fixture
def proxy(folder):
    with (SingleNode(folder, SETTINGS | workers.settings(1), "described-node") as node,
          Registry(folder, node.address) as registry,
          Proxy("described-proxy", folder, node.address, PROXY_SETTINGS | {
              "schema.registry.url": registry.url, "consumer.request.timeout.ms": 10,
          }) as started):
        command(node, "topics", "create", "orders", "doomed")
        yield started


def existing_names(caller):
    """Also replaces the instance, which a generated request may have changed or deleted."""
    caller.request("DELETE", "/consumers/shop/instances/one")
    instance = journeys.subscribe(caller, "shop", "orders", {"format": "binary", "auto.commit.enable": "false"})
    journeys.read(caller, instance, "?max_bytes=1")
    caller.call("POST", f"{instance}/offsets", {"offsets": [{"topic": "orders", "partition": 0, "offset": 0}]})
    cluster_id = caller.call("GET", "/v3/clusters")["data"][0]["cluster_id"]
    [member] = caller.call("GET", f"/v3/clusters/{cluster_id}/consumer-groups/shop/consumers")["data"]
    return {"cluster_id": cluster_id, "topic": "orders", "partition": 0, "broker": 1, "group": "shop",
            "instance": "one", "consumer": member["consumer_id"], "key": "compression.type"}


def end_stream(response, **_):
    """An event stream has no end, so its first block stands for its body."""
    if response.headers.get("Content-Type") == "text/event-stream":
        response._content = next(response.iter_content(None))
        response.close()


def check_operation(operation, url, session, names):
    """Returns the statuses of the responses."""
    statuses = set()
    chance = random.Random(SEED)
    modes = [schemathesis.GenerationMode.POSITIVE, schemathesis.GenerationMode.NEGATIVE]

    @seed(SEED)
    @settings(max_examples=EXAMPLES, database=None, deadline=None, phases=[Phase.generate],
              suppress_health_check=list(HealthCheck))
    @given(strategies.one_of([operation.as_strategy(generation_mode=it) for it in modes]))
    def send(case):
        if not statuses or chance.random() < 0.8:
            case.path_parameters = {it: names[it] for it in case.path_parameters or {}}
        limit(case.query)
        limit(case.body)
        response = case.call(base_url=url, session=session)
        statuses.add(response.status_code)
        case.validate_response(response, checks=CHECKS)

    send()
    return statuses


def test_responses_fit_the_description(proxy):
    operations = [it.ok() for it in schemathesis.openapi.from_url(f"{proxy.url}/openapi.json").get_all_operations()]
    succeeded = 0
    with proxy.caller() as caller, requests.Session() as session:
        session.trust_env = False
        session.hooks["response"].append(end_stream)
        journeys.await_producer(caller, "orders")
        journeys.produce(caller, "orders", 1, 2, 3)
        names = existing_names(caller)
        for operation in operations:
            deletes_topic = operation.method == "delete" and operation.path.endswith("{topic}")
            own_names = names | ({"topic": "doomed"} if deletes_topic else {})
            statuses = check_operation(operation, proxy.url, session, own_names)
            print(operation.label, sorted(statuses))
            succeeded += min(statuses) < 300
            if operation.method != "get" and "{instance}" in operation.path:
                names = existing_names(caller)
    assert len(operations) > 80
    assert succeeded > len(operations) / 2
    assert "panicked" not in proxy.log.read_text()
