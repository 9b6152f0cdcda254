"""The configurations and the sinks' records of the comparison with mongo-kafka."""

import json
from typing import Any

from bson import json_util

from mongo.mongo_server import COMMON, PACKAGE, RARE, STRINGS, Generator


def formatter(name: str) -> dict[str, str]:
    return {"output.json.formatter": f"{PACKAGE}.source.json.formatter.{name}Json"}


def both(key: str, value: str) -> dict[str, str]:
    return {key.format(part): value for part in ("key", "value")}


def record(name: str, fields: dict[str, Any]) -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": [{"name": key, "type": it} for key, it in fields.items()]}


STRUCTS = both("output.format.{}", "schema")
ORDER = record("shop.Order", {
    "_id": "string", "n": ["null", "double"], "inner": ["null", record("Inner", {"y": ["null", "string"]})],
    "list": [{"type": "array", "items": "bytes"}, "null"], "again": ["null", "Inner"]})
ORDER["fields"].append({"name": "missing", "type": "int", "default": 7})
SOURCES: dict[str, dict[str, Any]] = {
    "default": {"heartbeat.interval.ms": 100},
    "extended": {**formatter("Extended"), **STRINGS, "database": "", "startup.mode": "timestamp",
                 "pipeline": "[{$match: {'ns.db': 'shop'}}]", "change.stream.document.key.as.key": False,
                 "change.stream.show.expanded.events": True,
                 "change.stream.full.document.before.change": "whenAvailable"},
    "simplified": {**formatter("Simplified"), **STRINGS, "topic.separator": "_", "topic.suffix": "s",
                   "topic.namespace.map": r'{"shop.rare": "r", "/shop\\.c.*": "{coll_sep}{db}", "*": "rest"}',
                   "pipeline": '[{"$addFields": {"added": NumberLong(1)}}]', "offset.partition.name": "named"},
    "bson": {**both("output.format.{}", "bson"), "collection": "rare",
             **both("{}.converter", "org.apache.kafka.connect.converters.ByteArrayConverter")},
    "schema": {**STRUCTS, "collection": "rare"},
    "inferred": {**STRUCTS, **formatter("Simplified"), "collection": "common", "output.schema.infer.value": True},
    "given": {**STRUCTS, "collection": "final", "publish.full.document.only": True,
              "publish.full.document.only.tombstone.on.delete": True, "output.schema.value": json.dumps(ORDER),
              "output.schema.key": json.dumps(record("Key", {"documentKey._id": "string"}))},
}


def encode(pairs: list[tuple[Any, Any]]) -> list[tuple[bytes, bytes | None]]:
    return [(json.dumps(key).encode(), None if value is None else json.dumps(value).encode()) for key, value in pairs]


def logical(name: str, kind: str) -> dict[str, Any]:
    return {"type": kind, "name": f"org.apache.kafka.connect.data.{name}", "parameters": {"scale": "2"}}


ROWS = [({"zone": "a", "_id": f"{it % 3:032}", "tenant": {"id": it % 3}},
         {"name": f"n{it % 2}", "total": it / 2, "none": None, "home": {"city": "x", "zip": it, "geo": {"a": None}},
          "items": [{"sku": it, "price": None}], f"only{it}": True}) for it in range(5)]
TYPED: list[tuple[dict[str, Any], Any]] = [
    *(({"type": kind}, 1) for kind in ["int8", "int16", "int32", "int64"]), ({"type": "float"}, 0.1),
    ({"type": "bytes"}, "AP8="), ({"type": "string", "optional": True}, None), (logical("Decimal", "bytes"), "AP8="),
    (logical("Date", "int32"), 9), (logical("Time", "int32"), 9), (logical("Timestamp", "int64"), -9),
    ({"type": "map", "keys": {"type": "string"}, "values": {"type": "int8"}}, {f"key {it}": it for it in range(13)})]
STRUCT = {"schema": {"type": "struct", "fields": [it | {"field": f"f{at}"} for at, (it, _) in enumerate(TYPED)]},
          "payload": {f"f{at}": it for at, (_, it) in enumerate(TYPED)}}
