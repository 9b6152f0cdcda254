"""Runs mongo-kafka in Apache's worker and Vltava's connectors on one replica set, and lets each take over.

Keys, values, schemas, offsets and documents must be identical.
"""

import json
from typing import Any

from bson import Decimal128, json_util

from connect.differences import compare_observations
from connect.sides import Observations, Record, Side
from harness.checks import Checks
from harness.waiting import wait_for
from mongo.mongo_cases import INPUTS, SINKS, SOURCES
from mongo.mongo_server import (
    COMMON,
    DEPRECATED,
    PLUGINS,
    RARE,
    STRINGS,
    Generator,
    ReplicaSet,
    expect_no_failure,
    offset,
)

APACHE = {"plugin.path": PLUGINS, "plugin.discovery": "only_scan", "task.shutdown.graceful.timeout.ms": 30_000}
NANS = [-float("nan"), Decimal128("-NaN"), Decimal128("sNaN")]


def change(mongo: ReplicaSet, number: int) -> None:
    for name, values in [("common", COMMON), ("rare", [*COMMON, *RARE, *NANS, DEPRECATED])]:
        collection, generator = mongo.client.shop[name], Generator(number, values)
        collection.insert_one(generator.every_value(f"values {number}"))
        generator.changes(collection, 40)
        # `updateLookup` reads the current document, so it sees the same one on both sides only if it is final.
        mongo.client.shop.final.insert_many([{"_id": f"{name} {number} {it}", "n": 1} for it in "ab"])
        mongo.client.shop.final.update_one({"_id": f"{name} {number} a"}, {"$set": generator.document()})
        mongo.client.shop.final.delete_one({"_id": f"{name} {number} b"})
    for name in ["common", "rare", "final"]:
        mongo.client.shop[name].insert_one({"_id": f"end {number}"})


def records(side: Side, name: str, number: int) -> list[Record]:
    """A source's records, once it has all changes of a round."""
    def complete() -> list[Record] | None:
        found = sorted(side.read(f"{side.tag}-{name}"), key=lambda it: it.topic)
        ends = sum(f"end {number}".encode() in (it.value or b"") for it in found)
        return found if ends >= (1 if "collection" in SOURCES[name] else 3) else None

    return wait_for(f"round {number} of {name} on {side.worker.name}", complete)


def observe_sources(side: Side, number: int) -> Observations:
    seen: Observations = {f"{name}: records": [side.show(it) for it in records(side, name, number)] for name in SOURCES}
    for name in SOURCES:
        stored = wait_for("an offset", lambda: side.worker.call("GET", f"/connectors/{name}/offsets")["offsets"])  # noqa: B023
        seen[f"{name}: partition"] = stored[0]["partition"]
    return seen


def observe_offset(side: Side, token: Any) -> Observations:
    wait_for("the offset of the last event", lambda: token["_data"] in str(offset(side.worker, "offsets")))
    seen = {"stream: offset": side.worker.call("GET", "/connectors/offsets/offsets")}
    # Only Vltava stores what it has copied.
    seen["stream: offset"]["offsets"][0]["offset"].pop("selection", None)
    beat = wait_for("a heartbeat", lambda: side.read(f"{side.tag}-beats"))[0]
    key = json.loads(beat.key or b"")
    return seen | {"heartbeat: record": [key["schema"], list(json.loads(key["payload"])), side.text(beat.value)]}


def observe_sinks(side: Side, mongo: ReplicaSet) -> Observations:
    """One connector for each converter, with the settings of each case as overrides."""
    for converter in ["json", "string", "struct"]:
        cases = {name: case for name, case in SINKS.items() if INPUTS[case[0]][0] == converter}
        config = mongo.connector("Sink", side.tag) | {"topics": ",".join(cases)}
        config |= {f"topic.override.{name}.{key}": it for name, (_, keys) in cases.items() for key, it in keys.items()}
        for part in ["key", "value"]:
            config[f"{part}.converter"] = "org.apache.kafka.connect.json.JsonConverter"
            config[f"{part}.converter.schemas.enable"] = converter == "struct"
        name, total = f"{side.tag}-{converter}", sum(len(INPUTS[case[0]][1]) for case in cases.values())
        side.worker.create(name, config | (STRINGS if converter == "string" else {}))

        def is_written(name: str = name, total: int = total) -> bool:
            expect_no_failure(side.worker, name)
            stored = side.worker.call("GET", f"/connectors/{name}/offsets")["offsets"]
            return bool(sum(it["offset"]["kafka_offset"] for it in stored) == total)

        wait_for(f"the offsets of {name}", is_written)
        side.worker.call("DELETE", f"/connectors/{name}")
    database = mongo.client[side.tag]
    return {f"{it['name']}: {it['type']}": [show(document) for document in database[it["name"]].find()]
            for it in database.list_collections() if not it["name"].startswith("system.")}


def show(document: dict[str, Any]) -> Any:
    """New ObjectIds and the times of writes differ."""
    for name in ["_id", "_insertedTS", "_modifiedTS"]:
        if (kind := type(document.get(name)).__name__) in ("ObjectId", "DatetimeMS"):
            document[name] = kind
    return json_util.dumps(document, json_options=json_util.CANONICAL_JSON_OPTIONS, sort_keys="series" in document)


def compare(mongo: ReplicaSet, sides: list[Side], checks: Checks) -> None:
    for topic, (source, _) in SINKS.items():
        sides[0].write(topic, [Record(key, value, [], 1_700_000_000_000) for key, value in INPUTS[source][1]])
    compare_observations(checks, "sink", *(observe_sinks(side, mongo) for side in sides))
    created = mongo.client.shop.command("create", "common", changeStreamPreAndPostImages={"enabled": True})
    start = {"startup.mode.timestamp.start.at.operation.time": json_util.dumps(created["operationTime"])}
    change(mongo, 0)
    for side in sides:
        for name, keys in SOURCES.items():
            common = {"topic.prefix": f"{side.tag}-{name}", "poll.await.time.ms": 500, "startup.mode": "copy_existing"}
            heartbeats = {"heartbeat.topic.name": f"{side.tag}-beats"}
            side.worker.create(name, mongo.connector("Source", "shop") | common | start | heartbeats | keys)
    compare_observations(checks, "copy", *(observe_sources(side, 0) for side in sides))
    change(mongo, 1)
    compare_observations(checks, "stream", *(observe_sources(side, 1) for side in sides))
    token = mongo.client.shop.last.watch()
    mongo.client.shop.last.insert_one({})
    for side in sides:
        keys = {"startup.mode": "timestamp", "poll.await.time.ms": 20_000}
        side.worker.create("offsets", mongo.connector("Source", "shop", "last") | start | keys)
    last = token.next()["_id"]
    compare_observations(checks, "offsets", *(observe_offset(side, last) for side in reversed(sides)))
