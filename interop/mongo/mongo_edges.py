"""Checks of unusual documents and configurations: the copy equals the source, or the task reports why it does not."""

import json
import signal
import time

import bson

from connect.servers import Worker
from harness.expectations import expect
from harness.waiting import outlasting, wait_for
from mongo.mongo_proxy import DelayingProxy
from mongo.mongo_rig import COPY, DOCUMENTS, EVENTS, Rig
from mongo.mongo_server import DEPRECATED, PACKAGE, STRINGS, offset, raw, replica_set, stop

TOLERANT = {"errors.tolerance": "all"}
EXACT_SINK = {"connector.class": "mongodb-sink", **TOLERANT}
MODE = "inexact.copy.handling.mode"
BY_WHOLE_KEY = {"document.id.strategy": f"{PACKAGE}.sink.processor.id.strategy.FullKeyStrategy",
                "delete.on.null.values": True}


def new_oplog_is_a_gap(rig: Rig) -> None:
    """The offset is from before the initiation of the replica set, as after a restore."""
    name = {"offset.partition.name": "restored"}
    rig.source("restored", "restored", name)
    stop(rig.worker, "restored")
    # Cluster times of different replica sets compare only by their seconds.
    seconds = rig.mongo.client.admin.command("hello")["operationTime"].time
    wait_for("the next second", lambda: int(time.time()) > seconds)
    with replica_set(rig.node.folder, "restored") as mongo:
        mongo.client.shop.restored.insert_one({"_id": "next"})
        rig.worker.call("PATCH", "/connectors/restored/config", {"connection.uri": mongo.uri})
        # The oplog is readable, forbidden, or unavailable at first.
        for mode, code in [("off", 13), ("alwaysOn", 13), ({"times": 1}, 50)]:
            with Rig(rig.node, mongo, rig.worker).failing("find", mode, errorCode=code):
                stop(rig.worker, "restored")
                rig.worker.call("PUT", "/connectors/restored/resume")
                rig.wait_for_status("restored", "initiated after the token")
        rig.wait_for_status("restored", "oplog (gap)")
        rig.worker.call("PATCH", "/connectors/restored/config", TOLERANT)
        expect(b"next" in rig.values("restored", 1)[0], "the stream did not continue")
        Rig(rig.node, mongo, rig.worker).source("early", "restored", {
            "startup.mode": "timestamp", "startup.mode.timestamp.start.at.operation.time": 1000})
        expect(b"next" in rig.values("early", 1)[0], "an early start is no gap")


def changed_hosts_leave_no_gap(rig: Rig) -> None:
    rig.source("hosts", "hosts", {})
    stop(rig.worker, "hosts")
    name = rig.worker.call("GET", "/connectors/hosts/offsets")["offsets"][0]["partition"]["ns"]
    rig.mongo.client.shop.hosts.insert_one({"_id": "between"})
    uri = rig.mongo.uri.replace("127.0.0.1", "localhost")
    rig.worker.call("PATCH", "/connectors/hosts/config", {"connection.uri": uri})
    rig.worker.call("PUT", "/connectors/hosts/resume")
    rig.wait_for_status("hosts", name)
    with rig.failing("find", "alwaysOn", errorCode=13):  # The user may not read the oplog.
        rig.worker.call("PATCH", "/connectors/hosts/config", {"offset.partition.name": name})
        expect(b"between" in rig.values("hosts", 1)[0], "the stream did not resume")


def collation_selects_the_same_in_copy_and_stream(rig: Rig) -> None:
    caseless = {"locale": "en", "strength": 2}
    rig.mongo.client.shop.create_collection("caseless", collation=caseless)
    rig.mongo.client.shop.create_collection("view", viewOn="caseless", collation=caseless)
    for name, operator, keys in [("cased", "$eq", {"collation": json.dumps(caseless)}), ("caseless", "$ne", {})]:
        rig.mongo.client.shop[name].insert_one({"_id": 1, "s": "A"})
        pipeline = json.dumps([{"$match": {"fullDocument.s": {operator: "a"}}}])
        rig.source(name, name, COPY | DOCUMENTS | {"pipeline": pipeline} | keys)
        rig.mongo.client.shop[name].insert_one({"_id": 2, "s": "A"})
        found = {json.loads(it)["_id"] for it in rig.values(name, 2)}
        expect(found == {1, 2}, f"{name} has {found}")
    rig.source("view", "", COPY | {"pipeline": "[{$match: {}}]", "copy.existing.namespace.regex": "view"})
    expect(len(rig.values("view", 2)) == 2, "the view was not copied")


