"""Copies generated MongoDB collections through the source and the sink, and kills the worker and the database.

With `--long`, the replica set has three members and there are more rounds.
"""

import contextlib
import json
import re
import subprocess
import threading
import time
from collections.abc import Iterator
from typing import Any

from pymongo.errors import PyMongoError

from connect.servers import Worker
from harness.environment import IS_LONG, ROOT
from harness.expectations import expect
from harness.ports import reserve_port
from harness.topics import Reader, command, create_topic
from harness.waiting import outlasting, wait_for
from mongo.mongo_edges import EDGES, LONG_EDGES
from mongo.mongo_rig import BY_KEY, BYTES, COPY, EVENTS, PARTITIONS, SEED, TASKS, TOMBSTONES, Rig
from mongo.mongo_server import (
    COMMON,
    DEPRECATED,
    PACKAGE,
    RARE,
    STRINGS,
    Generator,
    Mongod,
    connect,
    offset,
    raw,
    sharded_cluster,
    stop,
)

SESSIONS = {"session.timeout.ms": outlasting(3000), "heartbeat.interval.ms": 300}
SETTINGS = {**STRINGS, **SESSIONS, **{f"consumer.{key}": value for key, value in SESSIONS.items()},
            "consumer.isolation.level": "read_committed", "offset.flush.interval.ms": 300,
            "vltava.task.restart.backoff.ms": 200, "vltava.task.restart.backoff.max.ms": 1000}


@contextlib.contextmanager
def write_load(generator: Generator, collection: Any) -> Iterator[None]:
    done = threading.Event()

    def write() -> None:
        while not done.wait(0.1):
            with contextlib.suppress(PyMongoError):
                generator.changes(collection, 6)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def copy_equals_the_source_under_kills(rig: Rig) -> None:
    """It runs the configurations of the manual, and the events in the default JSON and in BSON.

    The copies that get whole documents have the source's unique index.
    """
    orders, generator = rig.mongo.client.shop.orders, Generator(SEED, COMMON + RARE)
    for collection in [orders, rig.mongo.client.copy.orders, rig.mongo.client.copy.bson]:
        collection.create_index("seat", unique=True, sparse=True)
    orders.insert_one(generator.every_value("copied"))
    generator.changes(orders, 30)
    create_topic(rig.node, "mongo.shop.orders", PARTITIONS)
    page = (ROOT / "docs/reference/connectors/mongodb.md").read_text()
    for text in re.findall(r"```json\n(.*?)```", page, re.DOTALL):
        example = json.loads(text)
        rig.worker.create(example["name"], example["config"] | TASKS | {"connection.uri": rig.mongo.uri})
    rig.source("json", "orders", COPY, PARTITIONS)
    rig.sink("json", EVENTS | TASKS)
    bson = {"output.format.key": "bson", "output.format.value": "bson", "change.stream.full.document": "updateLookup"}
    rig.source("bson", "orders", COPY | BYTES | bson, PARTITIONS)
    rig.sink("bson", EVENTS | BYTES | TASKS)
    orders.insert_one(generator.every_value("streamed"))
    for number in range(10 if IS_LONG else 2):
        with write_load(generator, orders):
            time.sleep(0.3 + generator.random.random())
            victim = rig.mongo.primary() if number % 2 else rig.worker
            victim.kill()
            victim.start()
        rig.mongo.primary()
        generator.changes(orders, 20)
        for name in ["orders", "json", "bson"]:
            rig.wait_for_copy("orders", name)


