"""Standing queries: each window's rows equal DuckDB's over that window, also when the worker is killed."""

import json
import random
import re
import subprocess
import sys
import time
from collections import Counter
from decimal import Decimal

import duckdb
import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from connect.servers import Worker
from harness.environment import IS_LONG, VLTAVA
from harness.topics import client_settings, command, create_topic
from harness.waiting import outlasting, wait_for
from sql.support import SEED, START_MS, Record, comparable, to_json

EVERY_MS, STEPS, PARTITIONS = 2_000, 30, 3
KILLS = 12 if IS_LONG else 2
WORKER_SETTINGS = {"session.timeout.ms": outlasting(2000), "heartbeat.interval.ms": 300,
                   "scheduled.rebalance.max.delay.ms": 0, "offset.flush.interval.ms": 200}
# The questions of the Nexmark benchmark, by their numbers, each with its window.
NEXMARK = {
    0: (2_000, "SELECT auction, bidder, price, _timestamp FROM bid"),
    1: (2_000, "SELECT auction, bidder, 0.908 * price FROM bid"),
    2: (2_000, "SELECT auction, price FROM bid WHERE auction % 7 = 0"),
    5: (10_000, """WITH counts AS (SELECT auction, count(*) AS bids FROM bid GROUP BY auction)
                  SELECT :end, auction, bids FROM counts WHERE bids = (SELECT max(bids) FROM counts)"""),
    7: (2_000, "SELECT :end, auction, price, bidder FROM bid WHERE price = (SELECT max(price) FROM bid)"),
    8: (6_000, """SELECT DISTINCT :start, p.id, p.name FROM person p JOIN auction a ON a.seller = p.id
                 WHERE p._new OR a._new"""),
    13: (2_000, 'SELECT b.auction, b.price, s.label FROM bid b JOIN "side@latest" s ON s.id = b.auction % 10'),
}
COLUMNS = {"bid": "auction BIGINT, bidder BIGINT, price DECIMAL(12, 2)", "person": "id BIGINT, name TEXT",
           "auction": "id BIGINT, seller BIGINT", "side": "id BIGINT, label TEXT"}


@pytest.fixture(scope="module")
def judge(sql):
    chance = random.Random(SEED)
    generators = {
        "bid": (600, lambda _: {"auction": chance.randrange(25), "bidder": chance.randrange(40),
                                "price": Decimal(chance.randrange(10**7)).scaleb(-2)}),
        "person": (60, lambda number: {"id": number % 12, "name": f"name-{number % 12}"}),
        "auction": (90, lambda number: {"id": number, "seller": chance.randrange(12)}),
        "side": (10, lambda number: {"id": number, "label": f"label-{number}"}),
    }
    database = duckdb.connect()
    for topic, (count, generate) in generators.items():
        # Some steps in the middle have no records.
        times = sorted(chance.choice([0, 20]) * EVERY_MS + chance.randrange(10 * EVERY_MS) for _ in range(count))
        rows = [(START_MS + time_ms, generate(number)) for number, time_ms in enumerate(times)]
        sql.fill(topic, [Record(str(number), to_json(row), time_ms, chance.randrange(PARTITIONS))
                         for number, (time_ms, row) in enumerate(rows)], PARTITIONS)
        database.execute(f"CREATE TABLE all_{topic} (_timestamp BIGINT, {COLUMNS[topic]})")
        database.executemany(f"INSERT INTO all_{topic} VALUES (?{', ?' * len(rows[0][1])})",
                             [[time_ms, *row.values()] for time_ms, row in rows])
    return database


def delete_records(sql, topic, before_offset):
    admin = AdminClient(dict(client_settings(sql.node)))
    for deletion in admin.delete_records([TopicPartition(topic, 0, before_offset)]).values():
        deletion.result()


