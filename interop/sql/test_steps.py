"""A record counts in the step of its timestamp, and an alert fires once, also through kills and outages."""

import json
import random
import subprocess
import time
from collections import Counter
from datetime import datetime
from functools import partial

import pytest
from confluent_kafka.admin import AdminClient, ConfigResource

from connect.servers import Worker
from harness.environment import IS_LONG, VLTAVA
from harness.topics import client_settings, command, create_topic
from harness.waiting import wait_for
from sql.support import SEED, START_MS, Record, running, to_json
from sql.test_standing import WORKER_SETTINGS, written
from sql.test_types import change, produce

KILLS = 10 if IS_LONG else 2
HOT = "SELECT _key, :end AS at FROM {} GROUP BY _key HAVING sum(load) > 10"


@pytest.fixture(scope="module")
def worker(sql, module_folder):
    with Worker(module_folder, sql.node, "steps", {**WORKER_SETTINGS, "exactly.once.source.support": "enabled"}) as it:
        yield it


def now_ms():
    return int(time.time() * 1000)


def end_of_step(time_ms, every_ms):
    return (time_ms // every_ms + 1) * every_ms


def create(sql, worker, name, text, *flags):
    create_topic(sql.node, name)
    done = sql.run(text, *flags, "--into", name, "--connect-url", worker.url)
    assert done.returncode == 0, done.stderr
    return done


def restart(worker, name):
    worker.kill()
    worker.start()
    worker.wait_for_states(name, "RUNNING", "RUNNING")


def test_a_record_within_the_delay_counts_once_in_its_own_step_under_kills(sql, worker):
    every_ms, delay_ms = 500, 3_000
    chance = random.Random(SEED)
    timestamps = []
    punctual = set()

    def send_for(seconds):
        for _ in range(int(seconds * 10)):
            first = len(timestamps)
            timestamps.extend(now_ms() - chance.choice([0, 0, chance.randrange(2_500), 9_000]) for _ in range(8))
            numbers = range(first, len(timestamps))
            records = [Record(None, to_json({"n": it}), timestamps[it], chance.randrange(2)) for it in numbers]
            sql.send("clicks", records)
            # After a stall of the machine, a record is late, and only counts once.
            punctual.update(it for it in numbers if now_ms() < end_of_step(timestamps[it], every_ms) + delay_ms)
            time.sleep(0.1)

    sql.fill("clicks", [Record(None, '{"n": -1}')], 2)
    create(sql, worker, "counted", "SELECT n, :end AS at FROM clicks WHERE _new", "--every", f"{every_ms}ms",
           "--window", "2s", "--delay", f"{delay_ms}ms", "--from", "10s")
    wait_for("the first position", lambda: worker.call("GET", "/connectors/counted/offsets")["offsets"])
    send_for(3)
    for _ in range(KILLS):
        send_for(chance.uniform(0.5, 1.5))
        restart(worker, "counted")

    rows = wait_for("all rows", lambda: written(sql, "counted"), until=lambda found: len(found) >= len(timestamps))
    assert sorted(it["n"] for it in rows) == list(range(len(timestamps)))
    assert punctual
    assert [it for it in rows if it["n"] in punctual and it["at"] != end_of_step(timestamps[it["n"]], every_ms)] == []


def test_a_query_over_the_topic_of_another_has_each_record_in_its_step(sql, worker):
    # The first query writes the rows of twenty seconds at once, one partition after the other.
    chance = random.Random(SEED)
    times = sorted(START_MS + chance.randrange(60_000) for _ in range(300))
    sql.fill("visits", [Record(None, "x", it, chance.randrange(3)) for it in times], 3)
    create(sql, worker, "copied", "SELECT _timestamp, 1 AS one FROM visits", "--every", "20s", "--from", "earliest")
    wait_for("the copies", lambda: len(written(sql, "copied")) == len(times))

    expected = sorted(Counter(end_of_step(it, 1_000) for it in times).items())
    done = sql.run("SELECT :end AS at, count(*) AS n FROM copied HAVING n > 0", "--every", "1s", "--delay", "22s",
                   "--from", str(START_MS), "--count", str(len(expected)), "--json")
    assert [tuple(json.loads(it).values()) for it in done.stdout.splitlines()] == expected
    assert "out of order" not in done.stderr


def test_a_latest_table_has_a_change_that_arrives_behind_a_later_one(sql):
    changes = [("a", 1, 0), ("a", 2, 1_100), ("b", 10, 900), ("c", 100, 2_100), ("c", 200, 1_900), ("d", 1_000, 3_000)]
    sql.fill("stock", [Record(key, to_json({"n": n}), START_MS + time_ms) for key, n, time_ms in changes])
    found = sql.rows('SELECT sum(n) FROM "stock@latest"', "--every", "1s", "--from", str(START_MS), "--count", "4")
    assert found == [(11,), (212,), (212,), (1_212,)]


def test_an_alert_fires_when_its_condition_begins(sql):
    loads = [("a", 0, 20), ("a", 1, 20), ("b", 2, 20), ("a", 9, 6), ("a", 10, 6)]
    sql.fill("loads", [Record(key, to_json({"load": load}), START_MS + step * 1_000) for key, step, load in loads])
    flags = ["--every", "1s", "--window", "3s", "--alert"]
    assert sql.rows(HOT.format("loads"), *flags, "--from", "earliest", "--count", "3") == [
        ("a", START_MS + 1_000), ("b", START_MS + 3_000), ("a", START_MS + 11_000)]
    for target in ([], ["--into", "keyless"]):
        assert "an alert needs a column _key" in sql.error("SELECT count(*) FROM loads", *flags, *target)


def test_an_alert_does_not_fire_again_after_a_kill(sql, worker):
    sql.fill("heat", [Record("a", '{"load": 20}', now_ms())])
    create(sql, worker, "fired", HOT.format("heat"), "--every", "500ms", "--window", "1h", "--alert")
    wait_for("the first alert", lambda: written(sql, "fired"))
    restart(worker, "fired")
    sql.send("heat", [Record("b", '{"load": 20}', now_ms())])
    sent_ms = now_ms()
    wait_for("a later step", lambda: worker.call("GET", "/connectors/fired/offsets")["offsets"],
             until=lambda offsets: offsets[0]["offset"]["end_ms"] > sent_ms + 1_000)
    assert len(written(sql, "fired")) == 2


def test_the_remedy_for_a_record_that_is_not_json_neither_skips_nor_repeats_another(sql, worker):
    def status():
        return json.dumps(worker.call("GET", "/connectors/parsed/status"))

    values = ['{"n": 1}', '{"n": 2}', "{", '{"n": 3}']
    sql.fill("mixed", [Record(None, value, START_MS + number * 400) for number, value in enumerate(values)])
    arguments = ["SELECT n FROM mixed", "--every", "500ms", "--from", "earliest"]
    # This cluster has no ACLs.
    assert "principal" not in create(sql, worker, "parsed", *arguments).stdout
    failure = wait_for("the failure", status, until=lambda it: "FAILED" in it)
    assert "offset 2 of mixed-0" in failure and "--skip-errors" in failure

    remedy = ["--into", "parsed", "--connect-url", worker.url, "--replace", "--skip-errors"]
    assert "continues at its offsets" in sql.run(*arguments, *remedy).stdout
    rows = wait_for("the last row", lambda: written(sql, "parsed"), until=lambda found: {"n": 3} in found)
    assert rows == [{"n": 1}, {"n": 2}, {"n": 3}]


def restart_after(sql, worker, name, count):
    """Stops a connector when its rows have counted this many records, and starts it again."""
    wait_for("the rows", lambda: sum(row["n"] for row in written(sql, name)), until=lambda total: total >= count)
    sent_ms = now_ms()
    wait_for("the position", lambda: worker.call("GET", f"/connectors/{name}/offsets")["offsets"],
             until=lambda offsets: offsets and offsets[0]["offset"]["end_ms"] > sent_ms)
    worker.call("PUT", f"/connectors/{name}/stop")
    wait_for("the stop", lambda: worker.call("GET", f"/connectors/{name}/status")["tasks"] == [])
    worker.call("PUT", f"/connectors/{name}/resume")


def test_a_connector_follows_a_protobuf_field_until_it_is_removed(sql, worker, folder):
    def send(fields, values):
        produce(sql, folder / "call.proto", "calls", f'syntax = "proto3"; message Call {{ {fields} }}', values)

    def last_of(count):
        rows = wait_for("the rows", lambda: written(sql, "slowest"),
                        until=lambda found: sum(row["n"] for row in found) >= count)
        return rows[-1]["slowest"]

    create_topic(sql.node, "calls", 1)
    send("int32 ms = 1;", [{"ms": 1}])
    text = "SELECT count(*) AS n, max(ms) AS slowest FROM calls HAVING n > 0"
    create(sql, worker, "slowest", text, "--every", "500ms", "--from", "earliest")
    assert last_of(1) == 1
    send("int32 latency_ms = 1;", [{"latency_ms": 2}] * 600)
    restart_after(sql, worker, "slowest", 601)
    send("int32 latency_ms = 1;", [{"latency_ms": 3}])
    assert last_of(602) == 3

    send("reserved 1; int32 us = 2;", [{"us": 4}] * 1_000)
    assert last_of(1_602) is None
    wait_for("the warning", lambda: "lack the field ms" in json.dumps(worker.call("GET", "/connectors/slowest/status")))


def test_a_running_connector_follows_renamed_columns_and_values(sql, worker, folder):
    def send_level(name):
        schema = f'syntax = "proto3"; message Log {{ Level level = 1; enum Level {{ OK = 0; {name} = 1; }} }}'
        produce(sql, folder / "log.proto", "levels", schema, [{"level": name}])

    create_topic(sql.node, "levels", 1)
    send_level("ERR")
    sql.fill("costs", [Record("1", change("c", {"cost": 1}), now_ms())])
    statements = {"by_cost": "SELECT cost FROM costs",
                  "by_old": "SELECT level FROM levels WHERE level = 'ERR'",
                  "by_new": "SELECT level FROM levels WHERE level = 'ERROR' OR _offset = 0"}
    for name, text in statements.items():
        create(sql, worker, name, text, "--every", "500ms", "--from", "earliest")
    wait_for("the first rows", lambda: all(written(sql, name) for name in statements))

    ids = json.dumps({"lineage": 7, "version": 1, "ids": {"price": ["cost", 0]}})
    sql.producer.produce("costs", change("c", {"price": 2}), "2", headers={"__vltava.column.ids": ids})
    sql.send("costs", [])
    send_level("ERROR")
    for name, last in [("by_cost", {"cost": 2}), ("by_old", {"level": "ERR"}), ("by_new", {"level": "ERROR"})]:
        assert wait_for("the next row", partial(written, sql, name), until=lambda rows: len(rows) == 2)[1] == last
    wait_for("the warning", lambda: "add 'ERROR'" in json.dumps(worker.call("GET", "/connectors/by_old/status")))


def test_a_new_query_starts_with_the_first_step_that_is_not_due(sql, worker):
    # A punctual record of these steps would otherwise be late, and count in the step of the query's start.
    sql.fill("shipped", [Record(None, "x")])
    text = "SELECT :start, count(*) FROM shipped"
    before_ms = now_ms()
    [(start_ms, _)] = sql.rows(text, "--every", "200ms", "--delay", "1h", "--count", "1")
    assert before_ms - 200 <= start_ms + 3_600_000 <= now_ms()

    create(sql, worker, "shipped_out", text, "--every", "1m", "--delay", "1h")
    start = datetime.fromisoformat(worker.call("GET", "/connectors/shipped_out/config")["from"])
    assert before_ms <= start.timestamp() * 1_000 + 3_600_000 <= now_ms()


def test_an_age_of_a_field_beyond_the_window_gets_a_warning(sql, worker):
    sql.fill("stamped", [Record(None, '{"at": "2026-01-01T00:00:00Z"}')])
    done = create(sql, worker, "stamped_out", "SELECT count(*) FROM stamped WHERE at > ago('5m')", "--every", "1m")
    assert "make the window at least 5m long" in done.stderr


def test_the_rows_of_past_steps_are_kept_as_long_as_their_input(folder):
    with running(folder, {"log.retention.ms": 3_600_000}) as sql, Worker(folder, sql.node, "backfill") as worker:
        def warnings(topic, start):
            done = sql.run("SELECT _value FROM history", "--every", "1d", "--from", start, "--into", topic,
                           "--connect-url", worker.url)
            assert done.returncode == 0, done.stderr
            return done.stderr

        command(sql.node, "topics", "create", "history", "--config", "retention.ms=86400123")
        create_topic(sql.node, "existing")
        assert "retention" not in warnings("recent", "10m")
        assert "--topic existing --set retention.ms=86400123" in warnings("existing", "earliest")
        assert "has got retention.ms=86400123" in warnings("kept", "earliest")
        resource = ConfigResource("topic", "kept")
        admin = AdminClient(dict(client_settings(sql.node)))
        wait_for("the retention",
                 lambda: admin.describe_configs([resource])[resource].result()["retention.ms"].value == "86400123")


def test_a_connector_that_skips_errors_restarts_after_a_change_of_a_type(sql, worker):
    sql.fill("statuses", [Record(None, '{"status": 500}', now_ms())])
    text = "SELECT count(*) AS n FROM statuses WHERE status >= 500 HAVING n > 0"
    create(sql, worker, "failures", text, "--every", "500ms", "--from", "earliest", "--skip-errors")
    wait_for("the first row", lambda: written(sql, "failures"))
    sql.send("statuses", [Record(None, '{"status": "200"}', now_ms())] * 10)
    restart_after(sql, worker, "failures", 1)
    sql.send("statuses", [Record(None, '{"status": "503"}', now_ms())])
    wait_for("the second row", lambda: written(sql, "failures") == [{"n": 1}] * 2)


def test_a_query_in_a_terminal_waits_through_an_outage(folder):
    rows, errors = folder / "rows", folder / "errors"
    with running(folder) as sql, rows.open("w") as output, errors.open("w") as log:
        sql.fill("beats", [Record(None, '{"n": 1}', now_ms())])
        arguments = sql.command("SELECT n FROM beats", "--every", "200ms", "--from", "earliest", "--count", "2",
                                "--json", "-X", "request.timeout.ms=3000", "-X", "default.api.timeout.ms=3000")
        with subprocess.Popen(arguments, stdout=output, stderr=log) as query:
            try:
                wait_for("the first row", rows.read_text)
                sql.node.kill()
                wait_for("the warning", lambda: query.poll() is not None or "the query waits" in errors.read_text())
                sql.node.start()
                sql.send("beats", [Record(None, '{"n": 2}', now_ms())])
                wait_for("the end", lambda: query.poll() is not None)
            finally:
                query.kill()
    assert (query.returncode, rows.read_text()) == (0, '{"n":1}\n{"n":2}\n'), errors.read_text()


def test_the_steps_of_an_outage_wait_for_the_backlog_of_producers(folder):
    rows = folder / "rows"

    def counts():
        lines = rows.read_text().splitlines(keepends=True)
        return {row["start"]: row["n"] for row in (json.loads(line) for line in lines if line.endswith("\n"))}

    with running(folder) as sql, rows.open("w") as output:
        sql.fill("steady", [Record(None, '{"n": 1}', now_ms())])
        arguments = sql.command("SELECT :start AS start, count(*) AS n FROM steady", "--every", "1s", "--json")
        with subprocess.Popen(arguments, stdout=output) as query:
            try:
                wait_for("the first step", counts)
                sql.node.kill()
                first_ms = now_ms() // 1_000 * 1_000 + 1_000
                starts = range(first_ms, first_ms + 4_000, 1_000)
                time.sleep(6)
                sql.node.start()
                # This is the backoff of a producer that reconnects.
                time.sleep(3)
                sql.send("steady", [Record(None, '{"n": 1}', start_ms) for start_ms in starts])
                found = wait_for("the missed steps", counts, until=lambda found: starts[-1] in found)
            finally:
                query.kill()
    assert [found[start_ms] for start_ms in starts] == [1] * len(starts)


def test_a_topic_with_schema_validation_needs_a_converter_with_schemas(sql, worker, folder):
    sql.fill("unchecked", [Record(None, '{"n": 7}', now_ms())])
    command(sql.node, "topics", "create", "checked", "--config=confluent.value.schema.validation=true")
    text = "SELECT n FROM unchecked"
    flags = ["--every", "200ms", "--skip-errors", "--into", "checked", "--connect-url", worker.url]
    assert "confluent.value.schema.validation=true" in sql.error(text, *flags)
    assert "checked" not in worker.call("GET", "/connectors")

    schema = folder / "row.avsc"
    schema.write_text(json.dumps({"type": "record", "name": "Row", "fields": [{"name": "n", "type": "long"}]}))
    subprocess.run([VLTAVA, "schemas", "register", "checked-value", schema, "--registry", sql.registry], check=True)
    worker.create("checked", {
        "connector.class": "sql-query", "query": text, "topic": "checked", "every.ms": 200, "from": "earliest",
        "typed.json": "true", "key.converter": "org.apache.kafka.connect.storage.StringConverter",
        "value.converter": "io.confluent.connect.avro.AvroConverter",
        "value.converter.schema.registry.url": sql.registry, "value.converter.auto.register.schemas": "false",
        "value.converter.use.latest.version": "true", "value.converter.latest.compatibility.strict": "false"})
    wait_for("the row", lambda: sql.rows("SELECT count(*) FROM checked") == [(1,)])
    assert sql.rows("SELECT n FROM checked") == [(7,)]

    # The connector keeps its converter, so its query can be replaced.
    assert sql.run(text, *flags, "--replace").returncode == 0
    worker.call("DELETE", "/connectors/checked")
