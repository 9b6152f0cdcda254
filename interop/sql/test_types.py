"""A schema gives each value its type at any depth, in each format and through each version of the schema."""

import copy
import http.server
import itertools
import json
import random
import subprocess
import threading
import urllib.request
import uuid
from decimal import Decimal

import duckdb
import pytest

from harness.environment import IS_LONG, VLTAVA
from harness.topics import create_topic
from harness.waiting import wait_for
from sql.evolutions import FORMATS, PARTS, resolved, values_of, versions
from sql.questions import Column, Question, check, literal, question
from sql.support import SEED, START_MS, Record

ROUNDS, QUESTIONS = (5, 120) if IS_LONG else (1, 30)
RECORDS = 12
DUCKDB_TYPES = {"int": "BIGINT", "long": "BIGINT", "decimal": "DECIMAL(12, 2)", "duration": "INTERVAL"}


@pytest.fixture(scope="module", autouse=True)
def any_schema_is_compatible(sql):
    def is_set():
        arguments = [VLTAVA, "schemas", "config", "--compatibility", "NONE", "--registry", sql.registry]
        return subprocess.run(arguments, capture_output=True, check=False).returncode == 0

    wait_for("the registry", is_set)


def produce(sql, file, topic, schema, values):
    file.write_text(schema)
    arguments = [VLTAVA, "produce", topic, "--schema", file, "--registry", sql.registry, "-b", sql.node.address]
    # Some of the generated times are close to 1970 on purpose.
    arguments.append("--no-time-check")
    subprocess.run(arguments, input="".join(json.dumps(it) + "\n" for it in values), text=True, check=True)


def fill(sql, folder, chance, form, topic):
    """Writes the versions of two types of events. Returns the judge with the same rows, and each part's fields."""
    numbers = itertools.count(4)
    histories = {"Placed": versions(chance, form, numbers, 3), "Rated": versions(chance, form, numbers, 2)}
    batches = [("Placed", 0), ("Placed", 1), ("Rated", 0), ("Placed", 2), ("Rated", 1)]
    if form.extension:
        # During a deployment, an old producer may write last. Only a registry knows that its schema is older.
        batches.append(("Placed", 0))

    create_topic(sql.node, topic, 1)
    rows = {part: [] for part in PARTS}
    for batch, (name, position) in enumerate(batches):
        version = histories[name][position]
        records = []
        for number in range(batch * RECORDS, (batch + 1) * RECORDS):
            written = {}
            for part in PARTS:
                values = values_of(chance, version[part])
                rows[part].append((number, resolved(values, histories[name][-1][part])))
                written[part] = {it.name: form.value(values[it.number]) for it in version[part]}
            records.append({"id": number, **written["top"], "nested": written["nested"], "items": [written["items"]]})

        schema = form.schema(name, version)
        if form.extension:
            produce(sql, folder / f"event.{form.extension}", topic, schema, records)
        else:
            sql.send(topic, [Record(None, f'{{"schema": {schema}, "payload": {json.dumps(it)}}}') for it in records])

    database = duckdb.connect()
    fields = {}
    for part in PARTS:
        last = {it.number: it for history in histories.values() for version in history for it in version[part]}
        fields[part] = list(last.values())
        columns = ", ".join(f"{it.name} {DUCKDB_TYPES.get(it.kind, it.kind)}" for it in fields[part])
        database.execute(f"CREATE TABLE {part} (id INTEGER, {columns})")
        for number, values in rows[part]:
            row = ", ".join(literal(values.get(it)) for it in last)
            database.execute(f"INSERT INTO {part} VALUES ({number}, {row})")
        # A field that was renamed and then dropped has no newest schema that could tell its names.
        newest = {it.number for history in histories.values() for it in history[-1][part]}
        fields[part] = [it for it in fields[part] if it.number in newest or not it.aliases]
    return database, fields