@pytest.mark.parametrize("number", NEXMARK)
def test_nexmark(sql, judge, number):
    window_ms, text = NEXMARK[number]
    expected = []
    for end in range(START_MS + EVERY_MS, START_MS + STEPS * EVERY_MS + window_ms, EVERY_MS):
        start = end - window_ms
        for topic in ("bid", "person", "auction"):
            judge.execute(f"CREATE OR REPLACE VIEW {topic} AS SELECT *, _timestamp >= {end - EVERY_MS} AS _new "
                          f"FROM all_{topic} WHERE _timestamp >= {start} AND _timestamp < {end}")
        judge.execute(f'CREATE OR REPLACE VIEW "side@latest" AS FROM all_side WHERE _timestamp < {end}')
        expected += judge.execute(text.replace(":start", str(start)).replace(":end", str(end))).fetchall()

    found = sql.rows(text, "--every", f"{EVERY_MS}ms", "--window", f"{window_ms}ms", "--from", "earliest",
                     "--count", str(len(expected)))
    assert comparable(found) == comparable(expected)


def test_a_query_waits_for_the_first_record_and_drops_no_late_one(sql, folder):
    create_topic(sql.node, "empty")
    errors = folder / "errors"
    arguments = sql.command("SELECT n FROM empty", "--every", "200ms", "--count", "2", "--json")
    with errors.open("w") as file, subprocess.Popen(arguments, stdout=subprocess.PIPE, stderr=file, text=True) as query:
        try:
            wait_for("the warning", lambda: "waits for its first record" in errors.read_text())
            future_ms = int(time.time() * 1000) + 1_800_000
            sql.send("empty", [Record(None, '{"n": 1}', START_MS), Record(None, '{"n": 2}', future_ms)])
            assert query.communicate(timeout=120)[0] == '{"n":1}\n{"n":2}\n'
        finally:
            query.kill()


def test_a_step_waits_for_an_open_transaction_but_not_for_later_ones(sql, folder):
    sql.fill("paid", [Record(None, "x")], 2)
    first, second = (Producer({**client_settings(sql.node), "transactional.id": it}) for it in ("first", "second"))
    for producer in (first, second):
        producer.init_transactions()
        producer.begin_transaction()
    sql.send("paid", [Record(None, "x", partition=1)], first)

    errors = folder / "errors"
    arguments = sql.command("SELECT count(*) AS n FROM paid", "--every", "1m", "--from", "earliest",
                            "-n", "1", "--json")
    with errors.open("w") as file, subprocess.Popen(arguments, stdout=subprocess.PIPE, stderr=file, text=True) as query:
        try:
            wait_for("the warning", lambda: query.poll() is not None or "an open transaction" in errors.read_text())
            sql.send("paid", [Record(None, "x", START_MS + 60_000, 1)], second)
            first.commit_transaction()
            assert query.communicate(timeout=50)[0] == '{"n":2}\n'
        finally:
            query.kill()
    second.abort_transaction()


def test_a_query_reports_silence_and_its_delay(sql):
    create_topic(sql.node, "silent")
    done = sql.run("SELECT count(*) AS n FROM silent", "--every", "1m", "--from", "1h", "--count", "2", "--csv")
    assert [line.split(",")[0] for line in done.stdout.splitlines()] == ['"n"', "0", "0"]
    assert "behind" in done.stderr


def test_a_past_that_is_out_of_order_gets_a_warning(sql):
    sql.fill("shuffled", [Record(None, "x", START_MS + it * 90_000) for it in (0, 1, 0)])
    done = sql.run("SELECT count(*) AS n FROM shuffled", "--every", "1m", "--from", "earliest", "--count", "2", "--csv")
    assert done.stdout == '"n",":end"\n1,"2026-01-01T00:01:00.000Z"\n2,"2026-01-01T00:02:00.000Z"\n'
    assert "out of order" in done.stderr


def test_a_skipped_record_counts_once_in_overlapping_windows(sql):
    values = ['{"n": 1}', "{", '{"n": 2}', '{"n": 3}']
    sql.fill("broken", [Record(None, value, START_MS + step * 1_000) for step, value in enumerate(values)])
    done = sql.run("SELECT sum(n) AS n FROM broken", "--every", "1s", "--window", "3s", "--from", "earliest",
                   "--skip-errors", "--count", "4", "--csv")
    assert [line.split(",")[0] for line in done.stdout.splitlines()] == ['"n"', "1", "1", "3", "5"]
    assert done.stderr.count("skipped 1 record") == 1


@pytest.mark.parametrize("text, window, remedy", [
    ("SELECT count(*) FROM bid WHERE _timestamp > ago('5m')", "2s", "make the window at least 5m long"),
    ("SELECT price FROM bid", "4s", "add `_new` to WHERE"),
])
def test_a_misleading_window_is_rejected(sql, judge, text, window, remedy):
    for flags in (["--from", "earliest", "--count", "1"], ["--into", "rejected"]):
        assert remedy in sql.error(text, "--every", "2s", "--window", window, *flags)


