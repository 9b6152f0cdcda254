"""Sends the samples through every converter, transform and predicate, in sources and in sinks.

A record's timestamp identifies its case. A record that fails is skipped, so that its case has no output.
"""

import json
from collections.abc import Iterator, Mapping
from typing import Any

from connect.samples import BYTES, SHAPES, VALUES, Sample, envelope, fields, of
from connect.sides import Observations, Record, Side

CONNECT = "org.apache.kafka.connect"
FIRST_TIMESTAMP = 1709168523000
Config = Mapping[str, object]

JSON, STRING = f"{CONNECT}.json.JsonConverter", f"{CONNECT}.storage.StringConverter"
CONVERTERS: dict[str, tuple[str, Config]] = {
    "json": (JSON, {}),
    "plain json": (JSON, {"schemas.enable": False}),
    "numeric json": (JSON, {"decimal.format": "NUMERIC", "replace.null.with.default": False}),
    "fixed json": (JSON, {"schema.content": json.dumps(fields(a=of("int32"), b=of("string", optional=True)))}),
    "string": (STRING, {}),
    "utf-16": (STRING, {"converter.encoding": "UTF-16"}),
    "simple": (f"{CONNECT}.storage.SimpleHeaderConverter", {}),
    **{name.lower(): (f"{CONNECT}.converters.{name}Converter", {})
       for name in ["ByteArray", "Boolean", "Short", "Integer", "Long", "Float", "Double"]},
}
ROLES = ["key", "value", "header"]
# One connector tests three converters, one in each role.
TRIPLES = [("plain json", "json", "simple"), ("string", "numeric json", "json"), ("long", "bytearray", "utf-16"),
           ("integer", "fixed json", "boolean"), ("short", "double", "float")]

DAY = {"format": "yyyy-MM-dd HH:mm:ss"}
KEEP_NULLS = {"replace.null.with.default": False}
V2 = {"field.syntax.version": "V2"}
TRANSFORMS: list[tuple[str, Config]] = [
    *(("Cast$Value", {"spec": kind}) for kind in ["int8", "int32", "int64", "float32", "float64", "boolean", "string"]),
    ("Cast$Key", {"spec": "id:int8,text:int16,price:string,flag:float32,millis:float64"}),
    ("Cast$Value", {"spec": "at:int64,amount:string,price:int32,id:boolean", **KEEP_NULLS}),
    ("Cast$Value", {"spec": "at:string,amount:float64"}),
    ("ExtractField$Key", {"field": "id"}),
    ("ExtractField$Value", {"field": "state"}),
    ("ExtractField$Value", {"field": "state", **KEEP_NULLS}),
    ("ExtractField$Value", {"field": "`inner`.b", **V2}),
    ("Flatten$Key", {}),
    ("Flatten$Value", {"delimiter": "_"}),
    ("HoistField$Key", {"field": "k"}),
    ("HoistField$Value", {"field": "v"}),
    ("InsertField$Key", {"static.field": "s!", "static.value": "1", "partition.field": "p"}),
    ("InsertField$Value", {"timestamp.field": "ts", "topic.field": "t!", "partition.field": "p?", **KEEP_NULLS}),
    ("InsertField$Value", {"static.field": "id", "static.value": "1"}),
    ("InsertField$Value", {"offset.field": "o"}),
    ("MaskField$Key", {"fields": "id,text,price,flag,at,amount,tags,state"}),
    ("MaskField$Value", {"fields": "id,text,price,millis", "replacement": "9", **KEEP_NULLS}),
    ("MaskField$Value", {"fields": "flag", "replacement": "true"}),
    ("MaskField$Value", {"fields": "inner"}),
    ("ReplaceField$Key", {"include": "state,id,other", "renames": "id:key"}),
    ("ReplaceField$Value", {"exclude": "tags,at", "renames": "text:note,absent:x", **KEEP_NULLS}),
    ("SetSchemaMetadata$Key", {"schema.name": "renamed"}),
    ("SetSchemaMetadata$Value", {"schema.version": 9, **KEEP_NULLS}),
    ("ValueToKey", {"fields": "text,state,id"}),
    ("ValueToKey", {"fields": "state", **KEEP_NULLS}),
    *(("TimestampConverter$Value", {"target.type": kind, **DAY})
      for kind in ["string", "unix", "Date", "Time", "Timestamp"]),
    ("TimestampConverter$Key", {"field": "at", "target.type": "string",
                                "format": "EEE, d MMM yy h:mm:ss.SSS a XXX 'w'w"}),
    ("TimestampConverter$Value", {"field": "at", "target.type": "unix", "unix.precision": "seconds"}),
    ("TimestampConverter$Value", {"field": "millis", "target.type": "Timestamp", "unix.precision": "microseconds"}),
    ("TimestampConverter$Value", {"field": "millis", "target.type": "Date", **KEEP_NULLS}),
    ("TimestampConverter$Value", {"field": "day", "target.type": "unix", "unix.precision": "nanoseconds", **DAY}),
    ("HeaderFrom$Key", {"fields": "id,inner,at", "headers": "a,b,c", "operation": "copy"}),
    ("HeaderFrom$Value", {"fields": "state,tags,state", "headers": "a,b,h", "operation": "move", **KEEP_NULLS}),
    *(("InsertHeader", {"header": "h", "value.literal": text}) for text in ["word", "007", "[1, 2]", "2024-02-29"]),
    ("DropHeaders", {"headers": "h,absent"}),
    ("RegexRouter", {"regex": r"(?<kind>[a-z]+)-(\d+)(?<!x)", "replacement": "routed.$2_x.${kind}"}),
    ("RegexRouter", {"regex": "case", "replacement": "partial"}),
    ("TimestampRouter", {"topic.format": "routed.${timestamp}.${topic}", "timestamp.format": "yyyy.MM.dd"}),
    ("Filter", {}),
]
# The sinks' transforms see an offset, and the predicates other than the topic's.
SINK_STAGES = {
    "transforms": "tombstones,mark,insert,extract",
    "transforms.tombstones.type": f"{CONNECT}.transforms.Filter",
    "transforms.tombstones.predicate": "tombstone",
    "transforms.mark.type": f"{CONNECT}.transforms.InsertHeader",
    "transforms.mark.header": "unmarked",
    "transforms.mark.value.literal": "1",
    "transforms.mark.predicate": "marked",
    "transforms.mark.negate": True,
    "transforms.insert.type": f"{CONNECT}.transforms.InsertField$Value",
    "transforms.insert.offset.field": "offset",
    "transforms.extract.type": f"{CONNECT}.transforms.RegexRouter",
    "transforms.extract.regex": ".*",
    "transforms.extract.replacement": "renamed",
    "predicates": "tombstone,marked",
    "predicates.tombstone.type": f"{CONNECT}.transforms.predicates.RecordIsTombstone",
    "predicates.marked.type": f"{CONNECT}.transforms.predicates.HasHeaderKey",
    "predicates.marked.name": "mark",
}
# These describe a Java exception.
EXCEPTION_HEADERS = "__connect.errors.exception."
# No sink of these tests can convert this record.
INVALID = Record(b"{", b"{", [], 0)