@pytest.mark.parametrize("round_number", range(ROUNDS))
@pytest.mark.parametrize("name", FORMATS)
def test_generated_schemas_and_queries(sql, folder, name, round_number):
    chance = random.Random(f"{SEED} {name} {round_number}")
    topic = f"{name}-{round_number}"
    database, fields = fill(sql, folder, chance, FORMATS[name], topic)

    paths = {"top": "{}", "nested": "(nested ->> '{}')", "items": "(item ->> '{}')"}
    items = f'(SELECT events.id, line.value AS item FROM "{topic}" events, json_each(items) line)'
    tables = {"top": f'"{topic}"', "nested": f'"{topic}"', "items": items}
    questions = []
    for part in PARTS:
        columns = [Column(it.kind, paths[part].format(it.name), it.name) for it in fields[part]]
        questions.append(Question(f"SELECT id, {', '.join(it.ours for it in columns)} FROM {tables[part]}",
                                  f"SELECT id, {', '.join(it.theirs for it in columns)} FROM {part}"))
        questions += [question(chance, columns, Question(tables[part], part)) for _ in range(QUESTIONS // len(PARTS))]
    check(sql, lambda text: database.execute(text).fetchall(), questions)


def test_an_event_has_no_defaults_of_another_type(sql, folder):
    for name, field, values in [("Placed", "double amount", [{"amount": 10}] * 4),
                                ("Rated", "int32 stars", [{"stars": 5}])]:
        produce(sql, folder / "event.proto", "events", f'syntax = "proto3"; message {name} {{ {field} = 1; }}', values)
    assert sql.rows("SELECT avg(stars), count(stars), count(amount) FROM events") == [(5, 1, 4)]


def test_durations_are_ordered_by_their_length(sql, folder):
    schema = ('syntax = "proto3"; import "google/protobuf/duration.proto";'
              "message Request { google.protobuf.Duration latency = 1; }")
    produce(sql, folder / "request.proto", "requests", schema, [{"latency": it} for it in ("0.030s", "120s", "9.500s")])
    assert sql.rows("SELECT max(latency), sum(duration(latency)) FROM requests") == [("120s", 129_530)]
    assert sql.rows("SELECT latency FROM requests WHERE latency BETWEEN '1s' AND '1m'") == [("9.500s",)]


def test_a_schema_types_a_column_without_sampled_values(sql, folder):
    schema = {"type": "object", "properties": {"price": {"type": "number"}, "count": {"type": "integer"}}}
    produce(sql, folder / "price.schema.json", "prices", json.dumps(schema), [{"price": 5}])
    columns = json.loads(sql.run("--describe", "prices", "--json").stdout)["columns"]
    assert {it["name"]: it["type"] for it in columns[:2]} == {"price": "real", "count": "integer"}
    assert sql.rows("SELECT price / 2 FROM prices") == [(Decimal("2.5"),)]


def test_rounding_depends_on_nothing_but_its_value(sql):
    cents = range(10, 10_000, 20)
    orders = [{"price": it / 100, "lines": [{"price": it / 100}], "score": 0.1 + 0.2} for it in cents]
    sql.fill("taxed", [Record(None, json.dumps(it)) for it in orders])
    tax = sum((it * Decimal("0.0015")).quantize(Decimal("0.01"), "ROUND_HALF_UP") for it in cents)
    for text in ["SELECT sum(round(price * 0.15, 2)) FROM taxed",
                 "SELECT sum(round(price * 0.15, 2)) FROM taxed WHERE score > 0",
                 "SELECT sum(round(line.value ->> 'price' * 0.15, 2)) FROM taxed, json_each(lines) line"]:
        assert sql.rows(text) == [(tax,)], text

    # A number that only passes through keeps all its digits.
    score = Decimal("0.30000000000000004")
    assert sql.rows("SELECT score, _value ->> 'score', price * 3 FROM taxed LIMIT 1") == [
        (score, score, Decimal("0.3"))]
    assert sql.rows("SELECT max(score) FROM taxed") == [(score,)]


def change(operation, after=None):
    return json.dumps({"before": None, "after": after, "source": {"table": "posts"}, "op": operation})


def test_the_envelope_keeps_a_name_that_a_column_has_too(sql):
    sql.fill("clash", [Record('{"id": 1}', change("c", {"id": 1, "source": "web"}))])
    done = sql.run("SELECT * FROM clash", "--json")
    assert (list(json.loads(done.stdout)), done.stderr) == (["_timestamp", "_key", "id", "source_2"], "")
    done = sql.run("SELECT source ->> 'table' FROM clash")
    assert "posts" in done.stdout
    assert "the field source inside it is the column source_2" in done.stderr


def test_a_truncate_in_one_of_several_partitions_gets_a_warning(sql):
    rows = [Record(f'{{"id": {it}}}', change("c", {"id": it}), partition=it) for it in (0, 1)]
    sql.fill("half", [*rows, Record(None, change("t"))], 2)
    assert "only some partitions of half have a truncate event" in sql.run('SELECT id FROM "half@latest"').stderr


def test_a_standing_query_joins_a_captured_table_as_it_was(sql):
    events = [change("c", {"id": 1, "title": "first"}), change("u", {"id": 1, "title": "second"}), change("d")]
    sql.fill("posts", [Record('{"id": 1}', it, START_MS + 1000 * step) for step, it in enumerate(events)])
    sql.fill("views", [Record(None, '{"post": 1}', START_MS + 1000 * step) for step in range(3)])
    text = 'SELECT title FROM views LEFT JOIN "posts@latest" ON id = post'
    rows = sql.rows(text, "--every", "1s", "--from", str(START_MS), "--count", "3")
    assert [it[-1] for it in rows] == ["first", "second", None]


def payment(field):
    return json.dumps({"type": "record", "name": "Payment", "fields": [{"type": "long", **field}]})


def test_the_latest_version_renames_a_field_whatever_its_id_is(sql, folder):
    renamed = payment({"name": "amount", "aliases": ["amt"]})
    produce(sql, folder / "first.avsc", "registers-first", renamed, [{"amount": 0}])
    produce(sql, folder / "old.avsc", "renamed", payment({"name": "amt"}), [{"amt": 1}])
    produce(sql, folder / "new.avsc", "renamed", renamed, [{"amount": 2}])

    assert sql.rows("SELECT sum(amount) FROM renamed") == [(3,)]
    assert sql.run("SELECT sum(amount) FROM renamed").stderr == ""
    assert sql.rows("SELECT sum(amt) FROM renamed") == [(3,)]


def test_a_hidden_subject_gets_a_warning(sql, folder):
    class HidesSubjects(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            if self.path.startswith("/subjects"):
                status, body = 403, b'{"error_code": 40301, "message": "denied"}'
            else:
                with urllib.request.urlopen(sql.registry + self.path) as response:
                    status, body = 200, response.read()
            self.send_response(status)
            self.end_headers()
            self.wfile.write(body)

    produce(sql, folder / "old.avsc", "hidden", payment({"name": "fee"}), [{"fee": 1}])
    produce(sql, folder / "new.avsc", "hidden", payment({"name": "charge", "aliases": ["fee"]}), [{"charge": 2}])
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), HidesSubjects) as relay:
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        restricted = copy.copy(sql)
        restricted.registry = f"http://127.0.0.1:{relay.server_port}"
        result = restricted.run("SELECT sum(charge) FROM hidden")
        relay.shutdown()
    assert result.returncode == 0
    assert "the latest schema of hidden is unknown" in result.stderr


def test_the_old_name_of_a_field_has_all_values_at_any_depth(sql, folder):
    for number, name in enumerate(("amt", "amount"), 1):
        value = {name: number, "line": {name: number}, "lines": [{name: number}]}
        proto = f"""syntax = "proto3"; message Payment {{ int32 {name} = 1; Line line = 2; repeated Line lines = 3;
                    message Line {{ int32 {name} = 1; }} }}"""
        produce(sql, folder / "payment.proto", "numbered", proto, [value])
        field = {"name": name, "type": "int", "aliases": ["amt"] if number == 2 else []}
        fields = [field, {"name": "line", "type": {"type": "record", "name": "Line", "fields": [field]}},
                  {"name": "lines", "type": {"type": "array", "items": "Line"}}]
        avro = json.dumps({"type": "record", "name": "Payment", "fields": fields})
        produce(sql, folder / "payment.avsc", "aliased", avro, [value])

    for topic in ("numbered", "aliased"):
        for name in ("amt", "amount"):
            sums = f"sum({name}), sum(line ->> '{name}'), sum(value ->> '{name}')"
            assert sql.rows(f"SELECT {sums} FROM {topic}, json_each(lines)") == [(3, 3, 3)]
        assert sql.rows(f"SELECT line FROM {topic} WHERE amount = 2") == [({"amount": 2},)]


def test_a_renamed_value_of_an_enum_has_its_new_name(sql, folder):
    for name in ("WARN", "WARNING"):
        schema = f"""syntax = "proto3"; message Log {{ Level level = 1; repeated Level earlier = 2; }}
                     enum Level {{ UNSET = 0; {name} = 1; }}"""
        produce(sql, folder / "log.proto", "leveled", schema, [{"level": name, "earlier": [name]}])
    assert sql.rows("SELECT level, earlier ->> 0, count(*) FROM leveled GROUP BY 1, 2") == [("WARNING", "WARNING", 2)]
    assert "has renamed 'WARN'" in sql.run("SELECT count(*) FROM leveled WHERE level = 'WARN'").stderr


def test_a_protobuf_name_with_a_new_number_gets_a_warning(sql, folder):
    for fields in ("int32 ms = 1;", "int32 old_ms = 1; double ms = 2;"):
        produce(sql, folder / "call.proto", "moved", f'syntax = "proto3"; message Call {{ {fields} }}', [{"ms": 9}])
    assert "its old one to old_ms" in sql.run("SELECT sum(old_ms) FROM moved").stderr
    assert sql.run("SELECT count(*) FROM moved").stderr == ""


def test_a_column_of_bytes_has_its_own_digits(sql, folder):
    produce(sql, folder / "span.proto", "base64", 'syntax = "proto3"; message Span { bytes id = 1; }', [{"id": "CeQ="}])
    schema = json.dumps(avro_record("Span", {"name": "id", "type": "bytes"}))
    produce(sql, folder / "span.avsc", "characters", schema, [{"id": "\x09\xe4"}])
    for topic in ("base64", "characters"):
        text = f"SELECT hex(id), length(id), id = x'09e4', id IN (unhex('09e4'), x'00') FROM {topic}"
        assert sql.rows(text) == [("09E4", 2, 1, 1)]
    assert sql.rows("SELECT hex(from_base64(_value ->> 'id')) FROM base64") == [("09E4",)]


def test_a_number_of_json_schema_is_a_double_at_any_depth(sql, folder):
    number = {"type": "number"}
    line = {"type": "object", "properties": {"price": number, "id": number}}
    schema = {"type": "object", "properties": {"price": number, "id": number, "line": line}}
    rows = [{"price": 5, "id": 1}, {"price": 0.5, "id": 2**60 + 1}]
    produce(sql, folder / "priced.json", "priced", json.dumps(schema), [row | {"line": row} for row in rows])

    text = "SELECT sum(price / 2), sum((line ->> 'price') / 2), max(id), max(line ->> 'id') FROM priced"
    assert sql.rows(text) == [(Decimal("2.75"), Decimal("2.75"), 2**60 + 1, 2**60 + 1)]


def test_each_name_in_a_chain_of_renames_has_all_values(sql, folder):
    history = [{"name": "amt"}, {"name": "amount", "aliases": ["amt"]}, {"name": "amount", "default": 0},
               {"name": "total", "aliases": ["amount"], "default": 0}]
    for position, field in enumerate(history):
        produce(sql, folder / "payment.avsc", "chained", payment(field), [{field["name"]: 2**position}])
    assert sql.rows("SELECT sum(amt), sum(amount), sum(total) FROM chained") == [(15, 15, 15)]
    assert list(json.loads(sql.run("SELECT * FROM chained LIMIT 1", "--json").stdout))[2:] == ["total"]


def avro_record(name, *fields):
    return {"type": "record", "name": name, "fields": [{"type": "int", **field} for field in fields]}


def test_each_record_of_a_union_follows_its_newest_version(sql, folder):
    # A refund has only fields that a payment has too, so its JSON names its type.
    old = [avro_record("Paid", {"name": "amt"}), avro_record("Refund", {"name": "amt"})]
    new = [avro_record("Paid", {"name": "amount", "aliases": ["amt"]}, {"name": "qty", "default": 1}),
           avro_record("Refund", {"name": "amt"}, {"name": "fee", "default": 5})]
    for union, events in [(old, [{"amt": 1}, {"Refund": {"amt": 100}}]), (new, [{"amount": 2, "qty": 3}])]:
        produce(sql, folder / "union.avsc", "unions", json.dumps(union), events)
        nested = json.dumps(avro_record("Event", {"name": "e", "type": union}))
        produce(sql, folder / "nested.avsc", "nested_unions", nested, [{"e": it} for it in events])

    assert sql.rows("SELECT sum(amount * qty), sum(Refund ->> 'fee') FROM unions") == [(7, 5)]
    text = "SELECT sum((e ->> 'amount') * (e ->> 'qty')), sum(e ->> 'Refund.fee') FROM nested_unions"
    assert sql.rows(text) == [(7, 5)]


def test_the_sample_has_the_newest_of_large_records(sql):
    rows = [{"pad": "x" * 25_000}] * 600 + [{"pad": "x" * 25_000, "fee": 2}] * 3
    sql.fill("wide", [Record(None, json.dumps(it)) for it in rows])
    assert sql.rows("SELECT sum(fee) FROM wide") == [(6,)]


def register(sql, subject, schema):
    request = urllib.request.Request(f"{sql.registry}/subjects/{subject}/versions",
                                     json.dumps({"schema": json.dumps(schema)}).encode(),
                                     {"Content-Type": "application/json"})
    with urllib.request.urlopen(request) as response:
        return json.load(response)


def test_a_key_stays_one_in_each_version_of_its_schema(sql):
    schemas = [avro_record("Key", {"name": "k", "doc": doc}) for doc in ("one", "two")]
    schemas.append(avro_record("OtherKey", {"name": "k"}))
    keys = [b"\0" + register(sql, "rekeyed-key", it)["id"].to_bytes(4) + b"\2" for it in schemas]
    sql.fill("rekeyed", [Record(key, json.dumps({"v": number})) for number, key in enumerate(keys)])
    assert sql.rows('SELECT v FROM "rekeyed@latest" ORDER BY 1') == [(1,), (2,)]


def test_the_latest_version_is_the_newest_also_by_its_guid(sql):
    schemas = [avro_record("Line", {"name": "a"}), avro_record("Line", {"name": "a"}, {"name": "qty", "default": 1})]
    old, new = (b"\1" + uuid.UUID(register(sql, "guids-value", it)["guid"]).bytes for it in schemas)
    create_topic(sql.node, "guids", 1)
    for header, value in [(old, b"\2"), (new, b"\2\6"), (old, b"\2")]:
        sql.producer.produce("guids", value, headers={"__value_schema_id": header})
    sql.send("guids", [])
    assert sql.rows("SELECT sum(a * qty) FROM guids") == [(5,)]


@pytest.mark.parametrize(("number", "total"), [(0, 7), (1, 6)])
def test_a_captured_column_is_followed_through_its_renames(sql, number, total):
    """With the number 1, the first row's column was dropped, and another one has taken its name."""
    topic = f"moved{number}"
    create_topic(sql.node, topic, 1)
    for version, name in enumerate(["first", "second", "third"]):
        ids = {"lineage": 1, "version": version, "ids": {name: ["first", number]}}
        headers = {"__vltava.column.ids": json.dumps(ids)} if version else {}
        sql.producer.produce(topic, change("c", {"id": version, name: 2**version}), str(version), headers=headers)
    sql.send(topic, [])

    done = sql.run(f'SELECT sum(third) AS total FROM "{topic}@latest"', "--json")
    assert (json.loads(done.stdout), "lack the column" in done.stderr) == ({"total": total}, number == 1)


def test_operators_are_exact_for_decimals(sql, folder):
    amount = {"type": "bytes", "logicalType": "decimal", "precision": 12, "scale": 2}
    names = ("gross", "discount", "net", "double")
    schema = {"type": "record", "name": "Invoice", "fields": [{"name": name, "type": amount} for name in names]}
    chance = random.Random(SEED)
    cents = [(chance.randrange(10**9), chance.randrange(10**5)) for _ in range(200)]
    invoices = [dict(zip(names, (gross / 100, off / 100, (gross - off) / 100, gross / 50), strict=True))
                for gross, off in cents]
    produce(sql, folder / "invoice.avsc", "invoices", json.dumps(schema), invoices)

    wrong = 'gross - discount <> net OR net + discount - gross <> 0 OR gross * 0.2 * 10 <> "double"'
    assert sql.rows(f"SELECT count(*) FROM invoices WHERE {wrong}") == [(0,)]
    assert sql.rows("SELECT sum(gross) - sum(discount) - sum(net), sum(gross - 150) FROM invoices") == [
        (0, Decimal(sum(gross - 15_000 for gross, _ in cents)) / 100)]


def test_a_record_as_short_as_a_long_is_decoded_by_the_subject_of_its_name(sql):
    schema_id = register(sql, "Short", avro_record("Short", {"name": "a"}))["id"]
    sql.fill("short", [Record(None, b"\0" + schema_id.to_bytes(4) + b"\xc0\x9a\x0c")])
    assert sql.rows("SELECT a FROM short") == [(100_000,)]


def test_the_end_of_a_new_read_removes_the_rows_that_it_lacks(sql):
    end = {"id": 7, "rows": 1, "signal": "a", "has_key": True, "source": {"table": "posts"}}
    other_table = json.dumps({"after": {"id": 9}, "source": {"table": "drafts"}, "op": "c"})
    sql.fill("reread", [*(Record(f'{{"id": {it}}}', change("c", {"id": it})) for it in (1, 2)),
                        Record('{"id": 9}', other_table)])
    for key, value, headers in [('{"id": 1}', change("r", {"id": 1}), {"__vltava.read": "row:7"}),
                                ('{"id": 3}', change("c", {"id": 3}), {"__vltava.read": "change:7"}),
                                ("__vltava.read", "__vltava.read", {"__vltava.read.end": json.dumps(end)}),
                                ('{"id": 4}', change("c", {"id": 4}), {})]:
        sql.producer.produce("reread", value, key, headers=headers)
    sql.send("reread", [])

    assert sql.rows('SELECT id FROM "reread@latest" ORDER BY 1') == [(1,), (3,), (4,), (9,)]
    assert sql.rows("SELECT count(*), count(id) FROM reread") == [(6, 6)]


def test_a_flattened_table_has_no_deleted_rows_and_no_placeholders(sql):
    rows = [(1, "__debezium_unavailable_value", "false"), (2, "b", "false"), (2, None, "true")]
    sql.fill("flat", [Record(str(row[0]), json.dumps(dict(zip(("id", "body", "__deleted"), row, strict=True))))
                      for row in rows])
    assert sql.rows('SELECT count(*) FROM "flat@latest"') == [(1,)]
    assert "REPLICA IDENTITY FULL" in sql.error('SELECT length(body) FROM "flat@latest"')
    for operator in ("->", "->>"):
        assert "REPLICA IDENTITY FULL" in sql.error(f"SELECT length(_value {operator} 'body') FROM flat")
    assert sql.rows("SELECT max(length(_value ->> 'body')) FROM flat", "--skip-errors") == [(1,)]


def test_the_padding_of_a_captured_char_does_not_count(sql):
    for topic, codes in [("padded", ["CZ ", "USA", "CZ "]), ("wider", ["CZ  ", "DE  "]), ("varying", ["CZ ", "C"])]:
        sql.fill(topic, [Record(str(number), change("c", {"code": code})) for number, code in enumerate(codes)])
    assert sql.rows("SELECT count(*) FROM padded WHERE code = 'CZ'") == [(2,)]
    assert sql.rows("SELECT count(*) FROM padded JOIN wider USING (code)") == [(2,)]
    assert sql.rows("SELECT count(*) FROM varying WHERE code = 'CZ'") == [(0,)]


def test_a_column_that_some_changes_lack_gets_a_warning(sql):
    rows = [{"id": 1, "old": 1}, {"id": 2, "new": 2}]
    sql.fill("migrated", [Record(json.dumps({"id": row["id"]}), change("c", row)) for row in rows])
    assert "lack the column new" in sql.run('SELECT sum(new) FROM "migrated@latest"').stderr
    assert sql.run('SELECT sum(id) FROM "migrated@latest"').stderr == ""


def test_one_path_reads_a_field_in_every_branch_of_a_union(sql, folder):
    union = [avro_record("Click", {"name": "n"}), avro_record("View", {"name": "n"})]
    events = [{"n": 1}, {"View": {"n": 2}}]
    produce(sql, folder / "top.avsc", "alike", json.dumps(union), events)
    nested = json.dumps(avro_record("Event", {"name": "e", "type": union}))
    produce(sql, folder / "nested.avsc", "nested_alike", nested, [{"e": it} for it in events])

    assert sql.rows("""SELECT sum(n), sum("View" ->> 'n') FROM alike""") == [(3, 2)]
    assert sql.rows("SELECT sum(e ->> 'n'), sum(e ->> 'View.n') FROM nested_alike") == [(3, 2)]
    assert sql.rows("SELECT e FROM nested_alike") == [(it,) for it in events]


def test_an_integer_that_becomes_an_enum_has_the_newest_type(sql, folder):
    history = [("int32 state = 1;", 1), ("State state = 1; enum State { UNSET = 0; OK = 1; }", "OK")]
    for topic, ordered in [("to_enum", history), ("to_integer", history[::-1])]:
        for fields, state in ordered:
            schema = f'syntax = "proto3"; message {topic} {{ {fields} }}'
            produce(sql, folder / "job.proto", topic, schema, [{"state": state}])
        assert sql.rows(f"SELECT state, count(*) FROM {topic} GROUP BY 1") == [(ordered[-1][1], 2)]


def enveloped(fields, payload):
    return json.dumps({"schema": {"type": "struct", "fields": fields}, "payload": payload})


def enveloped_change(columns, row):
    fields = [{"field": "after", "type": "struct", "name": "Row", "fields": columns},
              {"field": "source", "type": "struct", "fields": []}, {"field": "op", "type": "string"}]
    schema = {"type": "struct", "name": "Envelope", "fields": fields}
    return json.dumps({"schema": schema, "payload": {"after": row, "source": {}, "op": "c"}})


def test_a_type_that_is_compared_as_text_gets_a_warning(sql, folder):
    columns = [{"field": "sev", "type": "string", "name": "io.debezium.data.Enum",
                "parameters": {"allowed": "low,high"}},
               {"field": "u", "type": "string", "name": "io.debezium.data.Uuid"},
               {"field": "due", "type": "int32", "name": "io.debezium.time.Date"},
               {"field": "ip", "type": "string"}, {"field": "tags", "type": "array", "items": {"type": "string"}}]
    row = {"sev": "low", "u": str(uuid.UUID(int=10)), "due": 1, "ip": "10.0.0.10", "tags": []}
    key = enveloped([{"field": "name", "type": "string"}], {"name": "api"})
    sql.fill("odd_types", [Record(key, enveloped_change(columns, row))])
    schema = """syntax = "proto3"; message Log { Level level = 1; Inner inner = 2; repeated fixed64 ids = 3; }
                message Inner { Level level = 1; } enum Level { WARN = 0; ERROR = 1; }"""
    produce(sql, folder / "log.proto", "ranked", schema, [{"inner": {}, "ids": [2**64 - 1]}])
    level = {"name": "level", "type": {"type": "enum", "name": "Level", "symbols": ["WARN", "ERROR"]}}
    produce(sql, folder / "log.avsc", "ranked_avro", json.dumps(avro_record("Log", level)), [{"level": "WARN"}])

    for text, warning in [
        ("SELECT max(sev) FROM odd_types", "CASE sev WHEN 'low' THEN 1 WHEN 'high' THEN 2"),
        ("SELECT 1 FROM ranked WHERE level >= 'WARN'", "is an enum"),
        ("""SELECT 1 FROM ranked ORDER BY "inner" ->> 'level'""", "is an enum"),
        ("SELECT level FROM ranked_avro ORDER BY 1", "is an enum"),
        (f"SELECT 1 FROM odd_types WHERE u = '{row['u'].upper()}'", "in lower case"),
        ("SELECT 1 FROM odd_types WHERE ip > '10.0.0.9'", "GLOB"),
        ("SELECT 1 FROM odd_types WHERE tags = '{}'", "json_array_length"),
        ("SELECT 1 FROM odd_types a JOIN odd_types b ON a._key = b.ip", "_key ->> 'payload.name'"),
        ("""SELECT 1 FROM odd_types WHERE _key = '{"name":"api"}'""", "_key ->> 'payload.name'"),
        ("SELECT _key ->> 'name' FROM odd_types", "_key ->> 'payload.name'"),
        ("SELECT 1 FROM ranked WHERE time(_timestamp) BETWEEN '9:00' AND '17:00'", "write '09:00'"),
        ("SELECT strftime('%H:%M:%S.%f', _timestamp) FROM ranked", "write %f"),
        ("SELECT value FROM ranked, json_each(ids)", "ids -> fullkey"),
    ]:
        done = sql.run(text)
        assert (done.returncode, warning in done.stderr) == (0, True), f"{text}: {done.stderr}"
    assert "WHERE sees" in sql.run("SELECT 1 FROM odd_types", "--filter", "value.payload.after.due > 0").stderr

    assert sql.rows("SELECT CAST(ids -> fullkey AS TEXT) FROM ranked, json_each(ids)") == [(str(2**64 - 1),)]
    harmless = "SELECT 1 FROM odd_types a JOIN odd_types USING (_key) WHERE a.sev IN ('low', 'high')"
    assert sql.run(harmless + " AND a._key ->> 'payload.name' = 'api'").stderr == ""


def test_a_default_in_place_of_a_captured_column_gets_a_warning(sql):
    columns = [{"field": "id", "type": "int32"}, {"field": "serial", "type": "int32", "default": 0}]
    events = [enveloped_change(columns[:1], {"id": 1}), enveloped_change(columns, {"id": 2, "serial": 2})]
    sql.fill("widened", [Record(str(number), it) for number, it in enumerate(events)])
    assert "lack the column serial" in sql.run('SELECT min(serial) FROM "widened@latest"').stderr


def test_a_renamed_column_has_its_value_and_not_its_default(sql):
    create_topic(sql.node, "repriced", 1)
    for version, name in enumerate(["cost", "price"]):
        ids = {"lineage": 1, "version": 1, "ids": {"price": ["cost", 0]}}
        event = enveloped_change([{"field": name, "type": "int32", "default": 0}], {name: 5})
        headers = {"__vltava.column.ids": json.dumps(ids)} if version else {}
        sql.producer.produce("repriced", event, name, headers=headers)
    sql.send("repriced", [])
    done = sql.run("SELECT sum(price) AS total FROM repriced", "--json")
    assert (json.loads(done.stdout), done.stderr) == ({"total": 10}, "")