def test_a_computed_age_beyond_the_window_gets_a_warning(sql, judge):
    done = sql.run("SELECT count(*) FROM bid WHERE _timestamp + 0 > ago('5m')", "--every", "2s", "--from", "earliest",
                   "--count", "1")
    assert "ago reaches back before the window" in done.stderr


def test_a_late_step_has_the_latest_values_of_its_time(sql):
    # The later values are more than one update ignores, and the other partition must still be read.
    later = [Record("a", '{"most": 200}', START_MS + 60_000)] * 6_000
    sql.fill("limits", [Record("a", '{"most": 100}'), *later, Record("a", None, START_MS + 120_000),
                        Record("b", '{"most": 7}', partition=1)], 2)
    sql.fill("spent", [Record(key, "x", START_MS + step * 60_000) for step, key in enumerate("aaab")])
    text = 'SELECT most FROM spent LEFT JOIN "limits@latest" USING (_key)'
    assert sql.rows(text, "--every", "1m", "--from", "earliest", "--count", "4") == [(100,), (200,), (None,), (7,)]


def test_a_new_key_ends_the_skipping_of_empty_windows(sql):
    sql.fill("beats", [Record("a", "x"), Record("b", "x", START_MS + 600_000)])
    sql.fill("devices", [Record("b", "x", START_MS + 300_000)])
    done = sql.run('SELECT _key FROM "devices@latest" WHERE _key NOT IN (SELECT _key FROM beats)',
                   "--every", "1m", "--from", "earliest", "--count", "1")
    assert done.stdout.split()[-2:] == ["2026-01-01T00:06:00.000Z", "b"]
    assert "empty in the steps before its first record" in done.stderr


def test_a_latest_table_fails_if_its_log_has_lost_records(sql):
    sql.fill("cut", [Record("a", "x"), Record("b", "x")])
    delete_records(sql, "cut", 1)
    assert "the oldest records of cut have been deleted" in sql.error('SELECT count(*) FROM "cut@latest"')


def test_only_a_whole_new_read_replaces_the_lost_records_of_a_captured_table(sql):
    end = {"id": 7, "rows": 2, "signal": "a", "has_key": True, "source": {}}
    create_topic(sql.node, "recaptured", 1)
    for number, headers in [(1, {}), (1, {"__vltava.read": "row:7"}), (2, {"__vltava.read": "row:7"})]:
        event = {"before": None, "after": {"id": number}, "source": {}, "op": "r"}
        sql.producer.produce("recaptured", json.dumps(event), json.dumps({"id": number}), headers=headers)
    sql.producer.produce("recaptured", None, "__vltava.read", headers={"__vltava.read.end": json.dumps(end)})
    sql.send("recaptured", [])

    text = 'SELECT sum(id) FROM "recaptured@latest"'
    delete_records(sql, "recaptured", 1)
    assert sql.rows(text) == [(3,)]
    delete_records(sql, "recaptured", 2)
    assert "vltava connect snapshot" in sql.error(text)


def test_a_latest_table_loses_its_deleted_records_if_its_keys_expire(sql, folder):
    command(sql.node, "topics", "create", "people", "--partitions", "1", "--config", "cleanup.policy=compact,delete")
    sql.send("people", [Record("a", "x"), Record("b", "x")])
    rows = folder / "rows"
    arguments = sql.command('SELECT group_concat(_key) AS k FROM "people@latest"', "--every", "200ms", "--json")
    with rows.open("w") as file, subprocess.Popen(arguments, stdout=file) as query:
        try:
            wait_for("both keys", lambda: '"a,b"' in rows.read_text())
            delete_records(sql, "people", 1)
            wait_for("the remaining key", lambda: '"b"' in rows.read_text())
        finally:
            query.kill()


def test_a_start_before_the_remaining_records_gets_a_warning(sql):
    sql.fill("expired", [Record(None, "x", START_MS + step * 60_000) for step in range(3)])
    delete_records(sql, "expired", 1)
    for start, warns in [(START_MS, True), (START_MS + 120_000, False), ("earliest", False)]:
        done = sql.run("SELECT count(*) FROM expired", "--every", "1m", "--from", str(start), "--count", "1")
        assert ("may lack deleted records" in done.stderr) == warns


