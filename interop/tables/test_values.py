"""Generated schemas, values and schema changes, bad records, and what an operator does to a topic. One node has all."""

import json
import math
import subprocess
import time
from decimal import Decimal

import pytest

from harness.cluster import cluster
from harness.environment import IS_LONG, VLTAVA
from harness.ports import reserve_address
from harness.waiting import TIMEOUT_SECONDS, eventually, wait_for
from registry.registries import OPENER, call
from tables.engines import Engines
from tables.expected import Fit, Sample, instant
from tables.formats import Source, protobuf_class
from tables.lake import ENABLED, Lake
from tables.shapes import Type
from tables.writers import in_node

SHAPES = 10 if IS_LONG else 1
VERSIONS = 4
DAY_MS = 86_400_000
REGISTRY = reserve_address()
FIRST = b'{"long": 1, "double": 0.5, "text": "a", "struct": {"a": 1}, "list": [1]}'
# After the first record, each of these may get an error. None may change silently.
ODD_OBJECTS = [
    b'{"long": 2.0}', b'{"long": 1e3}', b'{"double": 3}', b'{"mixed": [1, 2.5]}',
    b'{"huge": 123456789012345678901234567890}', b'{"exact": 0.12345678901234567890123}',
    b'{"huger": 1%s}' % (b"0" * 50), b'{"deep": %s1%s}' % (b'{"a":' * 40, b"}" * 40),
    b'{"objects": [{}, {"a": 1}, null]}',
]
# These get no error. Each has the columns in which it arrives.
VALID_OBJECTS = {
    b'{"long": 2.75}': {"long": 2.75},
    b'{"long": 18446744073709551617}': {"long": 2**64 + 1},
    b'{"double": 9007199254740993}': {"double": 2**53 + 1},
    b'{"list": [1.5], "text": "kept"}': {"list": [1.5], "text": "kept"},
    b'{"struct": {"A": 2}, "LONG": 5}': {"struct": {"A_2": 2}, "LONG_2": 5},
    b'{"_kafka": 1, "_KAFKA": {"offset": 1}, "": 1}': {"_kafka_2": 1, "_KAFKA_3": {"offset": 1}, "_": 1},
    b'{"_file": 1, "_pos": 2}': {"_file_2": 1, "_pos_2": 2},
    b'{"empty": {}, "none": [], "nulls": [null], "hollow": {"a": null}, "text": {}}': {},
}
# Each field gets values of several kinds, so its column has their text.
TEXTS = {
    FIRST: {"long": "1", "double": "0.5", "text": "a", "struct": '{"a":1}', "list": "[1]"},
    b'{"long": "1", "double": 1e400, "text": 1}': {"long": "1", "double": "1e400", "text": "1"},
    b'{"long": true, "struct": [1], "list": [1, "a", null]}':
        {"long": "true", "struct": "[1]", "list": '[1, "a", null]'},
    b'{"double": 1e-400, "struct": {"a": {"b": 1}}}': {"double": "1e-400", "struct": '{"a":{"b":1}}'},
    b'{"list": {"a": 1}}': {"list": '{"a":1}'},
    b'{"list": [[1]]}': {"list": "[[1]]"},
}
UNDECODABLE = [b"", b"text", b'{"long": 1', b'{"long": 1} x', b'{"text": "\xff"}', b"[1]", b"[" * 100_000,
               b"\0\0\0\x30\x39unknown schema", b"\0", b'{"text": "\\ud800"}']


def json_sample(value, fit=Fit.ALWAYS):
    return Sample(value, json.loads(value, parse_float=Decimal), fit)


@pytest.fixture(scope="module")
def lake(module_folder):
    address = reserve_address()
    settings = in_node(address, module_folder) | {"vltava.store.url": (module_folder / "bucket").as_uri(),
                                                  "vltava.registry.listener": REGISTRY}
    with cluster("values", module_folder, settings) as nodes:
        # The generated changes are not all backward compatible.
        wait_for("the registry", lambda: call(f"http://{REGISTRY}/config", {"compatibility": "NONE"}, "PUT")[0] == 200)
        with Engines(f"http://{address}") as engines:
            yield Lake(nodes, f"http://{address}", engines)