def prefixed(prefix: str, config: Config) -> dict[str, object]:
    return {f"{prefix}.{key}": value for key, value in config.items()}


def converters(triple: tuple[str, str, str]) -> dict[str, object]:
    config: dict[str, object] = {}
    for role, name in zip(ROLES, triple, strict=True):
        config |= {f"{role}.converter": CONVERTERS[name][0], **prefixed(f"{role}.converter", CONVERTERS[name][1])}
    return config


def member(name: str, sample: Sample) -> dict[str, Any]:
    return {name: sample[1], **({f"{name}_schema": sample[0]} if sample[0] else {})}


def replay(side: Side, name: str, config: Config, cases: dict[str, dict[str, Any]]) -> Iterator[Observations]:
    """Starts a source that sends one record for each case. Yields once when it has started, then its records."""
    file = side.worker.folder / f"{name}.jsonl"
    # Apache's worker does not store the offset of a skipped record, so the last record is empty and cannot fail.
    records = [{"topic": name, "partition": 0, "timestamp": FIRST_TIMESTAMP + index, **record}
               for index, record in enumerate([*cases.values(), {}])]
    file.write_text("".join(json.dumps(record) + "\n" for record in records))
    side.worker.create(name, {"connector.class": "Probe$Replay", "file": str(file), **config,
                              "errors.tolerance": "all"})
    yield {}
    side.wait_for_offset(name, {"count": len(records)})
    written = {record.timestamp: side.show(record) for record in side.read(name)}
    yield {case: written.get(FIRST_TIMESTAMP + index) for index, case in enumerate(cases)}


