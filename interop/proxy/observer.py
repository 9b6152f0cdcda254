"""Sends requests, and notes what two proxies must agree on: statuses, bodies without their texts, and stored bytes."""

import json
import re
from collections.abc import Mapping
from typing import Any

import confluent_kafka

from harness.expectations import expect
from harness.waiting import wait_for
from proxy.callers import JSON, Caller, Response

# The brokers decide the other configurations, and lists of all of them are long.
CONFIGS = {"retention.ms", "cleanup.policy", "log.retention.ms"}
FIXED_TIME = "2021-02-03T04:05:06"
VARYING = {"message", "error", "consumer_id", "client_id", "max_lag_consumer_id", "max_lag_client_id", "port",
           "topic_id"}


def comparable(value: Any) -> Any:
    if isinstance(value, list):
        return [comparable(it) for it in value
                if not (isinstance(it, dict) and "is_sensitive" in it and it["name"] not in CONFIGS)]
    if not isinstance(value, dict):
        return value
    found: dict[str, Any] = {}
    for name, field in value.items():
        if name == "configs" and isinstance(field, dict):
            found[name] = {key: it for key, it in field.items() if key in CONFIGS}
        elif name == "authorized_operations":
            found[name] = sorted(field)
        elif name in VARYING or (name == "timestamp" and not str(field).startswith(FIXED_TIME)):
            found[name] = None if field is None else "…"
        else:
            found[name] = comparable(field)
    return found


def json_values(text: str) -> list[Any]:
    """A streamed response has several values, one after the other."""
    values = []
    while text := text.lstrip():
        value, end = json.JSONDecoder().raw_decode(text)
        values.append(value)
        text = text[end:]
    return values


def show(data: bytes | None) -> str | None:
    return None if data is None else data.decode("latin-1")


class Observer:
    def __init__(self, caller: Caller, bootstrap: str) -> None:
        self.caller = caller
        self.found: dict[str, dict[str, Any]] = {}
        self.consumer: Any = confluent_kafka.Consumer({"bootstrap.servers": bootstrap, "group.id": "observer",
                                                       "enable.auto.commit": False, "fetch.wait.max.ms": 5})
        self.ends: dict[tuple[str, int], int] = {}

    def note(self, name: str, response: Response) -> dict[str, Any]:
        expect(name not in self.found, f"two requests are named {name}")
        text = re.sub(r"(?<=/consumers/)[^/\"]*-[0-9a-f-]{36}|(?<=/consumers/)[\w-]{22}\b|(?<=/consumer=)[^/\"]+", "ID",
                      response.text.replace(f"http://{self.caller.address}", ""))
        observed: dict[str, Any] = {"status": response.status}
        if text and "json" in response.headers.get_content_type():
            observed["body"] = comparable(json_values(text))
        if text and response.status < 300:
            observed["type"] = response.headers.get_content_type()
        self.found[name] = observed
        return observed

    def send(self, method: str, path: str, body: object = None, content_type: str | None = JSON,
             headers: Mapping[str, str] | None = None, name: str = "") -> Response:
        response = self.caller.request(method, path, body, content_type, headers)
        self.note(f"{method} {re.sub(r'^/v3/clusters/[^/]+', '/v3/…', path)} {name}".strip(), response)
        return response

    def produce(self, name: str, topic: str, path: str, body: object, content_type: str | None,
                partitions: int = 1) -> None:
        """Also notes the new records of the topic. Offsets count from the first of them."""
        observed = self.note(name, self.caller.request("POST", path, body, content_type))
        results = [it for body in observed.get("body", []) if isinstance(body, dict)
                   for it in body.get("offsets") or body.get("successes") or [body]]
        for result in results:
            if result.get("offset") is not None:
                result["offset"] -= self.ends.get((topic, result.get("partition", result.get("partition_id"))), 0)
        observed["stored"] = [it for partition in range(partitions) for it in self.new_records(topic, partition)]

    def new_records(self, topic: str, partition: int) -> list[Any]:
        start = confluent_kafka.TopicPartition(topic, partition, self.ends.get((topic, partition), 0))
        _, end = self.consumer.get_watermark_offsets(start, 30)
        self.ends[topic, partition] = end
        if end == start.offset:
            return []
        self.consumer.assign([start])
        records = self.consumer.consume(end - start.offset, 60)
        self.consumer.unassign()
        return [[partition, show(it.key()), show(it.value()),
                 *([name, show(value)] for name, value in it.headers() or [])] for it in records]

    def read(self, name: str, instance: str, accept: str, count: int) -> None:
        """Notes the next `count` records, however the proxy divides them among its responses."""
        records: list[Any] = []

        def read_more() -> Response | None:
            response = self.caller.request("GET", f"{instance}/records?timeout=100", headers={"Accept": accept})
            if response.status != 200:
                return response
            records.extend(response.json)
            response.text = json.dumps(sorted(records, key=lambda it: (it["topic"], it["partition"], it["offset"])))
            return response if len(records) >= count else None

        self.note(name, wait_for(name, read_more))