def unusual_documents_are_kept_or_reported(rig: Rig) -> None:
    odd = rig.mongo.client.shop.odd
    odd.insert_many([{"_id": 1, "list": [{"a.b": 1}, {"a": {"b": 2}}], "old": DEPRECATED},
                     {"_id": raw(b"\x02s\0\x02\0\0\0\xff\0")}])
    rig.source("odd", "odd", COPY | DOCUMENTS | TOLERANT | {
        "output.format.value": "schema", "output.schema.infer.value": True, "value.converter": "JsonConverter"})
    found = json.loads(rig.values("odd", 1)[0])["payload"]["list"]
    expect([it["a.b"] for it in found] == [1, None], f"the list is {found}")
    wait_for("the end of the copy", lambda: "copy" not in offset(rig.worker, "odd"))
    odd.drop()
    for text in ["DBPointer", "skipped_records", "dropped or renamed"]:
        rig.wait_for_status("odd", text)


def changed_value_warns_or_stops_the_source(rig: Rig) -> None:
    """The first event has nothing that changes, except the server's own timestamp and session id."""
    # The worker's string converter would drop the milliseconds of an event's time.
    inferred = {"output.format.value": "schema", "output.schema.infer.value": True, "value.converter": "json"}
    cases: list[tuple[str, dict[str, object], dict[str, object]]] = [
        ("value (NaN)", {"v": -float("nan")}, {}), ("value (NaN)", {"v": bson.Decimal128("sNaN")}, {}),
        ("key (NaN)", {"_id": -float("nan")}, {"output.format.value": "bson"}),
        ("value (name)", {"v": {"$date": 1}}, {}), ("value (-0)", {"v": bson.Decimal128("-0.0")}, inferred),
        ("value (subtype)", {"lsid": bson.Binary(bytes(16), 4)}, inferred),
        ("value (increment)", {"clusterTime": bson.Timestamp(1, 1)}, inferred | DOCUMENTS)]
    for number, (kind, document, keys) in enumerate(cases):
        name, exact = f"changed{number}", f"exact{number}"
        rig.source(name, name, keys)
        rig.source(exact, name, keys | TOLERANT | {"connector.class": "mongodb-source"})
        collection = rig.mongo.client.shop[name]
        with rig.mongo.client.start_session() as session, session.start_transaction():
            collection.insert_one({"a": [float("nan"), -0.0], "b": b"x", "c": bson.Decimal128("-0.1"),
                                   "d": {"$schema": 1}}, session=session)
        collection.insert_one(document)
        for connector, text, count in [(name, kind, 2), (exact, MODE, 1)]:
            rig.wait_for_status(connector, text)
            expect(len(rig.values(connector, count)) == count, f"{connector} has more records")
    rig.worker.call("PATCH", "/connectors/exact0/config", {MODE: "warn"})
    wait_for("the accepted event", lambda: rig.values("exact0", 2)[-1] == rig.values("changed0", 2)[-1])


def dotted_name_is_reported(rig: Rig) -> None:
    dots = rig.mongo.client.shop.dots
    for name, keys in [("dots", {}), ("expanded", {"change.stream.show.expanded.events": True})]:
        rig.source(name, "dots", keys)
        rig.sink(name, EVENTS)
    for name, mode in [("exact", {MODE: "strict"}), ("nested", {})]:
        rig.sink(name, EVENTS | EXACT_SINK | mode | {"topics": "dots", "topic.override.dots.collection": name})
    dots.insert_one({"a": {"b": 1}, "padding": "x" * 300})
    dots.update_one({}, {"$set": {"a.b": 2}})
    wait_for("the nested update", lambda: rig.mongo.client.copy.nested.find_one({"a.b": 2}))
    dots.update_one({}, [{"$replaceWith": {"$setField": {"field": "a.b", "input": "$$ROOT", "value": 3}}}])
    rig.wait_for_status("dots-sink", "read as a nested field")
    rig.wait_for_status("exact-sink", MODE)
    rig.wait_for_status("expanded-sink", "name has a dot")
    expect("nested field" not in rig.status("expanded-sink"), "a warning about a path that is not ambiguous")

    rig.mongo.client.shop.dotted.insert_one({"a.b": 1})
    rig.source("dotted", "dotted", COPY | DOCUMENTS)
    updates = {"writemodel.strategy": f"{PACKAGE}.sink.writemodel.strategy.UpdateOneTimestampsStrategy"}
    rig.sink("dotted", EXACT_SINK | updates)
    rig.wait_for_status("dotted-sink", f"replace the document instead. To accept this, set `{MODE}=warn`")