VALUES = Generator(0, COMMON + RARE[:3])
OPERATIONS = [(1, "r"), (2, "c"), (1, "u"), (2, "d")]
UPDATE = {"updatedFields": {"a.b": 2}, "removedFields": ["c"]}
TIMES = [1_700_000_000_000, "2024-01-02", "2024-01-03 04:05:06", "2024-01-04T04:05:06.789Z", "2024-01-05T04:05:06+0100"]
# Each has the kind of its converter, and its keys and values.
INPUTS: dict[str, tuple[str, list[tuple[bytes, bytes | None]]]] = {
    "rows": ("json", encode(ROWS)),
    "tombstones": ("json", encode([*ROWS, (ROWS[0][0], None)])),
    "struct": ("struct", encode([(STRUCT, STRUCT)])),
    "text": ("string", [(b"no document", json_util.dumps(VALUES.every_value(str(at)), json_options=it).encode())
                        for at, it in enumerate([json_util.CANONICAL_JSON_OPTIONS, json_util.RELAXED_JSON_OPTIONS])]),
    "table": ("json", encode([({"zone": 1, "id": key}, {"op": op, "after": {"id": key, "v": op}})
                              for key, op in OPERATIONS])),
    "debezium": ("json", encode([({"id": str(key)}, {"op": op, "after": json.dumps({"_id": key, "v": op})})
                                 for key, op in OPERATIONS])),
    "events": ("string", encode([({}, {"documentKey": {"_id": 1}, **it}) for it in list[dict[str, Any]]([
        {"operationType": "insert", "fullDocument": {"_id": 1, "a": {"b": 1}, "c": 1}},
        {"operationType": "update", "updateDescription": UPDATE}, {"operationType": "drop"}])])),
    "times": ("json", encode([({}, {"at": it, "series": "a"}) for it in TIMES])),
}


def ids(name: str, fields: str = "") -> dict[str, Any]:
    projection = both("document.id.strategy.partial.{}.projection.type", "AllowList")
    return {"document.id.strategy": f"{PACKAGE}.sink.processor.id.strategy.{name}Strategy", **projection,
            **both("document.id.strategy.partial.{}.projection.list", fields)}


def model(name: str, prefix: str = "") -> dict[str, Any]:
    return {f"{prefix}writemodel.strategy": f"{PACKAGE}.sink.writemodel.strategy.{name}Strategy"}


def chain(*names: str) -> dict[str, Any]:
    return {"post.processor.chain": ",".join(f"{PACKAGE}.sink.processor.{name}" for name in names)}


def handler(name: str) -> dict[str, Any]:
    return {"change.data.capture.handler": f"{PACKAGE}.sink.cdc.{name}Handler"}


DELETES = {"delete.on.null.values": True}
SINKS: dict[str, tuple[str, dict[str, Any]]] = {
    "plain": ("rows", {}),
    "struct": ("struct", ids("FullKey")),
    "text": ("text", {}),
    "full-key": ("tombstones", ids("FullKey") | DELETES),
    "merged": ("tombstones", ids("ProvidedInKey") | model("UpdateOneDefault") | DELETES),
    "uuid": ("rows", ids("UuidProvidedInKey") | model("UpdateOneTimestamps")),
    "position": ("rows", ids("KafkaMetaData") | model("InsertOneDefault")
                 | chain("KafkaMetaAdder", "NullFieldValueRemover")),
    "business": ("rows", ids("PartialValue", "name,home.city") | model("ReplaceOneBusinessKey")),
    "tenants": ("tombstones", ids("PartialKey", "tenant.id") | model("UpdateOneBusinessKeyTimestamp") | DELETES
                | model("DeleteOneTombstoneBusinessKey", "delete.")),
    "allowed": ("rows", chain("AllowListValueProjector") | {"value.projection.list": "_id,only*,home.*,items.sku"}),
    "blocked": ("rows", chain("BlockListValueProjector") | {"value.projection.list": "name,only*,home.*,items.sku"}),
    "renamed": ("rows", chain("field.renaming.RenameByMapping", "field.renaming.RenameByRegExp") | {
        "field.renamer.mapping": '[{"oldName": "value.home.zip", "newName": "code"}]',
        "field.renamer.regexp": r'[{"regexp": "^value\.n.*", "pattern": "([aeo])", "replace": "$1x"}]'}),
    "mapped": ("rows", {"namespace.mapper": f"{PACKAGE}.sink.namespace.mapping.FieldPathNamespaceMapper",
                        "namespace.mapper.value.collection.field": "name"}),
    "table": ("table", handler("debezium.rdbms.postgres.Postgres")),
    "debezium": ("debezium", handler("debezium.mongodb.ChangeStream")),
    "events": ("events", handler("mongodb.ChangeStream")),
    "times": ("times", {"timeseries.timefield": "at", "timeseries.metafield": "series",
                        "timeseries.timefield.auto.convert": True}),
}