def rotated_unique_values_converge_and_a_lasting_duplicate_changes_nothing(rig: Rig) -> None:
    """Each document waits for the next one, which is mostly in the other task."""
    seats, copy = rig.mongo.client.shop.seats, rig.mongo.client.copy.seats
    copy.create_index("seat", unique=True, sparse=True)
    seats.insert_many({"_id": it, "seat": it} for it in range(9))
    rig.source("seats", "seats", COPY | TOMBSTONES, PARTITIONS)
    rig.sink("seats", BY_KEY | TASKS)
    rig.wait_for_copy("seats", "seats")
    seats.update_many({"seat": {"$exists": True}}, [{"$set": {"seat": {"$mod": [{"$add": ["$seat", 1]}, 9]}}}])
    rig.wait_for_copy("seats", "seats")
    expect("FAILED" not in rig.status("seats-sink"), rig.status("seats-sink"))
    before = rig.mongo.dump("copy", "seats")
    # Without the stop, a task with the former configuration could still get the next record.
    stop(rig.worker, "seats-sink")
    rig.worker.call("PATCH", "/connectors/seats-sink/config",
                    {"duplicate.key.timeout.ms": 2000, "errors.tolerance": "all"})
    rig.worker.call("PUT", "/connectors/seats-sink/resume")
    rig.worker.wait_for_states("seats-sink", "RUNNING", "RUNNING", "RUNNING")
    seats.update_one({"_id": 0}, {"$set": {"seat": 5}})
    rig.wait_for_status("seats-sink", "skipped_records")
    expect(rig.mongo.dump("copy", "seats") == before, "the rejected document was not restored")


def lasting_duplicate_keeps_the_id_of_a_business_key(rig: Rig) -> None:
    """The sink does not delete the document to make way, because the upsert would give it a new `_id`."""
    source, copy = rig.mongo.client.shop.desks, rig.mongo.client.copy.desks
    copy.create_index("desk", unique=True)
    copy.insert_many([{"_id": "mine", "name": "a", "desk": 1}, {"_id": "other", "name": "b", "desk": 2}])
    source.insert_one({"name": "a", "desk": 2})
    rig.source("desks", "desks", COPY | {"publish.full.document.only": True})
    with copy.watch() as changes:
        rig.sink("desks", {
            "document.id.strategy": f"{PACKAGE}.sink.processor.id.strategy.PartialValueStrategy",
            "writemodel.strategy": f"{PACKAGE}.sink.writemodel.strategy.ReplaceOneBusinessKeyStrategy",
            "value.projection.type": "AllowList", "value.projection.list": "name",
            "document.id.strategy.overwrite.existing": True, "duplicate.key.timeout.ms": 2000,
            "errors.tolerance": "all"})
        rig.wait_for_status("desks-sink", "skipped_records")
        copy.insert_one({"_id": "end", "desk": 3})
        expect(changes.next()["documentKey"] == {"_id": "end"}, "the sink deleted the document")


def later_copy_existing_is_reported(rig: Rig) -> None:
    rig.mongo.client.shop.late.insert_one({"_id": "existing"})
    rig.source("late", "late", {})
    rig.worker.call("PATCH", "/connectors/late/config", COPY)
    rig.wait_for_status("late", "the existing documents have no records")


def replaced_things_are_reported(rig: Rig) -> None:
    """A collection is missing and then selected differently, its topic is recreated, and its copy is dropped."""
    events, copy = rig.mongo.client.shop.events, rig.mongo.client.copy.events
    rig.source("events", "events", COPY | {"publish.full.document.only": True})
    rig.wait_for_status("events", "finds no collection for shop.events")
    events.insert_one({"day": 1})
    wait_for("the end of the warning", lambda: "finds no collection" not in rig.status("events"))
    by_position = {"document.id.strategy": f"{PACKAGE}.sink.processor.id.strategy.KafkaMetaDataStrategy",
                   "document.id.strategy.overwrite.existing": True, "errors.tolerance": "all"}
    rig.sink("events", by_position)
    wait_for("the first document", copy.find_one)
    for name in ["events", "events-sink"]:
        stop(rig.worker, name)
    command(rig.node, "topics", "delete", "events")
    create_topic(rig.node, "events")
    events.insert_one({"day": 2})
    rig.worker.call("PATCH", "/connectors/events/config", {"pipeline": "[{$match: {}}]"})
    for name, text in [("events", "have changed since the copy"), ("events-sink", "behavior.on.reused.offset")]:
        rig.worker.call("PUT", f"/connectors/{name}/resume")
        rig.wait_for_status(name, text)
    expect(copy.distinct("day") == [1], "the old document was replaced")
    rig.sink("events-again", BY_KEY | {"topics": "events", "collection": "again"})
    wait_for("the sink's offset", lambda: offset(rig.worker, "events-again-sink") == {"kafka_offset": 1})
    stop(rig.worker, "events-again-sink")
    rig.mongo.client.copy.again.drop()
    events.insert_one({"day": 3})
    rig.worker.call("PUT", "/connectors/events-again-sink/resume")
    rig.wait_for_status("events-again-sink", "copy.again (replaced)")


