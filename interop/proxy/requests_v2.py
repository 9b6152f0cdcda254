"""The requests of API v2 that are compared with Confluent's proxy."""

import json
import random
from typing import Any

from proxy.callers import JSON, V2, encode, media
from proxy.observer import Observer
from proxy.samples import AVRO, GENERATORS, SCHEMAS, avro

GENERATED = 12
TOPICS = {**dict.fromkeys(GENERATORS, 1), **{f"odd-{it}": 1 for it in GENERATORS}, "three": 3, "numbers": 1}
ODD_BODIES = [
    "", "{", "[]", "null", "{}", '{"records":[]}', '{"records":null}', '{"records":{}}', '{"records":[null]}',
    '{"records":[{}]}', '{"records":[1]}', '{"records":[{"key":null,"value":null}]}', '{"records":[{"other":1}]}',
    '{"records":[{}],"other":1}', '{"records":[{}]} x', '{"records":[{"partition":0}]}',
    '{"records":[{"partition":"0"}]}', '{"records":[{"partition":null}]}', '{"records":[{"partition":-1}]}',
    '{"records":[{"partition":"x"}]}', '{"records":[{}],"key_schema":null,"value_schema_id":null}',
]
ODD_VALUES = {
    "binary": ['""', '"YQ"', '"YQ="', '"YQ==="', '"Y Q=="', '"-_8="', '"*"', "1", "1234", "{}"],
    "json": ["1.0", "1.50", "1e3", "1E-7", "-0", "-0.0", "12345678.5", "0.12345678901234567890", "1e400",
             "123456789012345678901234567890", '"\\u00e9\\/\\u001f"', '"😀"', '"\\ud83d\\ude00"', '"\\ud83d"',
             '{ "b" : 1 , "a" : [ ] }', '{"a":1,"b":2,"a":3}', "01", "NaN", "'a'", '"a\tb"', "[1,]"],
    "avro": ["null", "1", "{}", *(json.dumps(avro(random.Random(0)) | it) for it in [
        {"note": "plain"}, {"note": {"Gift": {"to": "a"}}}, {"other": 1}, {"id": "1"}, {"id": 1.0}, {"id": 1.5},
        {"price": 2}, {"price": "NaN"}, {"state": "LOST"}, {"tags": [1 << 31]}, {"day": "2020-01-01"}, {"total": 1.5},
    ]), json.dumps({name: it for name, it in avro(random.Random(0)).items() if name != "note"})],
    "jsonschema": ["null", "1", "{}", '{"id":"1"}', '{"id":1.0}', '{"id":1,"other":0.10}'],
    "protobuf": ["null", "1", "{}", '{"other":1}', '{"note":null}', '{"note":1}', '{"state":"LOST"}', '{"state":7}',
                 '{"price":"NaN"}', '{"order_id":1.5}', '{"tags":["1"]}'],
}


def metadata(observer: Observer) -> None:
    for path in ["/", "/brokers", "/topics", "/topics/", "/nothing", "/topics/three/partitions/x", *(
            f"/topics/{topic}{rest}" for topic in ("three", "missing")
            for rest in ("", "/partitions", "/partitions/1", "/partitions/3", "/partitions/1/offsets",
                         "/partitions/3/offsets"))]:
        observer.send("GET", path)
    for accept in (V2, JSON, "*/*", "text/html", media("json"), "application/vnd.kafka.v1+json", f"text/html, {V2}"):
        observer.send("GET", "/brokers", headers={"Accept": accept}, name=accept)
    observer.send("DELETE", "/topics/three")