def wrong_sink_configuration_is_reported(rig: Rig) -> None:
    rig.mongo.client.shop.wrong.insert_one({"_id": None, "tenant": 1, "home": {"city": "x"}})
    rig.source("wrong", "wrong", COPY | DOCUMENTS)
    partial = {"document.id.strategy": f"{PACKAGE}.sink.processor.id.strategy.PartialValueStrategy",
               "value.projection.type": "AllowList", "document.id.strategy.overwrite.existing": True}
    cases: list[tuple[str, dict[str, object], str]] = [
        ("concern", {**TOLERANT, "connection.uri": f"{rig.mongo.uri}&w=99"}, "FailedToParse"),
        ("namespace", {**TOLERANT, "collection": "a$b"}, "a$b"),
        ("null", {}, "written to one document"),
        ("wildcard", partial | {"value.projection.list": "*"}, "home.**"),
        ("exact-null", {**EXACT_SINK}, MODE),
        ("exact-id", EXACT_SINK | BY_WHOLE_KEY, "its tombstone would miss it"),
        ("partial", partial | {"value.projection.list": "tenant,home"}, "home.**")]
    for name, keys, _ in cases:
        rig.sink(name, keys | {"topics": "wrong"})
    rig.sink("wrong", partial | {"value.projection.list": "tenant,home,home.**"})
    for name, _, text in cases:
        rig.wait_for_status(f"{name}-sink", text)
    wait_for("the whole id", lambda: rig.mongo.client.copy.wrong.find_one({"_id.home.city": "x"}))


def stalled_write_does_not_replace_a_newer_document(rig: Rig) -> None:
    """The server delays a command of a task, which a new task replaces."""
    client = rig.mongo.client

    def is_running() -> bool:
        return any(client.admin.aggregate([{"$currentOp": {}}, {"$match": {"command.update": "stalled"}}]))

    rig.source("stalled", "stalled", DOCUMENTS)
    rig.sink("stalled", {})
    rig.wait_for_copy("stalled", "stalled")
    with rig.failing("update", {"times": 1}, blockConnection=True, blockTimeMS=15_000):
        client.shop.stalled.insert_one({"_id": 1, "n": 1})
        wait_for("the delayed command", is_running)
        rig.worker.kill()
        client.shop.stalled.replace_one({"_id": 1}, {"n": 2})
        rig.worker.start()
        wait_for("the end of the command", lambda: not is_running())
    rig.wait_for_copy("stalled", "stalled")


def freeze_owner(rig: Rig, name: str, keys: dict[str, object]) -> str:
    """Freezes a worker whose first command is on the network, until another has written more. Returns its log."""
    source = rig.mongo.client.shop[name]
    rig.source(name, name, DOCUMENTS)
    source.insert_many({"_id": it, "state": "outdated"} for it in range(3))
    rig.values(name, 3)
    # The worker stays in the workers' group, so it does not abort the task when it wakes.
    settings = {**STRINGS, "session.timeout.ms": 120_000,
                "consumer.session.timeout.ms": outlasting(3000), "consumer.heartbeat.interval.ms": 300}
    with (DelayingProxy(rig.mongo.primary().port, b"outdated") as proxy,
          Worker(rig.node.folder, rig.node, name, settings, name) as former):
        Rig(rig.node, rig.mongo, former).sink(name, keys | {"connection.uri": proxy.uri, "max.batch.size": 1})
        wait_for("the first command", proxy.delayed.is_set)
        assert former.process
        former.process.send_signal(signal.SIGSTOP)
        for key in range(3):
            source.replace_one({"_id": key}, {"state": "new"})
        rig.sink(name, {})
        wait_for("the new owner's offset", lambda: offset(rig.worker, f"{name}-sink") == {"kafka_offset": 6})
        proxy.released.set()
        wait_for("the response to the late command", proxy.completed.is_set)
        former.process.send_signal(signal.SIGCONT)
        former.stop()
        return former.log.read_text()


