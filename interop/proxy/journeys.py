"""Short uses of a consumer instance, a queue and an event stream, which several tests repeat in their setting."""

import http.client
import json
from collections.abc import Mapping
from contextlib import closing
from typing import Any

from harness.expectations import expect_equal
from harness.waiting import TIMEOUT_SECONDS, wait_for
from proxy.applications import events
from proxy.callers import Caller, media

MAX_REQUEST_BYTES = 1 << 20
RETRIABLE = 50003


def produce(caller: Caller, topic: str, *values: object) -> None:
    results = caller.call("POST", f"/topics/{topic}", {"records": [{"value": it} for it in values]})["offsets"]
    expect_equal("the errors of the records", [it["error"] for it in results], [None] * len(values))


def await_producer(caller: Caller, topic: str) -> None:
    """Waits until the proxy's producer knows a topic. A record that is too large shows that, and is not stored."""
    body = {"records": [{"value": "a" * MAX_REQUEST_BYTES}]}
    wait_for(f"the metadata of {topic}", lambda: caller.call("POST", f"/topics/{topic}", body, media("json")),
             until=lambda it: it["offsets"][0]["error_code"] != RETRIABLE)


def subscribe(caller: Caller, group: str, topic: str, settings: Mapping[str, object] | None = None) -> str:
    """Creates an instance, and returns its path."""
    fields = {"name": "one", "format": "json", "auto.offset.reset": "earliest"} | dict(settings or {})
    caller.call("POST", f"/consumers/{group}", fields)
    instance = f"/consumers/{group}/instances/{fields['name']}"
    caller.call("POST", f"{instance}/subscription", {"topics": [topic]})
    return instance


def read(caller: Caller, instance: str, query: str = "") -> list[Any]:
    """The values of the next response that has any."""
    return [it["value"] for it in wait_for("records", lambda: caller.call("GET", f"{instance}/records{query}"))]


def committed(caller: Caller, instance: str, topic: str) -> int | None:
    partitions = {"partitions": [{"topic": topic, "partition": 0}]}
    return next((it["offset"] for it in caller.call("GET", f"{instance}/offsets", partitions)["offsets"]), None)


def receive(caller: Caller, group: str, topic: str) -> Any:
    return wait_for("a job", lambda: caller.call("POST", f"/queues/{group}/receive", {"topic": topic})["jobs"])[0]


def settle(caller: Caller, group: str, verb: str, job: Mapping[str, object]) -> int | None:
    """Returns the job's error code."""
    [result] = caller.call("POST", f"/queues/{group}/{verb}", {"receipts": [job["receipt"]]})["results"]
    code: int | None = result["error_code"]
    return code


def next_event(caller: Caller, topic: str, last_id: str = "") -> tuple[str, Any]:
    """The id and the value of the first record of a new stream."""
    with closing(http.client.HTTPConnection(caller.address, timeout=TIMEOUT_SECONDS)) as connection:
        headers = caller.headers | ({"Last-Event-ID": last_id} if last_id else {})
        connection.request("GET", f"/topics/{topic}/events?from=earliest", headers=headers)
        response = connection.getresponse()
        expect_equal("the status of the event stream", response.status, 200)
        event = next(it for it in events(response) if "data" in it)
        return event["id"], json.loads(event["data"])["value"]
