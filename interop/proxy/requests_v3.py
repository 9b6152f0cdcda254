"""The requests of API v3 that are compared with Confluent's proxy."""

import json
import random
from functools import partial
from typing import Any

from harness.node import CLUSTER_ID
from harness.waiting import wait_for
from proxy.callers import JSON, V2, media
from proxy.observer import FIXED_TIME, Observer
from proxy.samples import AVRO, GENERATORS, SCHEMAS, avro, text

BASE = f"/v3/clusters/{CLUSTER_ID}"
TOPICS = {f"v3-{it}": 1 for it in [*GENERATORS, "string"]}
STRING = {"type": "STRING", "data": "a"}


def produce(observer: Observer, chance: random.Random) -> None:
    def send(name: str, topic: str, body: object, path: str = "records", partitions: int = 1) -> None:
        observer.produce(f"v3 {name}", topic, f"{BASE}/topics/{topic}/{path}", body, JSON, partitions)

    fields: Any
    for name, generate in (GENERATORS | {"string": text}).items():
        fields = {"type": name.upper()} | ({"schema": SCHEMAS[name]} if name in SCHEMAS else {})
        for number in range(6):
            parts = ["key", "value"] if number % 3 == 0 else ["value"]
            send(f"{name} {number}", f"v3-{name}", {it: fields | {"data": generate(chance)} for it in parts})
    one = json.dumps({"value": STRING})
    for body in [
        "", "{", "[]", "null", "{}", '{"other":1}', '{"value":null}', '{"value":{}}', '{"value":{"type":"JSON"}}',
        '{"value":{"data":1}}', '{"value":{"type":"json","data":1}}', '{"value":{"type":"XML","data":1}}',
        '{"value":{"type":"JSON","data":null}}', '{"value":{"type":"STRING","data":1}}',
        '{"value":{"type":"STRING","data":null}}', '{"value":{"type":"BINARY","data":"*"}}',
        '{"value":{"type":"JSON","data":1,"schema_id":1}}', '{"value":{"type":"JSON","data":{"b" : 1.50}}}',
        '{"partition_id":0}', '{"partition_id":5}', '{"partition_id":-1}', '{"partition_id":"0"}',
        '{"headers":[{"name":"h","value":"YQ=="},{"name":"h"},{"name":"","value":""}]}', '{"headers":[{}]}',
        '{"headers":[{"name":"h","value":"*"}]}', '{"headers":null}', f'{{"timestamp":"{FIXED_TIME}Z"}}',
        f'{{"timestamp":"{FIXED_TIME}.120Z"}}', '{"timestamp":"2021-02-03T05:05:06+01:00"}',
        '{"timestamp":1612325106}', '{"timestamp":"x"}', one * 2, f"{one}\n{one}\r\n", f"{one},{one}", f"[{one},{one}]",
        f'{one}{{"value":{{"type":"BINARY","data":"*"}}}}{one}', f'{one}{{"other":1}}{one}', f"{one}{{]{one}",
    ]:
        send(body.replace(one, "ONE"), "v3-string", body)
    send("a record that is too large", "v3-string", {"value": STRING | {"data": "a" * 1_100_000}})
    send("a keyed record", "three", {"key": STRING}, partitions=3)
    for label, fields in {
        "the latest version": {}, "an id": {"schema_id": 1}, "a version": {"schema_version": 1},
        "a subject": {"subject": "avro-value"}, "a missing subject": {"subject": "missing"},
        "a missing id": {"schema_id": 999}, "a missing version": {"schema_version": 9},
        "an id and a version": {"schema_id": 1, "schema_version": 1}, "a type alone": {"type": "AVRO"},
        "an id and a type": {"type": "AVRO", "schema_id": 1}, "a schema alone": {"schema": AVRO},
        "an invalid schema": {"type": "AVRO", "schema": "{"}, "other data": {"schema_id": 1, "data": 1},
        "null": {"schema_id": 1, "data": None}, "an id of another subject": {"schema_id": 2, "data": {"id": 1}},
        **{it: {"type": "AVRO", "schema": AVRO, "subject_name_strategy": it}
           for it in ("TOPIC_NAME", "RECORD_NAME", "TOPIC_RECORD_NAME", "OTHER")},
        "a strategy alone": {"subject_name_strategy": "RECORD_NAME"},
    }.items():
        send(f"avro with {label}", "v3-avro", {"value": {"data": avro(random.Random(0))} | fields})
    for label, entries in {
        "two": [{"id": "a", "value": STRING}, {"id": "b", "key": STRING}],
        "a failure": [{"id": "a", "value": STRING}, {"id": "b", "value": {"type": "BINARY", "data": "*"}}],
        "nothing": [], "no id": [{"value": STRING}], "one id twice": [{"id": "a"}, {"id": "a"}],
        "an invalid id": [{"id": "a b"}], "eleven": [{"id": str(it)} for it in range(11)],
    }.items():
        send(f"a batch with {label}", "v3-string", {"entries": entries}, "records:batch")
    observer.send("POST", f"{BASE}/topics/missing/records", one)
    observer.produce("v3 another cluster", "v3-string", "/v3/clusters/other/topics/v3-string/records", one, JSON)


