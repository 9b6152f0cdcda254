"""Generated queries give DuckDB's answers, value by value, in JSON and in each of the registry's formats.

The topics also have aborted transactions and a change of schema. DuckDB gets the committed rows with exact types.
"""

import json
import random
import subprocess
from datetime import UTC, datetime
from decimal import Decimal
from zoneinfo import ZoneInfo

import duckdb
import pytest
from confluent_kafka import Producer

from harness.environment import IS_LONG, VLTAVA
from harness.topics import client_settings, command, create_topic
from harness.waiting import wait_for
from sql.support import SEED, START_MS, Record, comparable, to_json

ORDERS, PARTITIONS = 600, 3
QUERIES = 400 if IS_LONG else 25
FIELDS = {
    "id": ("long", "int64", "integer"),
    "customer": ("string", "string", "string"),
    "price": ({"type": "bytes", "logicalType": "decimal", "precision": 12, "scale": 2}, "double", "number"),
    "quantity": ("int", "int32", "integer"),
    "paid": ("boolean", "bool", "boolean"),
    # Only the second schema has it.
    "coupon": ("string", "string", "string"),
}
FORMATS = ["json", "avsc", "proto", "schema.json"]


def schema(extension, names):
    if extension == "avsc":
        fields = [{"name": it, "type": ["null", FIELDS[it][0]], "default": None} for it in names]
        return json.dumps({"type": "record", "name": "Order", "fields": fields})
    if extension == "proto":
        fields = "".join(f"optional {FIELDS[it][1]} {it} = {number}; " for number, it in enumerate(names, 1))
        return f'syntax = "proto3"; message Order {{ {fields}}}'
    properties = {it: {"type": [FIELDS[it][2], "null"]} for it in names}
    return json.dumps({"type": "object", "properties": properties, "additionalProperties": False})


def order(chance, number):
    cents = chance.choice([chance.randrange(-500, 5_000), chance.randrange(10**10), 100 * chance.randrange(50)])
    row = {"id": 2**53 + number, "customer": chance.choice(["ada", "Béla", "7", "07", "", f"c{chance.randrange(9)}"]),
           "price": Decimal(cents).scaleb(-2), "quantity": chance.randrange(-2, 20), "paid": chance.random() < 0.7,
           "coupon": chance.choice(["X", "Y"])}
    row = {name: None if name != "id" and chance.random() < 0.1 else value for name, value in row.items()}
    return row if number >= ORDERS // 2 else {name: value for name, value in row.items() if name != "coupon"}