def test_a_step_waits_for_a_transaction_that_holds_back_a_latest_table(sql, folder):
    sql.fill("checked", [Record("a", "x")])
    sql.fill("blocked", [Record("b", "x")])
    producer = Producer({**client_settings(sql.node), "transactional.id": "blocked"})
    producer.init_transactions()
    producer.begin_transaction()
    sql.send("blocked", [Record("a", "x")], producer)

    errors = folder / "errors"
    arguments = sql.command('SELECT count(*) AS n FROM checked JOIN "blocked@latest" USING (_key)', "--every", "1m",
                            "--from", "earliest", "-n", "1", "--json")
    with errors.open("w") as file, subprocess.Popen(arguments, stdout=subprocess.PIPE, stderr=file, text=True) as query:
        try:
            wait_for("the warning", lambda: query.poll() is not None or "an open transaction" in errors.read_text())
            producer.commit_transaction()
            assert query.communicate(timeout=50)[0] == '{"n":1}\n'
        finally:
            query.kill()


def test_a_step_runs_after_its_delay_and_warns_of_slower_records(sql, folder):
    sql.fill("slow", [Record(None, "x")])
    errors = folder / "errors"
    arguments = sql.command("SELECT :end AS e FROM (SELECT count(*) FROM slow)", "--every", "200ms", "--delay", "2s",
                            "--json")
    with errors.open("w") as file, subprocess.Popen(arguments, stdout=subprocess.PIPE, stderr=file, text=True) as query:
        try:
            end_ms = json.loads(query.stdout.readline())["e"]
            assert time.time() * 1000 >= end_ms + 2_000
            sql.send("slow", [Record(None, "x", end_ms - 1)])
            wait_for("the warning", lambda: "raise --delay" in errors.read_text())
        finally:
            query.kill()


def test_a_query_of_the_past_has_the_time_of_each_step(sql):
    sql.fill("quiet", [Record(None, "x"), Record(None, "x", START_MS + 600_000)])
    text = "SELECT unixepoch('now') * 1000 FROM (SELECT count(*) AS n FROM quiet) WHERE n = 0 AND :end / 60000 % 10 = 5"
    assert sql.rows(text, "--every", "1m", "--from", "earliest", "--count", "1") == [(START_MS + 300_000,)]


def test_earliest_includes_a_first_record_from_the_future(sql):
    sql.fill("skewed", [Record(None, "x"), Record(None, "x", int(time.time() * 1000) + 1_800_000, 1)], 2)
    assert sql.rows("SELECT count(*) FROM skewed", "--every", "1m", "--from", "earliest", "--count", "1") == [(2,)]


def test_records_before_the_start_decide_no_type(sql):
    records = [Record(None, '{"n": "old"}')] * 600 + [Record(None, '{"n": 1}', START_MS + 60_000)] * 501
    sql.fill("retyped", [*records, Record(None, '{"n": 1}', START_MS + 120_000)])
    assert sql.rows("SELECT sum(n) FROM retyped WHERE n > 0", "--every", "1m", "--from", str(START_MS + 60_000),
                    "--count", "1") == [(501,)]


def test_earliest_is_the_first_record(sql, judge):
    assert sql.rows("SELECT :start FROM (SELECT count(*) FROM bid)", "--every", "1m", "--from", "earliest",
                    "--count", "1") == [(START_MS,)]


def written(sql, topic):
    arguments = [VLTAVA, "consume", topic, "--no-wait", "-b", sql.node.address]
    lines = subprocess.run(arguments, capture_output=True, text=True, check=True).stdout.splitlines()
    return [json.loads(line) for line in lines]


def stop_after(worker, name, time_ms):
    """Stops a connector once its stored position is after this time, and returns its offsets."""
    path = f"/connectors/{name}/offsets"
    wait_for("the position",
             lambda: any(it["offset"]["end_ms"] > time_ms for it in worker.call("GET", path)["offsets"]))
    worker.call("PUT", f"/connectors/{name}/stop")
    worker.wait_for_states(name, "STOPPED")
    return worker.call("GET", path)


