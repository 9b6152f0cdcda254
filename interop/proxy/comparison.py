"""Plays the requests of both APIs against a proxy of a new cluster, and finds the differences between two plays."""

import json
from collections.abc import Iterator
from typing import Any

from confluent_kafka.admin import AdminClient, NewTopic  # type: ignore[attr-defined]

from harness.waiting import wait_for
from proxy import journeys, requests_v2, requests_v3
from proxy.callers import Caller
from proxy.observer import Observer
from proxy.samples import SCHEMAS

# The cluster is one node with the id 1 and the harness's cluster id, and has these settings.
SETTINGS = {"auto.create.topics.enable": "false", "allow.everyone.if.no.acl.found": "true",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS"}
# A proxy waits this long for a topic or a partition that does not exist.
# A busy machine can need longer for one that exists, so the tests call `journeys.await_producer` first.
PROXY_SETTINGS = {"producer.max.block.ms": 1000}
SCHEMA_TYPES = {"avro": "AVRO", "jsonschema": "JSON", "protobuf": "PROTOBUF"}
TOPICS = requests_v2.TOPICS | requests_v3.TOPICS
# Lists of everything in the cluster are compared by their entries for these.
LISTED = {"three", "lagging"}


def prepare(bootstrap: str, registry: str) -> None:
    admin = AdminClient({"bootstrap.servers": bootstrap})
    for created in admin.create_topics([NewTopic(name, count) for name, count in TOPICS.items()]).values():
        created.result()
    with Caller(registry) as caller:
        wait_for("the registry", lambda: caller.request("GET", "/subjects").status == 200)
        # With these ids fixed, a schema that only one proxy registers changes no later response.
        schemas = [*((SCHEMA_TYPES[name], it) for name, it in SCHEMAS.items()), ("AVRO", '"string"')]
        for number, (kind, schema) in enumerate(schemas):
            caller.call("POST", f"/subjects/first-{number}/versions", {"schemaType": kind, "schema": schema})


def shorten(name: str, observed: dict[str, Any]) -> None:
    """Also sorts the lists whose order is not defined."""
    if observed["status"] != 200 or not name.startswith(("GET", "DELETE")):
        return
    [body] = observed.get("body", [None])
    if name in ("GET /topics", "GET /topics/"):
        body[:] = sorted(it for it in body if it in TOPICS)
    if name.endswith(("/topics", "/-/configs", "/partition-replicas", "/consumer-groups")) and "/v3/" in name:
        body["data"] = [it for it in body["data"]
                        if it.get("topic_name", it.get("consumer_group_id", "three")) in LISTED]
    if isinstance(body, dict) and "data" in body:
        body["data"].sort(key=lambda it: json.dumps(it["metadata"], sort_keys=True))


def observe(address: str, bootstrap: str, registry: str) -> dict[str, Any]:
    prepare(bootstrap, registry)
    with Caller(address) as caller:
        for topic in TOPICS:
            journeys.await_producer(caller, topic)
        observer = Observer(caller, bootstrap)
        try:
            requests_v2.play(observer)
            requests_v3.play(observer)
        finally:
            observer.consumer.close()
    for name, observed in observer.found.items():
        shorten(name, observed)
    return observer.found


def differences(wanted: Any, found: Any, path: str = "") -> Iterator[str]:
    if isinstance(wanted, dict) and isinstance(found, dict):
        for name in wanted | found:
            yield from differences(wanted.get(name, "(absent)"), found.get(name, "(absent)"), f"{path}.{name}")
    elif isinstance(wanted, list) and isinstance(found, list) and len(wanted) == len(found):
        for index, pair in enumerate(zip(wanted, found, strict=True)):
            yield from differences(pair[0], pair[1], f"{path}[{index}]")
    elif wanted != found or isinstance(wanted, bool) != isinstance(found, bool):
        yield f"{path}: expected {wanted!r:.200}, found {found!r:.200}"