@pytest.fixture(scope="module")
def judge(sql, module_folder):
    chance = random.Random(SEED)
    rows = [order(chance, number) for number in range(ORDERS)]

    create_topic(sql.node, "orders-json", PARTITIONS)
    producer = Producer({**client_settings(sql.node), "transactional.id": "orders"})
    producer.init_transactions()
    for start in range(0, ORDERS, 100):
        # The JSON of a whole price has no point.
        values = [to_json({**it, "price": it["price"] and Decimal(f"{it['price'].normalize():f}")})
                  for it in rows[start:start + 100]]
        for end in (producer.abort_transaction, producer.commit_transaction):
            producer.begin_transaction()
            records = [Record(None, it, partition=chance.randrange(PARTITIONS)) for it in values]
            sql.send("orders-json", records, producer)
            end()

    for extension in FORMATS[1:]:
        topic = f"orders-{extension}"
        create_topic(sql.node, topic, PARTITIONS)
        for half in (rows[:ORDERS // 2], rows[ORDERS // 2:]):
            file = module_folder / f"order.{extension}"
            file.write_text(schema(extension, list(half[0])))
            arguments = [VLTAVA, "produce", topic, "--schema", file, "--registry", sql.registry, "-b", sql.node.address]
            subprocess.run(arguments, input="".join(to_json(it) + "\n" for it in half), text=True, check=True)

    # Each customer's last record counts, and a tombstone deletes it.
    changes = [(f"c{chance.randrange(9)}", chance.choice(["CZ", "AT", "PL", None])) for _ in range(60)]
    changes += [("ada", "UK"), ("7", "CZ")]
    sql.fill("customers", [Record(key, country and to_json({"country": country})) for key, country in changes])

    database = duckdb.connect()
    database.execute("CREATE TABLE orders (id BIGINT, customer TEXT, price DECIMAL(12, 2), quantity BIGINT, "
                     "paid BOOLEAN, coupon TEXT)")
    database.executemany("INSERT INTO orders VALUES (?, ?, ?, ?, ?, ?)",
                         [[it.get(name) for name in FIELDS] for it in rows])
    database.execute('CREATE TABLE "customers@latest" (_key TEXT, country TEXT)')
    database.executemany('INSERT INTO "customers@latest" VALUES (?, ?)', [it for it in dict(changes).items() if it[1]])
    count = 'SELECT count(*) FROM "orders-json"'
    wait_for("the last transaction's markers", lambda: sql.rows(count) == [(ORDERS,)])
    return database


def query(chance):
    """A statement that means the same in both dialects."""
    def condition():
        return chance.choice([
            f"o.price > {chance.randrange(5_000) / 100}", f"o.id <= {2**53 + chance.randrange(ORDERS)}", "o.paid",
            "NOT o.paid", "o.coupon IS NULL", "o.customer <> 'ada'", f"o.quantity IN (1, 2, {chance.randrange(20)})",
            f"o.price BETWEEN -1.5 AND {chance.randrange(50)}", "o.customer = '7'"])

    where = chance.choice([condition(), f"{condition()} AND {condition()}", f"({condition()} OR {condition()})"])
    group = chance.choice(["o.customer", "o.paid", "o.coupon", "o.quantity % 3"])
    totals = ", ".join(chance.sample([
        "count(*)", "count(o.coupon)", "count(DISTINCT o.price)", "sum(o.price)", "sum(o.price * o.quantity)",
        "sum(round(o.price - 0.07, 2))", "sum(round(o.price, 1))", "min(o.price)", "max(o.id)", "sum(o.id)",
        "sum(o.quantity) FILTER (WHERE o.paid)", "max(o.customer)", "sum(DISTINCT o.price)"], 4))
    return chance.choice([
        f"SELECT o.id, o.customer, o.price, o.paid, o.coupon, o.price * o.quantity FROM orders o WHERE {where}",
        f"SELECT {group}, {totals} FROM orders o WHERE {where} GROUP BY 1",
        f"SELECT {group}, {totals} FROM orders o GROUP BY 1 HAVING sum(o.price) > 1000",
        f"SELECT o.id, o.price FROM orders o WHERE {where} ORDER BY o.price DESC NULLS LAST, o.id LIMIT 7",
        f"SELECT o.id, sum(o.price) OVER (PARTITION BY {group} ORDER BY o.id ROWS 3 PRECEDING) FROM orders o",
        (f'SELECT c.country, {totals} FROM orders o {chance.choice(["", "LEFT", "RIGHT", "FULL"])} JOIN '
         '"customers@latest" c ON c._key = o.customer GROUP BY 1'),
        ("SELECT o.id, p.id FROM orders o JOIN orders p ON p.price = o.quantity AND p.customer = o.customer "
         f"WHERE {where}"),
        "SELECT o.id FROM orders o WHERE o.price = (SELECT max(p.price) FROM orders p WHERE p.customer = o.customer)",
    ])


@pytest.mark.parametrize("extension", FORMATS)
def test_generated_queries(sql, judge, extension):
    chance = random.Random(f"{SEED} {extension}")
    for _ in range(QUERIES):
        text = query(chance)
        found = sql.rows(text.replace(" orders ", f' "orders-{extension}" '))
        assert comparable(found) == comparable(judge.execute(text).fetchall()), text


def test_times_follow_their_zone(sql):
    """DuckDB's time zones need a download, so Python's judge these."""
    chance = random.Random(SEED)
    # The clocks in Prague go back at this time.
    change_ms = int(datetime(2025, 10, 26, 1, tzinfo=UTC).timestamp() * 1000)
    times = [change_ms + chance.randrange(-2 * 86_400_000, 2 * 86_400_000) for _ in range(300)]
    zones = [ZoneInfo(name) for name in ("Europe/Prague", "Asia/Kathmandu")]
    written = [datetime.fromtimestamp(it / 1000, chance.choice(zones)).isoformat("T", "milliseconds") for it in times]
    sql.fill("times", [Record(None, to_json({"at": text}), it) for text, it in zip(written, times, strict=True)])

    for zone in zones:
        local = [datetime.fromtimestamp(it / 1000, zone) for it in times]
        expected = [(it, at.replace(minute=0, second=0, microsecond=0).isoformat(),
                     at.replace(hour=0, minute=0, second=0, microsecond=0, fold=0).isoformat(),
                     at.astimezone(UTC).date().isoformat()) for it, at in zip(times, local, strict=True)]
        assert sql.rows(f"SELECT epoch_ms(at), time_bucket('1h', at, '{zone}'), "
                        f"time_bucket('1d', _timestamp, '{zone}'), date(_timestamp) FROM times") == expected

    # The timestamps are in no order, so a bound must not end or start a partition too early.
    within = sorted((it,) for it in times if change_ms <= it < change_ms + 86_400_000)
    bounded = "SELECT _timestamp FROM times {} ORDER BY 1"
    assert sql.rows(bounded.format(""), "--from", str(change_ms), "--to", "2025-10-27T01:00:00Z") == within
    assert sql.rows(bounded.format("WHERE _timestamp >= epoch_ms('2025-10-26T01:00Z') "
                                   f"AND _timestamp < {change_ms} + duration('1d')")) == within


def test_latest_values_are_the_same_after_compaction(sql):
    chance = random.Random(SEED)
    command(sql.node, "topics", "create", "stock", "-c", "cleanup.policy=compact", "-c", "segment.ms=100",
            "-c", "min.cleanable.dirty.ratio=0")
    state = {}
    for round_number in range(5):
        changes = [(f"k{chance.randrange(30)}", chance.choice([None, chance.randrange(99)])) for _ in range(100)]
        sql.send("stock", [Record(key, None if count is None else to_json({"count": count}),
                                  START_MS + round_number * 1000) for key, count in changes])
        state.update(changes)
        expected = sorted(it for it in state.items() if it[1] is not None)
        assert sql.rows('SELECT _key, count FROM "stock@latest" ORDER BY 1') == expected

    wait_for("compaction", lambda: sql.rows("SELECT count(*) FROM stock")[0][0] < 300)
    assert sql.rows('SELECT _key, count FROM "stock@latest" ORDER BY 1') == expected