@pytest.mark.parametrize("kind", Source.KINDS)
@pytest.mark.parametrize("number", range(SHAPES))
def test_generated_values_arrive_unchanged_while_their_schema_changes(lake, kind, number):
    topics = [lake.create(f"{kind}-{number}.{name}", is_upsert=name == "upsert") for name in ("append", "upsert")]
    sources = [Source(kind, it.name, it.chance, f"http://{REGISTRY}") for it in topics]
    for version in range(VERSIONS):
        for topic, source in zip(topics, sources, strict=True):
            lake.fill(topic, source, 25)
            source.evolve()
        # Some changes fall between two commits, and some into one.
        if version % 2 == 0:
            lake.await_records(topics[1])
    lake.verify(*topics)


@pytest.mark.parametrize("is_upsert", [False, True])
def test_a_value_that_does_not_fit_keeps_its_bytes_and_stops_nothing(lake, is_upsert):
    mode = "upsert" if is_upsert else "append"
    topic = lake.create(f"odd-{mode}", 1, configs=[ENABLED, f"vltava.table.mode={mode}"])
    topic.is_upsert = is_upsert
    lake.send(topic, [json_sample(FIRST)])
    lake.await_records(topic)
    lake.send(topic, [json_sample(it, Fit.EITHER) for it in ODD_OBJECTS])
    lake.send(topic, [*(Sample(it, None, Fit.NEVER) for it in UNDECODABLE), json_sample(FIRST)])
    lake.send(topic, [Sample(*it) for it in VALID_OBJECTS.items()])
    lake.verify(topic)


@pytest.mark.parametrize("is_upsert", [False, True])
def test_numbers_stay_in_one_column_while_they_widen(lake, is_upsert):
    topic = lake.create(f"widened-{is_upsert}", is_upsert=is_upsert)
    for number in (b"10", b"10.5", b"9007199254740993"):
        values = (b'{"n": %d, "price": %s, "lines": [{"prices": [1, %s]}]}' % (it, number, number) for it in range(20))
        lake.send(topic, map(json_sample, values))
        lake.verify(topic)


@pytest.mark.parametrize("is_upsert", [False, True])
def test_values_of_several_kinds_become_text_in_one_column(lake, is_upsert):
    topic = lake.create(f"texts-{is_upsert}", 1, is_upsert=is_upsert)
    first, *others = [Sample(*it) for it in TEXTS.items()]
    lake.send(topic, [first])
    lake.await_records(topic)
    lake.send(topic, others)
    lake.verify(topic)


def test_a_new_upsert_table_waits_for_the_remedy_if_its_log_has_lost_records(lake):
    topic = lake.create("cut", 1, configs=["vltava.table.mode=upsert"])
    topic.is_upsert = True
    lake.send(topic, [json_sample(b'{"n": %d}' % it) for it in range(3)])
    lake.vltava("topics delete-records cut:0=1")
    lake.vltava(f"configs alter --topic cut --set {ENABLED}")
    assert "`vltava tables resume cut`" in lake.await_condition(topic, "table-stalled")["cause"]
    assert lake.describe("cut")["state"] == "stopped"

    subprocess.run([VLTAVA, "tables", "resume", "cut", "--url", lake.url], check=True)
    lake.await_no_condition(topic)
    lake.verify(topic)


def test_other_bytes_are_kept_without_an_error(lake):
    topic = lake.create("bytes")
    lake.send(topic, [Sample(it, None) for it in (b"", b"text", b"\xff\xfe", b"12")])
    lake.verify(topic)


def test_a_renamed_protobuf_field_keeps_its_column(lake):
    topic = lake.create("renamed", 1)
    source = Source("protobuf", topic.name, topic.chance, f"http://{REGISTRY}")
    for name, number in [("old", 1), ("new", 2)]:
        source.shape.root = Type("struct", members={name: Type("long")})
        assert protobuf_class(source.shape.root).DESCRIPTOR.fields[0].number == 1
        lake.send(topic, [Sample(source.new_encoder()({name: number}), {})])
        lake.await_records(topic)
    [column] = [it.name for it in lake.engines.table(topic.name).schema().fields if it.name != "_kafka"]
    assert sorted(row[column] for row in lake.engines.duckdb_rows(topic.name)) == [1, 2]