def produce(observer: Observer, chance: random.Random) -> None:
    records: Any
    for name, generate in GENERATORS.items():
        for number in range(GENERATED):
            parts = ["key", "value"] if number % 3 == 0 else ["value"]
            schemas = {f"{it}_schema": SCHEMAS[name] for it in parts if name in SCHEMAS}
            records = [{it: generate(chance) for it in parts}]
            body = json.dumps(schemas | {"records": records}, ensure_ascii=number % 2 == 0, indent=number % 2 or None)
            observer.produce(f"v2 {name} {number}", name, f"/topics/{name}", body, media(name))
        schema = f'"value_schema":{json.dumps(SCHEMAS[name])},' if name in SCHEMAS else ""
        for number, value in enumerate(ODD_VALUES[name]):
            observer.produce(f"v2 {name} value {number if len(value) > 40 else value}", f"odd-{name}",
                             f"/topics/odd-{name}", f'{{{schema}"records":[{{"value":{value}}}]}}', media(name))
    for body in ODD_BODIES:
        observer.produce(f"v2 body {body}", "odd-json", "/topics/odd-json", body, media("json"))
    for name in ("binary", "json"):
        records = [{"key": GENERATORS[name](chance) or "YQ==", "value": "YQ=="} for _ in range(12)]
        observer.produce(f"v2 {name} keys", "three", "/topics/three", {"records": records}, media(name), 3)
    for label, path, records in [
        ("a chosen partition", "", [{"partition": 2, "value": "YQ=="}]),
        ("a partition in the path", "/partitions/1", [{"value": "YQ=="}]),
        ("two partitions for one record", "/partitions/1", [{"partition": 2, "value": "YQ=="}]),
        ("an invalid second record", "/partitions/1", [{"value": "YQ=="}, {"value": "*"}]),
        ("a record that is too large", "/partitions/1", [{"value": encode(bytes(1_100_000))}, {"value": "YQ=="}]),
        ("a missing partition", "", [{"partition": 3, "value": "YQ=="}]),
        ("a missing partition in the path", "/partitions/3", [{"value": "YQ=="}]),
        ("headers", "/partitions/2", [{"value": "YQ==", "headers": [{"key": "h", "value": "YQ=="}]}]),
    ]:
        observer.produce(f"v2 {label}", "three", f"/topics/three{path}", {"records": records}, media("binary"), 3)
    one = {"records": [{"value": "YQ=="}]}
    for topic in ("missing", "a%20b"):
        observer.send("POST", f"/topics/{topic}", one, media("binary"))
    for content_type in (V2, JSON, "text/plain", None, f"{media('json')}; charset=UTF-8", media("json").upper(),
                         "application/vnd.kafka.binary.v1+json", "application/octet-stream"):
        observer.produce(f"v2 type {content_type}", "odd-binary", "/topics/odd-binary", one, content_type)
    values = [{"value": avro(random.Random(0))}]
    for label, fields in {
        "no schema": {"records": values},
        "no schema for null": {"records": [{"value": None}]},
        "no key schema": {"value_schema": AVRO, "records": [{"key": 1, **values[0]}]},
        "a key schema and no key": {"key_schema": '"string"', "value_schema_id": 1, "records": values},
        "an id": {"value_schema_id": 1, "records": values},
        "an id as text": {"value_schema_id": "1", "records": values},
        "an id and a schema": {"value_schema_id": 1, "value_schema": '"int"', "records": values},
        "a missing id": {"value_schema_id": 999, "records": values},
        "an id of another format": {"value_schema_id": 2, "records": [{"value": {"id": 1}}]},
        "an invalid schema": {"value_schema": "{", "records": values},
        "an incompatible schema": {"value_schema": '"int"', "records": [{"value": 1}]},
        "a string key": {"key_schema": '"string"', "value_schema_id": 1, "records": [{"key": "k", **values[0]}]},
    }.items():
        observer.produce(f"v2 avro with {label}", "odd-avro", "/topics/odd-avro", fields, media("avro"))


def create(observer: Observer, group: str, **settings: str) -> str:
    observer.send("POST", f"/consumers/{group}", {"name": "one", "auto.offset.reset": "earliest"} | settings, V2)
    return f"/consumers/{group}/instances/one"


def consume_formats(observer: Observer) -> None:
    for name in GENERATORS:
        instance = create(observer, f"read-{name}", format=name)
        observer.send("POST", f"{instance}/subscription", {"topics": [name]}, V2)
        observer.read(f"read {name}", instance, media(name), GENERATED)
        for accept in (media("avro" if name == "json" else "json"), V2, JSON, "*/*"):
            observer.send("GET", f"{instance}/records?timeout=10", headers={"Accept": accept}, name=accept)
        observer.send("DELETE", instance)
    for name in ("json", "avro"):
        instance = create(observer, f"wrong-{name}", format=name)
        observer.send("POST", f"{instance}/subscription", {"topics": ["protobuf"]}, V2)
        observer.read(f"read Protobuf as {name}", instance, media(name), 1)
        observer.send("DELETE", instance)