def copy_through_mongos_equals_the_source(rig: Rig) -> None:
    with sharded_cluster(rig.node.folder) as mongo:
        rig = Rig(rig.node, mongo, rig.worker)
        for name, key in [("shop.hashed", "_id"), ("copy.hashed", "_id"), ("shop.regions", "at.region")]:
            mongo.client.admin.command("shardCollection", name, key={key: "hashed"})
        shop, generator = mongo.client.shop, Generator(SEED, COMMON)
        generator.changes(shop.hashed, 30)
        shop.regions.insert_many([{"_id": 1, "at": {"region": "a"}}, {"_id": 2}])
        rig.source("hashed", "hashed", COPY | TOMBSTONES, PARTITIONS)
        rig.sink("hashed", BY_KEY | TASKS)
        rig.source("regions", "regions", COPY | TOMBSTONES)
        rig.sink("regions", BY_KEY)
        rig.wait_for_copy("hashed", "hashed")
        rig.values("regions", 2)
        generator.changes(shop.hashed, 30)
        shop.hashed.delete_many({"_id": {"$in": generator.ids[:6]}})
        shop.regions.delete_many({})
        rig.values("regions", 4)
        with Reader(rig.node, "regions") as reader:
            keys = {it.key for it in reader.read_to_end()}
        expect(len(keys) == 2, f"the copy and the stream have different keys: {keys}")
        for name in ["hashed", "regions"]:
            rig.wait_for_copy(name, name)
            expect("last_failure" not in rig.status(f"{name}-sink"), rig.status(f"{name}-sink"))


def interrupted_copy_reports_deletes(rig: Rig) -> None:
    items = rig.mongo.client.shop.items
    items.insert_many({"_id": it, "old": DEPRECATED} for it in range(20))
    formatter = {"output.json.formatter": f"{PACKAGE}.source.json.formatter.ExtendedJson"}
    with rig.failing("getMore", {"skip": 1}, errorCode=43, namespace="shop.items"):
        rig.source("items", "items", COPY | formatter | {"batch.size": 5})
        expect(len(rig.values("items", 5)) == 5, "the copy was not interrupted")
        rig.worker.kill()
    items.delete_one({"_id": 0})
    rig.worker.start()
    rig.sink("items", EVENTS)
    rig.wait_for_copy("items", "items")


def replayed_events_converge(rig: Rig) -> None:
    """The sink replays from each offset, so an update meets a document whose shape has changed since."""
    shapes = rig.mongo.client.shop.shapes
    rig.source("shapes", "shapes", {})
    shapes.insert_one({"_id": 1, "a": {"b": 1}, "n": 0, "padding": "x" * 200})
    for update in [{"a.b": 2, "n": 1}, {"a": 5}]:
        shapes.update_one({"_id": 1}, {"$set": update})
    rig.sink("shapes", EVENTS)
    for start in range(3):
        rig.wait_for_copy("shapes", "shapes")
        stop(rig.worker, "shapes-sink")
        entry = {"partition": {"kafka_topic": "shapes", "kafka_partition": 0}, "offset": {"kafka_offset": start}}
        rig.worker.call("PATCH", "/connectors/shapes-sink/offsets", {"offsets": [entry]})
        rig.worker.call("PUT", "/connectors/shapes-sink/resume")