def test_a_longer_step_keeps_the_reported_records_in_its_window(sql, folder):
    sql.fill("ticks", [Record(None, "x", START_MS + it * 1_000) for it in range(20)])
    with Worker(folder, sql.node, "longer", WORKER_SETTINGS) as worker:
        create = ["SELECT count(*) AS n, sum(_new) AS fresh FROM ticks HAVING n > 1", "--from", "earliest",
                  "--into", "longer", "--connect-url", worker.url]
        assert sql.run(*create, "--every", "1s").returncode == 0
        offsets = stop_after(worker, "longer", START_MS + 20_000)
        offsets["offsets"][0]["offset"].update({"end_ms": START_MS + 15_000, "ticks/0": "15-15"})
        worker.call("PATCH", "/connectors/longer/offsets", offsets)

        assert sql.run(*create, "--every", "20s", "--replace").returncode == 0
        worker.call("PUT", "/connectors/longer/resume")
        wait_for("the row", lambda: written(sql, "longer"))
        assert written(sql, "longer") == [{"n": 20, "fresh": 5}]


@pytest.mark.skipif(sys.platform != "linux", reason="needs the names of threads")
def test_a_pause_stops_a_step_that_does_not_end(sql, folder):
    def is_running():
        threads = subprocess.run(["ps", "-L", "-o", "comm", str(worker.process.pid)], capture_output=True, check=True)
        return b"sql-query" in threads.stdout

    endless = "WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r) SELECT count(*) FROM r"
    with Worker(folder, sql.node, "paused", WORKER_SETTINGS) as worker:
        assert sql.run(endless, "--every", "200ms", "--into", "paused", "--connect-url", worker.url).returncode == 0
        wait_for("the position", lambda: worker.call("GET", "/connectors/paused/offsets")["offsets"])
        worker.call("PUT", "/connectors/paused/pause")
        wait_for("the end of the run", lambda: not is_running())
        worker.call("PUT", "/connectors/paused/resume")
        wait_for("the next run", is_running)


def test_the_remedy_for_deleted_input_neither_skips_nor_repeats(sql, folder):
    def send(number, partition):
        now_ms = int(time.time() * 1000)
        sql.send("trimmed", [Record(None, to_json({"n": number}), now_ms, partition)])
        return now_ms

    def remedy():
        tasks = worker.call("GET", "/connectors/kept/status")["tasks"]
        return re.search(r"with (\{.*\}) in the file", "".join(it.get("trace") or "" for it in tasks))

    create_topic(sql.node, "trimmed", 2)
    first_ms = send(1, 1)
    with Worker(folder, sql.node, "kept", WORKER_SETTINGS) as worker:
        assert sql.run("SELECT n FROM trimmed", "--every", "200ms", "--from", "earliest", "--into", "kept",
                       "--connect-url", worker.url).returncode == 0
        stop_after(worker, "kept", first_ms)
        send(2, 0)
        send(3, 1)
        delete_records(sql, "trimmed", 1)
        worker.call("PUT", "/connectors/kept/resume")

        offsets = json.loads(wait_for("the remedy", remedy)[1])
        stop_after(worker, "kept", first_ms)
        worker.call("PATCH", "/connectors/kept/offsets", offsets)
        worker.call("PUT", "/connectors/kept/resume")
        wait_for("the last row", lambda: {"n": 3} in written(sql, "kept"))
        assert sorted(it["n"] for it in written(sql, "kept")) == [1, 3]