def former_owner_does_not_replace_a_newer_document(rig: Rig) -> None:
    freeze_owner(rig, "frozen", {})
    found = [it["state"] for it in rig.mongo.client.copy.frozen.find()]
    expect(found == ["new"] * 3, f"the copy has {found}")


def former_owner_reports_a_late_insert(rig: Rig) -> None:
    log = freeze_owner(rig, "late", {
        "writemodel.strategy": f"{PACKAGE}.sink.writemodel.strategy.InsertOneDefaultStrategy",
        "document.id.strategy.overwrite.existing": True})
    count = rig.mongo.client.copy.late.count_documents({"state": "outdated"})
    expect(count == 1 and "late-0 at offset 0 (late write)" in log, f"{count} late inserts: {log}")


def slow_commands_are_applied(rig: Rig) -> None:
    """Each command needs longer than the usual lease to start."""
    rig.source("slow", "slow", DOCUMENTS)
    with rig.failing("update", "alwaysOn", blockConnection=True, blockTimeMS=2500):
        rig.sink("slow", {})
        rig.wait_for_copy("slow", "slow")


def split_event_becomes_one_record(rig: Rig) -> None:
    """The events would overflow the small oplog of the shared replica set."""
    with replica_set(rig.node.folder, "large") as mongo:
        rig = Rig(rig.node, mongo, rig.worker)
        large = mongo.client.shop.create_collection("large", changeStreamPreAndPostImages={"enabled": True})
        large.insert_one({"_id": 1, "n": 0, "text": "x" * 9_000_000})
        schema = {"type": "record", "name": "n", "fields": [{"name": "n", "type": "int"}]}
        rig.source("large", "large", COPY | DOCUMENTS | {
            "pipeline": "[{$changeStreamSplitLargeEvent: {}}]", "change.stream.full.document.before.change": "required",
            "publish.full.document.only.tombstone.on.delete": True, "output.format.value": "schema",
            "output.schema.value": json.dumps(schema)})
        rig.values("large", 1)
        for number in [1, 2]:
            large.replace_one({}, {"n": number, "text": "x" * (9_000_000 + number)})
            found = rig.values("large", number + 1)
            expect(found == [b"Struct{n=%d}" % it for it in range(number + 1)], f"the topic has {found}")
            stop(rig.worker, "large")
            rig.worker.call("PUT", "/connectors/large/resume")


def stream_resumes_across_invalidations(rig: Rig) -> None:
    """The tasks are stopped during each step."""
    database = rig.mongo.client.moved
    steps = [{"renameCollection": "moved.a", "to": "moved.b"},
             {"renameCollection": "moved.b", "to": "moved.a", "dropTarget": True}, None, None]
    scopes = {"one": "a", "whole": ""}
    for name, collection in scopes.items():
        rig.source(name, collection, DOCUMENTS | {"database": "moved", "batch.size": 1})
    for number, step in enumerate(steps):
        for name in scopes:
            stop(rig.worker, name)
        database.a.insert_one({"_id": number})
        (database.client.admin if step else database).command(step or "dropDatabase")
        for name in scopes:
            rig.worker.call("PUT", f"/connectors/{name}/resume")
            found = [json.loads(it)["_id"] for it in rig.values(name, number + 1)]
            expect(found == list(range(number + 1)), f"{name} has {found}")


EDGES = [changed_hosts_leave_no_gap, collation_selects_the_same_in_copy_and_stream,
         changed_value_warns_or_stops_the_source,
         unusual_documents_are_kept_or_reported, dotted_name_is_reported, wrong_sink_configuration_is_reported]
LONG_EDGES = [new_oplog_is_a_gap, split_event_becomes_one_record, stream_resumes_across_invalidations,
              stalled_write_does_not_replace_a_newer_document, former_owner_does_not_replace_a_newer_document,
              former_owner_reports_a_late_insert, slow_commands_are_applied]