def stream_continues_after_a_drop(rig: Rig) -> None:
    dropped = rig.mongo.client.shop.dropped
    rig.source("all", "dropped", {})
    rig.source("inserts", "dropped", {"pipeline": "[{$match: {'operationType': /^ins/}}]"})
    for _ in range(2):
        dropped.insert_one({})
        dropped.drop()
    for topic, expected in [("all", ["insert", "drop"] * 2), ("inserts", ["insert"] * 2)]:
        found = [json.loads(it)["operationType"] for it in rig.values(topic, len(expected))]
        expect(found == expected, f"{topic} has {found}")


def replaced_collection_is_reported_whatever_the_pipeline_hides(rig: Rig) -> None:
    """`$out` renames a new collection over the old one. Each source sees that differently."""
    shop = rig.mongo.client.shop
    shop.prices.insert_one({})
    changes = {"pipeline": "[{$match: {operationType: 'insert', 'ns.coll': 'prices'}}]"}
    sources = {"one": {}, "one-filtered": changes, "whole": {"collection": ""},
               "whole-filtered": changes | {"collection": ""}, "stopped": {"connector.class": "mongodb-source"}}
    for name, keys in sources.items():
        rig.source(name, "prices", dict(keys))
    shop.unrelated.insert_one({})
    shop.unrelated.drop()
    shop.staged.insert_one({})
    shop.staged.aggregate([{"$out": "prices"}])
    for name in sources:
        rig.wait_for_status(name, "shop.prices (replaced)")
        expect("unrelated (replaced)" not in rig.status(name), rig.status(name))
    rig.wait_for_status("stopped", "continues after `vltava connect dismiss stopped`")
    rig.worker.call("DELETE", "/connectors/stopped/differences")
    shop.prices.insert_one({"after": "the dismissal"})
    wait_for("the next event", lambda: "the dismissal" in str(rig.values("stopped", 1)))


def bad_records_stop_the_task_or_go_to_the_queue(rig: Rig) -> None:
    rig.mongo.client.shop.bad.insert_many([{"_id": 1, "u": 1}, {"_id": 2, "u": raw(b"\x02s\0\x02\0\0\0\xff\0")},
                                           {"_id": 3, "u": 1}, {"_id": 4, "u": 4}])
    create_topic(rig.node, "queue")
    tolerant = {"errors.tolerance": "all", "errors.deadletterqueue.topic.name": "queue"}
    rig.source("strict", "bad", COPY)
    rig.worker.wait_for_states("strict", "RUNNING", "FAILED")
    rig.source("bad", "bad", COPY | tolerant)
    rig.mongo.client.copy.bad.create_index("u", unique=True)
    rig.sink("bad", EVENTS | {"duplicate.key.timeout.ms": 500})
    wait_for("the failure of the sink", lambda: "E11000" in rig.status("bad-sink"))
    rig.worker.call("PATCH", "/connectors/bad-sink/config", tolerant)
    wait_for("the valid documents", lambda: rig.mongo.client.copy.bad.distinct("_id") == [1, 4])
    first, second = rig.values("queue", 2)
    expect(b"\xff" in bytes.fromhex(first.decode()) and json.loads(second)["documentKey"] == {"_id": 3},
           "wrong letters")