@pytest.mark.parametrize("is_exactly_once", [True, False], ids=["exactly-once", "at-least-once"])
def test_a_connector_reports_each_record_under_kills(sql, folder, is_exactly_once):
    name = f"events-{int(is_exactly_once)}"
    chance = random.Random(SEED)
    sent = []

    def send():
        # Timestamps are punctual, late or in the future. Only the first record has the field `rare`.
        now_ms = int(time.time() * 1000)
        numbers = range(len(sent), len(sent) + 700)
        sent.extend(numbers)
        sql.send(name, [Record("k", to_json({"n": it, **({} if it else {"rare": 1})}),
                               now_ms + chance.choice([0, 0, -300, -60_000, 600_000]), chance.randrange(2))
                        for it in numbers])

    def results():
        return Counter(it["n"] for it in written(sql, f"{name}-out"))

    def catch_up():
        return wait_for("all results", results, until=lambda found: len(found) == len(sent))

    create_topic(sql.node, name, 2)
    create_topic(sql.node, f"{name}-out")
    settings = {**WORKER_SETTINGS, "exactly.once.source.support": "enabled" if is_exactly_once else "disabled"}
    with Worker(folder, sql.node, name, settings) as worker:
        create = [f'SELECT _key, n, rare FROM "{name}" WHERE _new', "--every", "200ms", "--window", "1s",
                  "--into", f"{name}-out", "--name", name, "--connect-url", worker.url]
        assert sql.run(*create).returncode == 0
        assert "--replace" in sql.error(*create)
        wait_for("the first position", lambda: worker.call("GET", f"/connectors/{name}/offsets")["offsets"])
        send()
        catch_up()
        wait_for("the stored fields", lambda: "rare" in json.dumps(worker.call("GET", f"/connectors/{name}/offsets")))

        for _ in range(KILLS):
            send()
            time.sleep(chance.uniform(0.9, 1.6))
            worker.kill()
            send()
            worker.start()
            worker.wait_for_states(name, "RUNNING", "RUNNING")
        command(sql.node, "topics", "alter", name, "--partitions", "3")
        sent.append(len(sent))
        wait_for("the new partition", lambda: len(sql.producer.list_topics(name).topics[name].partitions) == 3)
        sql.send(name, [Record("k", to_json({"n": sent[-1]}), START_MS, 2)])

        found = catch_up()
        assert set(found) == set(sent)
        assert not is_exactly_once or set(found.values()) == {1}


def test_a_connector_shows_each_current_warning_and_keeps_its_keys(sql, folder):
    def warnings(name="warned"):
        return json.dumps(worker.request("GET", f"/connectors/{name}/status").body)

    sql.fill("stuck", [Record(None, "x")])
    producer = Producer({**client_settings(sql.node), "transactional.id": "stuck", "transaction.timeout.ms": 600_000})
    producer.init_transactions()
    producer.begin_transaction()
    sql.send("stuck", [Record(None, "x")], producer)

    create_topic(sql.node, "unwritten")
    with Worker(folder, sql.node, "warnings", WORKER_SETTINGS) as worker:
        assert sql.run("SELECT _value FROM stuck", "--every", "1s", "--from", "earliest", "--into", "late",
                       "--connect-url", worker.url).returncode == 0
        flags = ["--every", "200ms", "--into", "warned", "--connect-url", worker.url]
        assert "waits for its first record" in sql.run("SELECT n FROM unwritten", "--text", "typo", *flags).stderr
        assert "warned" in sql.producer.list_topics().topics
        assert "from" in worker.call("GET", "/connectors/warned/config")
        wait_for("the warning", lambda: "waits for its first record" in warnings())

        # The run that has warned fails, and another one finds the record.
        command(sql.node, "topics", "delete", "unwritten", "--yes")
        wait_for("the failure", lambda: "last_failure" in warnings())
        assert "waits for its first record" not in warnings()
        create_topic(sql.node, "unwritten")
        wait_for("the warning again", lambda: "waits for its first record" in warnings())
        sql.send("unwritten", [Record(None, '{"n": 1}')])
        wait_for("only the next warning", warnings, until=lambda it: "no table has a field" in it and "waits" not in it)

        path = "/connectors/warned/config"
        changed = worker.call("PUT", path, {**worker.call("GET", path), "consumer.override.client.id": "own"})
        assert "consumer.override.client.id" not in changed.get("warnings", {})
        assert sql.run("SELECT n + 1 FROM unwritten", *flags, "--replace").returncode == 0
        assert worker.call("GET", path)["consumer.override.client.id"] == "own"
        command(sql.node, "sql", "SELECT n + 2 FROM unwritten", *flags, "--replace",
                "-X", f"schema.registry.url={sql.registry}/other")
        assert worker.call("GET", path)["schema.registry.url"] == sql.registry

        wait_for("the condition", lambda: warnings("late"), until=lambda it: "task-degraded" in it and "an open" in it)
        wait_for("its cause", lambda: "fallen behind, because the query waits for an open" in warnings("late"))
        producer.abort_transaction()
        wait_for("its end", lambda: warnings("late"),
                 until=lambda it: "task-degraded" not in it and "an open" not in it)