def consumer_settings(observer: Observer) -> None:
    settings: Any
    for number, settings in enumerate([
        {"format": "JSON"}, {"format": "xml"}, {"format": None}, {"auto.offset.reset": "smallest"},
        {"auto.offset.reset": "none"}, {"auto.commit.enable": False}, {"auto.commit.enable": "maybe"},
        {"enable.auto.commit": False}, {"fetch.min.bytes": "10"}, {"fetch.min.bytes": -1}, {"other": 1},
        {"consumer.request.timeout.ms": 500}, {"consumer.request.timeout.ms": "x"}, {"id": "old"},
    ]):
        response = observer.send("POST", "/consumers/settings", {"name": f"n{number}", **settings}, V2,
                                 name=json.dumps(settings))
        if response.status == 200:
            observer.caller.call("DELETE", f"/consumers/settings/instances/{response.json['instance_id']}")


def positions(observer: Observer) -> None:
    observer.caller.call("POST", "/topics/numbers", {"records": [{"value": it} for it in range(5)]}, media("json"))
    instance = create(observer, "positions", format="json", **{"auto.commit.enable": "false"})
    partition = {"topic": "numbers", "partition": 0}
    partitions = {"partitions": [partition]}

    def send(name: str, method: str, path: str, body: object = None) -> None:
        observer.send(method, f"{instance}{path}", body, V2, name=name)

    observer.send("POST", "/consumers/positions", {"name": "one"}, V2, name="again")
    observer.send("GET", f"{instance}/records?timeout=10", headers={"Accept": media("json")}, name="idle")
    for path in ("/subscription", "/assignments"):
        send("idle", "GET", path)
    send("idle", "GET", "/offsets", partitions)
    send("idle", "POST", "/offsets", "")
    send("idle", "POST", "/positions/beginning", partitions)
    send("idle", "POST", "/positions", {"offsets": [partition | {"offset": 1}]})
    send("", "POST", "/assignments", partitions)
    send("", "GET", "/assignments")
    send("while assigned", "POST", "/subscription", {"topics": ["numbers"]})
    observer.read("read an assignment", instance, media("json"), 5)
    body: object
    for name, body in {"everything": "", "one": {"offsets": [partition | {"offset": 1, "metadata": "m"}]},
                       "no metadata": {"offsets": [partition | {"offset": 2}]}, "an empty list": {"offsets": []},
                       "no offset": {"offsets": [partition]}}.items():
        send(name, "POST", "/offsets", body)
        send(name, "GET", "/offsets", partitions)
    send("", "POST", "/positions/", {"offsets": [partition | {"offset": 3}]})
    observer.read("read after a seek", instance, media("json"), 2)
    send("by time", "POST", "/positions", {"timestamps": [partition | {"timestamp": "2001-01-01T00:00:00Z"}]})
    observer.read("read after a seek by time", instance, media("json"), 5)
    send("", "POST", "/positions/beginning", partitions)
    observer.read("read from the beginning", instance, media("json"), 5)
    send("again", "POST", "/positions/beginning", partitions)
    send("", "POST", "/positions/end", partitions)
    observer.read("read at the end", instance, media("json"), 0)
    send("", "DELETE", "/subscription")
    send("after the end", "GET", "/assignments")
    for name, body in {"empty": {}, "both": {"topics": ["json"], "topic_pattern": "j.*"},
                       "an invalid pattern": {"topic_pattern": "("}}.items():
        send(name, "POST", "/subscription", body)
        observer.caller.call("DELETE", f"{instance}/subscription")
    send("topics", "POST", "/subscription", {"topics": ["json"]})
    send("topics", "GET", "/subscription")
    send("other topics", "POST", "/subscription", {"topics": ["numbers"]})
    send("other topics", "GET", "/subscription")
    send("a pattern while subscribed", "POST", "/subscription", {"topic_pattern": "num.*"})
    send("while subscribed", "POST", "/assignments", partitions)
    observer.caller.call("DELETE", f"{instance}/subscription")
    send("a pattern", "POST", "/subscription", {"topic_pattern": "jso."})
    observer.read("read a pattern", instance, media("json"), GENERATED)
    send("a pattern", "GET", "/subscription")
    send("a pattern", "GET", "/assignments")
    send("", "DELETE", "")
    for method, path in (("DELETE", ""), ("GET", "/records"), ("GET", "/subscription"), ("POST", "/offsets")):
        send("deleted", method, path, "" if method == "POST" else None)


def play(observer: Observer) -> None:
    metadata(observer)
    produce(observer, random.Random(2))
    consume_formats(observer)
    consumer_settings(observer)
    positions(observer)