def record_changes_only_its_own_document(rig: Rig) -> None:
    """Neither a part of a business key nor a query operator matches another document."""
    values = [{"tenant": 1, "order": "a"}, {"tenant": 1}, {"tenant": 1, "order": re.compile(".")},
              {"tenant": 1, "order": "b", "$set": {"x": 1}}, {"tenant": 1, "order": "c"}]
    rig.mongo.client.shop.keys.insert_many(values)
    rig.source("keys", "keys", COPY | {"publish.full.document.only": True})
    rig.sink("keys", {
        "document.id.strategy": f"{PACKAGE}.sink.processor.id.strategy.PartialValueStrategy",
        "writemodel.strategy": f"{PACKAGE}.sink.writemodel.strategy.ReplaceOneBusinessKeyStrategy",
        "value.projection.type": "AllowList", "value.projection.list": "tenant,order",
        "document.id.strategy.overwrite.existing": True, "mongo.errors.tolerance": "data"})
    wait_for("the sink's offset", lambda: offset(rig.worker, "keys-sink") == {"kafka_offset": len(values)})
    expected = list(rig.mongo.client.shop.keys.find({"order": {"$exists": True}}, {"_id": 0}))
    found = list(rig.mongo.client.copy.keys.find({}, {"_id": 0}))
    expect(found == expected, f"the copy has {found}")


def retry_does_not_duplicate_documents(rig: Rig) -> None:
    rig.mongo.client.shop.retried.insert_many({"n": it} for it in range(5))
    rig.source("retried", "retried", COPY | {"publish.full.document.only": True})
    with rig.failing("update", {"times": 3}, writeConcernError={"code": 64, "errmsg": "timed out"}):
        rig.sink("retried", {"document.id.strategy.overwrite.existing": True, "max.batch.size": 2})
        wait_for("the sink's offset", lambda: offset(rig.worker, "retried-sink") == {"kafka_offset": 5})
    found = sorted(it["n"] for it in rig.mongo.client.copy.retried.find())
    expect(found == list(range(5)), f"the copy has {found}")


def expired_token_stops_the_task_or_goes_to_the_queue(rig: Rig) -> None:
    client = rig.mongo.client
    rig.source("quiet", "quiet", {"poll.await.time.ms": 100})
    first = offset(rig.worker, "quiet")
    client.shop.other.insert_one({})
    wait_for("the offset of a quiet collection to move", lambda: offset(rig.worker, "quiet") != first)
    stop(rig.worker, "quiet")
    lost = client.shop.command("insert", "quiet", documents=[{"_id": "lost"}])["operationTime"]

    def has_expired() -> bool:
        client.shop.other.insert_many({"filler": bytes(250_000)} for _ in range(8))
        time.sleep(0.5)
        return bool(client.local["oplog.rs"].find_one()["ts"] > lost)

    wait_for("the truncation of the oplog", has_expired)
    client.shop.quiet.insert_one({"_id": "next"})
    rig.worker.call("PUT", "/connectors/quiet/resume")
    rig.worker.wait_for_states("quiet", "RUNNING", "FAILED")
    expect("has left the oplog" in rig.status("quiet"), rig.status("quiet"))
    create_topic(rig.node, "gaps")
    rig.worker.call("PATCH", "/connectors/quiet/config",
                    {"mongo.errors.tolerance": "all", "mongo.errors.deadletterqueue.topic.name": "gaps"})
    expect(b"were skipped" in rig.values("gaps", 1)[0], "the queue lacks the gap")
    wait_for("the warning", lambda: "were skipped" in rig.status("quiet"))
    expect(b"next" in rig.values("quiet", 1)[0], "the stream did not continue")


def exactly_once_has_each_event_once(rig: Rig) -> None:
    settings = SETTINGS | {"exactly.once.source.support": "enabled"}
    once = rig.mongo.client.shop.once
    with Worker(rig.node.folder, rig.node, "once", settings, "once-worker") as worker:
        Rig(rig.node, rig.mongo, worker).source("once", "once", {"exactly.once.support": "required", "batch.size": 2})
        start = rig.mongo.client.shop.command("insert", "once", documents=[{}])["operationTime"]
        with write_load(Generator(SEED, COMMON), once):
            for _ in range(5):
                time.sleep(1)
                worker.kill()
                worker.start()
        with once.watch(start_at_operation_time=start) as stream:
            expected = [it["_id"]["_data"] for it in iter(stream.try_next, None)]
        found = [json.loads(it)["_id"]["_data"] for it in rig.values("once", len(expected))]
        first = next((pair for pair in zip(found, expected, strict=False) if pair[0] != pair[1]), None)
        expect(found == expected, f"{len(found)} events for {len(expected)}; the first difference is {first}")