def dump(side: Side, name: str, config: Config, cases: dict[str, Record]) -> Iterator[Observations]:
    """Starts a sink that gets one record for each case. Yields once when it has started, then what it has received."""
    file = side.worker.folder / f"{name}.jsonl"
    records = [it._replace(timestamp=FIRST_TIMESTAMP + index) for index, it in enumerate([*cases.values(), INVALID])]
    side.write(name, records)
    queue = {"topic.name": f"{name}.dead", "topic.replication.factor": 1, "context.headers.enable": True}
    side.worker.create(name, {"connector.class": "Probe$Dump", "file": str(file), "topics": name, **config,
                              "errors.tolerance": "all", **prefixed("errors.deadletterqueue", queue)})
    yield {}
    side.wait_for_offset(name, {"kafka_offset": len(records)})
    # Apache's worker commits the offset of a record that it cannot convert without waiting for the dead letter.
    side.worker.catch_up(f"the last dead letter of {name}",
                         lambda: any(it.timestamp == records[-1].timestamp for it in side.read(f"{name}.dead")))
    lines = [json.loads(line) for line in file.read_bytes().replace(side.tag.encode(), b"side").splitlines()]
    outcomes = {line["timestamp"]: line for line in lines}
    for record in side.read(f"{name}.dead"):
        headers = [(key, None if key.startswith(EXCEPTION_HEADERS) else value) for key, value in record.headers]
        outcomes[record.timestamp] = {"dead letter": side.show(record._replace(headers=headers))}
    yield {case: outcomes.get(FIRST_TIMESTAMP + index) for index, case in enumerate(cases)}


def writing(side: Side, number: int, triple: tuple[str, str, str]) -> Iterator[Observations]:
    cases = {}
    for name, sample in VALUES.items():
        value = member("value", sample)
        records = [member("key", sample), value, {"headers": [{"key": "h", **value}]}]
        for role, converter, record in zip(ROLES, triple, records, strict=True):
            cases[f"write {converter} {role}: {name}"] = record
    return replay(side, f"{side.tag}-write-{number}", converters(triple), cases)


def reading(side: Side, number: int, triple: tuple[str, str, str]) -> Iterator[Observations]:
    cases = {}
    for name, data in BYTES.items():
        records = [Record(data, None, [], 0), Record(None, data, [], 0), Record(None, None, [("h", data)], 0)]
        for role, converter, record in zip(ROLES, triple, records, strict=True):
            cases[f"read {converter} {role}: {name}"] = record
    return dump(side, f"{side.tag}-read-{number}", converters(triple), cases)


def transforming(side: Side) -> Iterator[Observations]:
    """One source has all transforms. Each has a predicate that selects the records of one topic."""
    name, aliases = f"{side.tag}-transforms", [f"case-{number}" for number in range(len(TRANSFORMS))]
    config = {**converters(("numeric json", "numeric json", "simple")), "predicates": ",".join(aliases),
              "transforms": ",".join([*aliases, "routed", "others"])}
    cases = {}
    headers = [{"key": key, "value": value} for key, value in [("h", "first"), ("kept", 1), ("h", None)]]
    for alias, (kind, keys) in zip(aliases, TRANSFORMS, strict=True):
        config |= prefixed(f"transforms.{alias}", {"type": f"{CONNECT}.transforms.{kind}", "predicate": alias, **keys})
        config |= prefixed(f"predicates.{alias}", {"type": f"{CONNECT}.transforms.predicates.TopicNameMatches",
                                                   "pattern": alias})
        title = " ".join([kind, *(f"{key}={value}" for key, value in keys.items())])
        for shape, sample in SHAPES.items():
            data = member("key" if kind.endswith("$Key") else "value", sample)
            cases[f"transform {title}: {shape}"] = {"topic": alias, "headers": headers, **data}
    for alias, regex, topic in [("routed", "(routed.*)", f"{name}.$1"), ("others", r"case-\d+", name)]:
        router = {"type": f"{CONNECT}.transforms.RegexRouter", "regex": regex, "replacement": topic}
        config |= prefixed(f"transforms.{alias}", router)
    return replay(side, name, config, cases)


def filtering(side: Side) -> Iterator[Observations]:
    cases = {f"sink transforms: {shape}, header {key}": Record(None, envelope(*sample), [(key, b"1")], 0)
             for shape, sample in SHAPES.items() for key in ["mark", "other"]}
    return dump(side, f"{side.tag}-filter", SINK_STAGES, cases)


def observe(side: Side) -> Observations:
    runs = [run(side, *numbered) for run in [writing, reading] for numbered in enumerate(TRIPLES)]
    runs += [transforming(side), filtering(side)]
    for run in runs:
        next(run)
    return {case: outcome for run in runs for case, outcome in next(run).items()}