def test_filters_find_their_rows_through_the_partitions_and_bounds_of_files(lake):
    topic = lake.create("filtered")
    source = Source("avro", topic.name, topic.chance, f"http://{REGISTRY}")
    for _ in range(2):
        lake.fill(topic, source, 12)
        records = lake.await_records(topic)
    rows = lake.engines.pyiceberg_rows(topic.name)
    for column in ("int", "long", "double", "string", "cents", "decimal", "date", "micros"):
        values = sorted({it[column] for it in rows if it[column] is not None and str(it[column]) != "nan"})
        for value in (values[0], values[-1]):
            wanted = sum(it[column] == value for it in rows)
            query = f'SELECT count(*) FROM lake.kafka.filtered WHERE "{column}" = ?'
            assert lake.engines.database.execute(query, [value]).fetchall() == [(wanted,)], (column, value)
    # No bound covers NaN, so a manifest must count it.
    nans = sum(it["double"] is not None and math.isnan(it["double"]) for it in rows)
    assert len(lake.engines.duckdb_rows(topic.name, 'isnan("double")')) == nans
    middle = instant(int(sorted(it.timestamp for it in records)[len(records) // 2].timestamp()) * 1000)
    later = lake.engines.pyiceberg_rows(topic.name, row_filter=f"\"_kafka\".timestamp >= '{middle.isoformat()}'")
    assert len(later) == sum(it.timestamp >= middle for it in records)


def test_retention_removes_the_files_of_old_days_only(lake):
    topic = lake.create("trimmed", 1, configs=[ENABLED, f"vltava.table.retention.ms={2 * DAY_MS}"])
    for days in (5, 1, 0):
        lake.producer.produce(topic.name, b'{"days": %d}' % days, timestamp=int(time.time() * 1000) - days * DAY_MS)
    assert lake.producer.flush(TIMEOUT_SECONDS) == 0
    lake.await_records(topic)
    eventually("the rows", lambda: lake.describe(topic.name)["rows"], 2)
    assert sorted(it["days"] for it in lake.engines.duckdb_rows(topic.name)) == [0, 1]


def test_a_table_begins_at_the_log_start_and_follows_new_partitions(lake):
    topic = lake.create("late", 1, configs=[])
    source = Source("json", topic.name, topic.chance)
    lake.fill(topic, source, 10)
    lake.vltava(f"configs alter --topic late --set {ENABLED}")
    lake.await_records(topic)
    lake.vltava("topics alter late --partitions 2")
    topic.partitions = 2
    eventually("the partitions", lambda: len(lake.producer.list_topics("late").topics["late"].partitions), 2)
    lake.fill(topic, source, 10)
    lake.verify(topic)


def test_a_key_that_moves_to_a_new_partition_has_one_row(lake):
    topic = lake.create("moved", 1, is_upsert=True)

    def send(partition, records):
        for key, value in records.items():
            lake.producer.produce(topic.name, value, key, partition, timestamp=1000 + partition)
        assert lake.producer.flush(60) == 0
        lake.await_records(topic)

    send(0, dict.fromkeys(["kept", "updated", "deleted"], '{"n": 1}'))
    lake.vltava("topics alter moved --partitions 2")
    topic.partitions = 2
    eventually("the partitions", lambda: len(lake.producer.list_topics("moved").topics["moved"].partitions), 2)
    send(1, {"updated": '{"n": 2}', "deleted": None})
    for rows in (lake.engines.pyiceberg_rows("moved"), lake.engines.duckdb_rows("moved")):
        assert sorted((it["_kafka"]["key"], it["n"]) for it in rows) == [(b"kept", 1), (b"updated", 2)]


def test_deleted_records_and_a_recreated_topic_stop_a_table_until_the_remedy(lake, checks):
    topic = lake.create("gaps", 1)
    first = [json_sample(b'{"n": %d}' % it) for it in range(3)]
    with checks.step("records that are deleted unread stop the table, and resume keeps its rows"):
        lake.send(topic, first)
        topic.earlier = lake.await_records(topic)
        lake.vltava("configs alter --topic gaps --set vltava.table.enable=false")
        wait_for("the end of the writer", lambda: b'"gaps"' not in OPENER.open(f"{lake.url}/metrics").read())
        lake.send(topic, first)
        lake.vltava("topics delete-records gaps:0=5")
        lake.vltava(f"configs alter --topic gaps --set {ENABLED}")
        lake.apply_remedy(topic, "table-stopped", "resume")
        lake.verify(topic)
    with checks.step("deleting the topic keeps the table"):
        lake.vltava("topics delete gaps")
        assert len(lake.engines.duckdb_rows("gaps")) == 4
    with checks.step("a recreated topic stops the table, and drop rebuilds it"):
        topic = lake.create("gaps", 1)
        # The producer's sequence numbers belong to the old topic.
        Lake(lake.nodes, lake.url, lake.engines).send(topic, first * 3)
        lake.await_condition(topic, "table-stopped")
        assert len(lake.engines.pyiceberg_rows("gaps")) == 4
        lake.apply_remedy(topic, "table-stopped", "drop")
        lake.verify(topic)