def tls_and_passwords_are_checked(rig: Rig) -> None:
    folder = rig.node.folder / "certificates"
    folder.mkdir()
    script = """key="-x509 -newkey rsa:2048 -nodes"
        openssl req $key -subj /CN=ca -keyout ca.key -out ca.pem
        openssl req $key -subj /CN=db -keyout db.key -out db.crt -CA ca.pem -CAkey ca.key \
            -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE
        cat db.key db.crt >db.pem
        openssl pkcs12 -export -in db.pem -out db.p12 -passout pass:store"""
    subprocess.run(["sh", "-ec", script], cwd=folder, check=True, capture_output=True)
    with Mongod(folder, "secured", "--auth", "--tlsMode=requireTLS", "--tlsCertificateKeyFile=db.pem",
                "--tlsCAFile=ca.pem") as server:
        address = f"{server.address}/?tls=true"
        files = f"&tlsCAFile={folder}/ca.pem&tlsCertificateKeyFile={folder}/db.pem"
        with connect(f"mongodb://{address}{files}") as client:
            client.admin.command("createUser", "app", pwd="hunter2", roles=["root"])
        stores = {"connection.ssl.truststore": f"{folder}/ca.pem", "connection.ssl.keystore": f"{folder}/db.p12",
                  "connection.ssl.keystorePassword": "store"}
        for kind, uri, keys, problem in [
            ("Sink", f"app:hunter2@{address}{files}&socketTimeoutMS=60000", {}, '"error_count": 0'),
            ("Sink", f"app:hunter2@{address}", stores, '"error_count": 0'),
            ("Sink", f"app:hunter3@{address}", stores, "check the user"),
            ("Sink", f"app:hunter2@{address}&serverSelectionTimeoutMS={outlasting(3000)}", {}, "UnknownIssuer"),
            ("Source", f"app:hunter2@{address}", stores, "rs.initiate()"),
        ]:
            config = rig.mongo.connector(kind, "a") | keys | {"name": "a", "topics": "a",
                                                              "connection.uri": f"mongodb://{uri}"}
            result = rig.worker.call("PUT", f"/connector-plugins/Mongo{kind}Connector/config/validate", config)
            errors = [error for it in result["configs"] for error in it["value"]["errors"]]
            expect(problem in json.dumps(result) and "hunter" not in str(errors), f"{uri}: {errors}")
        # The SQL connectors also take certificates from a URL. They read them before they connect to this closed port.
        closed = f"127.0.0.1:{reserve_port()}/a?user=a&sslmode=verify-ca"
        for name, option in [("postgresql", "sslrootcert"), ("mysql", "serverSslCert")]:
            config = {"connector.class": "JdbcSourceConnector", "mode": "bulk", "topic.prefix": "a",
                      "connection.url": f"jdbc:{name}://{closed}&{option}={folder}/ca.pem"}
            response = rig.worker.request("PUT", "/connectors/sql/config", config)
            expect("refused" in str(response.body), f"{name}: {response.body}")


CHECKS = [*EDGES, copy_equals_the_source_under_kills, interrupted_copy_reports_deletes, replayed_events_converge,
          stream_continues_after_a_drop, bad_records_stop_the_task_or_go_to_the_queue,
          record_changes_only_its_own_document, retry_does_not_duplicate_documents,
          rotated_unique_values_converge_and_a_lasting_duplicate_changes_nothing, replaced_things_are_reported,
          lasting_duplicate_keeps_the_id_of_a_business_key, later_copy_existing_is_reported,
          replaced_collection_is_reported_whatever_the_pipeline_hides, copy_through_mongos_equals_the_source,
          *([exactly_once_has_each_event_once, tls_and_passwords_are_checked, *LONG_EDGES] if IS_LONG else []),
          expired_token_stops_the_task_or_goes_to_the_queue]