def resources(observer: Observer) -> None:
    observer.send("GET", "/v3/clusters")
    observer.send("GET", "/v3/clusters/other", name="another cluster")
    observer.send("GET", "/v3/clusters/other/brokers", name="another cluster")
    for path in [
        "", "/brokers", "/brokers/1", "/brokers/9", "/brokers/x", "/brokers/1/partition-replicas", "/brokers/-/configs",
        "/brokers/1/configs", "/brokers/1/configs/log.retention.ms", "/brokers/1/configs/missing",
        "/topics", "/topics/-/configs", "/topics/-/partitions/-/reassignment", "/consumer-groups/missing",
        "/consumer-groups/missing/lags", "/consumer-groups/missing/consumers", "/consumer-groups/missing/lag-summary",
        "/topics/three?include_authorized_operations=true", "/topics/three/configs/missing",
        "/topics/three/partitions/3", "/topics/three/partitions/1/replicas/9", "/topics/three/partitions/3/offset",
        *(f"/topics/{topic}{rest}" for topic in ("three", "missing") for rest in (
            "", "/configs", "/configs/retention.ms", "/partitions", "/partitions/1", "/partitions/1/offset",
            "/partitions/1/replicas", "/partitions/1/replicas/1", "/partitions/1/reassignment",
            "/partitions/-/reassignment")),
    ]:
        observer.send("GET", BASE + path)


