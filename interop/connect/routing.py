"""Debezium's outbox and table routers, and an incremental snapshot by signal, all in one connector."""

import json
import re

from connect.capture import VARYING
from connect.sides import Observations, Side
from harness.waiting import wait_for

EXPAND = {"table.expand.json.payload": True}
OUTBOXES: dict[str, dict[str, object]] = {
    "plain": {"table.fields.additional.placement": "version:header:v,part:partition"},
    "expanded": {**EXPAND, "route.tombstone.on.empty.payload": True, "table.field.event.key": "id"},
    "nulls": {**EXPAND, "table.json.payload.null.behavior": "optional_bytes"},
    "wrapped": {"table.fields.additional.placement": "at:envelope:time", "table.field.event.schema.version": "version"},
}
ROUTERS: dict[str, dict[str, object]] = {
    "new": {"type": "io.debezium.transforms.ToLogicalTopicRouter", "schema.name.adjustment.mode": "avro"},
    "old": {"type": "io.debezium.transforms.ByLogicalTableRouter", "key.field.regex": r".*_(1)",
            "key.field.replacement": "shard $1"},
}
PAYLOADS = [
    '{"i": 1, "l": 3000000000, "f": 1.0, "s": "é", "b": true, "n": null, "e": [], "o": {"o": {}}}',
    '{"a": [{"x": 1, "n": null}, {"y": [2, null], "n": "text"}], "aa": [[{"x": {"y": 1}}]]}',
    '{"a": [1, "x"]}', '{"a": [null]}', '{"big": 123456789012345678901234567890}',
    '{"f": 0.12345678901234567890123}', "[1]", ' {"a": 1}', "{broken", "text", "",
]
SHARDS = [f"{name}_{number}" for name in ROUTERS for number in (1, 2)]
SCHEMA = "".join([
    *(f"""CREATE TABLE {name} (id serial PRIMARY KEY, aggregatetype text NOT NULL, aggregateid text, payload text,
          version int DEFAULT 2, part int DEFAULT 0, at timestamp DEFAULT '2024-02-29 01:02:03.456789');"""
      for name in OUTBOXES),
    *(f"CREATE TABLE {name} (id int PRIMARY KEY, v text);" for name in SHARDS),
    """CREATE TABLE signals (id text PRIMARY KEY, type text NOT NULL, data text);
       CREATE TABLE backfill (a text, b int, price numeric(5,2), PRIMARY KEY (a, b));
       INSERT INTO backfill SELECT g % 2, g, g / 4.0 FROM generate_series(1, 8) g;""",
])
SIGNAL = {"data-collections": ["public.back.*"],
          "additional-conditions": [{"data-collection": "public.backfill", "filter": "b <> 3"}]}
CHANGES = "".join([
    *(f"""INSERT INTO {name} (aggregatetype, aggregateid, payload)
          SELECT '{name}', 'key', unnest(ARRAY[{", ".join(f"'{it}'" for it in PAYLOADS)}, NULL]);
          UPDATE {name} SET version = 3; DELETE FROM {name};""" for name in OUTBOXES),
    *(f"INSERT INTO {name} VALUES (1, 'a'); UPDATE {name} SET v = NULL; DELETE FROM {name};" for name in SHARDS),
])


def configuration(prefix: str) -> dict[str, object]:
    config: dict[str, object] = {
        "snapshot.mode": "no_data", "poll.interval.ms": 100, "extended.headers.enabled": False,
        "signal.data.collection": "public.signals", "incremental.snapshot.chunk.size": 3,
        "transforms": ",".join(OUTBOXES | ROUTERS), "predicates": ",".join(OUTBOXES),
    }
    for name, own in (OUTBOXES | ROUTERS).items():
        common = {"topic.regex": rf"(.*\.{name})_\d", "topic.replacement": "$1-all"}
        if name in OUTBOXES:
            common = {"type": "io.debezium.transforms.outbox.EventRouter", "table.field.event.timestamp": "at",
                      "route.topic.replacement": prefix + ".${routedByValue}", "predicate": name}
            config[f"predicates.{name}.type"] = "org.apache.kafka.connect.transforms.predicates.TopicNameMatches"
            config[f"predicates.{name}.pattern"] = rf".*\.public\.{name}"
        config |= {f"transforms.{name}.{key}": value for key, value in {**common, **own}.items()}
    return config


def observe(side: Side) -> Observations:
    name = f"{side.tag}_routing"
    side.postgres.sql(f"CREATE DATABASE {name}")
    side.postgres.sql(SCHEMA, name)
    side.worker.create(name, side.postgres.connector(name, name) | configuration(name))

    def is_streaming() -> bool:
        side.check_has_not_failed(name)
        return bool(side.postgres.sql(f"""SELECT 1 FROM pg_replication_slots JOIN pg_stat_replication
                                          ON pid = active_pid WHERE slot_name = '{name}' AND state = 'streaming'"""))

    wait_for(f"{name} to stream", is_streaming)
    side.postgres.sql(CHANGES, name)
    lsn = side.postgres.wal_position()
    side.postgres.sql(f"INSERT INTO signals VALUES ('1', 'execute-snapshot', '{json.dumps(SIGNAL)}')", name)
    wait_for(f"the snapshot of {name}", lambda: is_streaming() and len(side.read(f"{name}.public.backfill")) >= 7)
    side.wait_for_lsn(name, lsn)
    side.worker.call("DELETE", f"/connectors/{name}")
    seen: Observations = {}
    counts: dict[str, int] = {}
    # Debezium also writes its watermarks to the signal table.
    for record in (it for it in side.read(f"{name}.") if not it.topic.endswith("signals")):
        topic, shown = re.sub(r".*\.", "", record.topic), side.show(record)
        counts[topic] = counts.get(topic, 0) + 1
        shown["value"] = shown["value"] and VARYING.sub(lambda it: f"{it[1] or it[2] or it[3]}0", shown["value"])
        seen[f"routing {topic}: record {counts[topic]}"] = shown | {"time": topic in OUTBOXES and record.timestamp}
    return seen