def changes(observer: Observer) -> None:
    def send(name: str, method: str, path: str, body: object = None) -> None:
        observer.send(method, BASE + path, body, name=name)

    def await_text(path: str, part: str, is_present: bool = True) -> None:
        """A broker applies a change after the controller has acknowledged it."""
        wait_for(path, lambda: (part in observer.caller.request("GET", BASE + path).text) == is_present)

    fields: Any
    for name, fields in {
        "made": {"partitions_count": 2, "replication_factor": 1, "configs": [{"name": "retention.ms", "value": "5"}]},
        "defaults": {}, "three": {}, "a b": {}, "wide": {"replication_factor": 3}, "none": {"partitions_count": 0},
        "checked": {"validate_only": True}, "wrong": {"configs": [{"name": "x", "value": "1"}]}, "odd": {"other": 1},
        "assigned": {"replicas_assignments": {"0": [1], "1": [1]}},
    }.items():
        send(name, "POST", "/topics", {"topic_name": name, **fields})
    send("no name", "POST", "/topics", {})
    send("no body", "POST", "/topics", "")
    await_text("/topics/made", "partitions_count")
    for count in (3, 1):
        send(str(count), "PATCH", "/topics/made", {"partitions_count": count})
    send("", "PATCH", "/topics/missing", {"partitions_count": 2})
    for owner, key in (("/topics/made/configs", "retention.ms"), ("/brokers/1/configs", "log.retention.ms"),
                       ("/broker-configs", "log.retention.ms")):
        send("", "PUT", f"{owner}/{key}", {"value": "7000001"})
        await_text(f"{owner}/{key}", "7000001")
        send("changed", "GET", owner)
        send("invalid", "PUT", f"{owner}/{key}", {"value": "x"})
        send("", "PUT", f"{owner}/missing", {"value": "1"})
        send("", "DELETE", f"{owner}/{key}")
        send("", "POST", f"{owner}:alter", {"data": [{"name": key, "value": "7000002"}]})
        await_text(f"{owner}/{key}", "7000002")
        send("altered", "GET", f"{owner}/{key}")
        send("validate", "POST", f"{owner}:alter", {"data": [{"name": key, "value": "1"}], "validate_only": True})
        send("unknown", "POST", f"{owner}:alter", {"data": [{"name": "missing.too", "value": "1"}]})
        send("delete", "POST", f"{owner}:alter", {"data": [{"name": key, "operation": "DELETE"}]})
        await_text(f"{owner}/{key}", "7000002", is_present=False)
        send("deleted", "GET", f"{owner}/{key}")
    for topic in ("made", "missing"):
        send("", "DELETE", f"/topics/{topic}")
    acl = {"resource_type": "TOPIC", "resource_name": "a*", "pattern_type": "LITERAL", "principal": "User:a b",
           "host": "*", "operation": "DESCRIBE_CONFIGS", "permission": "ALLOW"}
    send("", "POST", "/acls", acl)
    for name, value in {"operation": "ANY", "pattern_type": "MATCH", "principal": "a", "resource_type": "X"}.items():
        send(f"{name} {value}", "POST", "/acls", acl | {name: value})
    send("empty", "POST", "/acls", {})
    send("", "POST", "/acls:batch", {"data": [acl | {"resource_type": "GROUP", "pattern_type": "PREFIXED"}]})
    await_text("/acls", "GROUP")
    for query in ("", "?resource_type=TOPIC", "?resource_type=group", "?principal=User:b", "?operation=X"):
        send("", "GET", f"/acls{query}")
    for query in ("", "?resource_type=GROUP", "?resource_type=TOPIC&pattern_type=ANY&operation=ANY&permission=ANY"):
        send("", "DELETE", f"/acls{query}")


def groups(observer: Observer) -> None:
    call = partial(observer.caller.call, content_type=V2)
    instance = "/consumers/lagging/instances/one"
    call("POST", "/consumers/lagging", {"name": "one", "auto.offset.reset": "earliest", "auto.commit.enable": "false"})
    call("POST", f"{instance}/subscription", {"topics": ["numbers"]})
    wait_for("records", lambda: call("GET", f"{instance}/records?timeout=100", headers={"Accept": media("binary")}))
    call("POST", f"{instance}/offsets", {"offsets": [{"topic": "numbers", "partition": 0, "offset": 1}]})
    group = f"{BASE}/consumer-groups/lagging"
    for path in ("", "/consumers", "/consumers/missing", "/lags", "/lag-summary", "/lags/numbers/partitions/0",
                 "/lags/numbers/partitions/1"):
        observer.send("GET", group + path)
    member = observer.caller.call("GET", f"{group}/consumers")["data"][0]["consumer_id"]
    for path in ("", "/assignments", "/assignments/numbers/partitions/0", "/assignments/numbers/partitions/1"):
        observer.note(f"GET a consumer{path}", observer.caller.request("GET", f"{group}/consumers/{member}{path}"))
    call("DELETE", instance)
    wait_for("an empty group", lambda: not observer.caller.call("GET", f"{group}/consumers")["data"])
    for path in ("", "/lags", "/lag-summary"):
        observer.send("GET", group + path, name="empty")
    observer.send("GET", f"{BASE}/consumer-groups")


def play(observer: Observer) -> None:
    resources(observer)
    produce(observer, random.Random(3))
    changes(observer)
    groups(observer)
