"""EDGES is `fields`, `values` or `versions`. SEED chooses among the cases, and EDGE_CASES is a pattern for names."""

import os
import random
import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest

from edges import known
from edges.broker import Broker, error_codes
from edges.cases import EXTENTS, UTF8_EDGES, all_cases, one_of_each
from edges.comparison import FIRST_PRODUCER_ID, differences, outcome
from edges.scene import LONG_MS, Scene
from harness.environment import IS_LONG, ROOT, Kind
from harness.node import Node, combined_settings

EXTENT = os.environ.get("EDGES") or ("values" if IS_LONG else "fields")
SEED = int(os.environ.get("SEED") or 7)
INVALID_TOPIC_EXCEPTION = 17
MEMBER_ID_REQUIRED = 79
DAY_MS = 86_400_000
SETTINGS = {
    "auto.create.topics.enable": "false",
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "log.index.size.max.bytes": 4096,
    # A response must not depend on a timer or on another thread.
    "group.coordinator.append.linger.ms": 0,
    "group.consumer.assignment.interval.ms": 0,
    "group.consumer.assignor.offload.enable": "false",
    "group.consumer.session.timeout.ms": LONG_MS,
    "group.consumer.max.session.timeout.ms": LONG_MS,
    "log.initial.task.delay.ms": DAY_MS,
    "log.retention.check.interval.ms": DAY_MS,
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": DAY_MS,
}


@pytest.fixture(scope="module")
def brokers(module_folder):
    """Apache Kafka and Vltava."""
    with ExitStack() as cleanup:
        nodes = [Node(kind.name.lower(), module_folder, kind=kind) for kind in (Kind.KAFKA, Kind.VLTAVA)]
        for node in nodes:
            node.configure(combined_settings([node]), SETTINGS)
            node.format(by=Kind.VLTAVA)
            cleanup.callback(node.spawn().close)

        started = [cleanup.enter_context(closing(Broker(node))) for node in nodes]
        for broker in started:
            broker.node.start()
            for key_type in (0, 1):
                broker.call("FindCoordinator", 1, {"Key": "any", "KeyType": key_type})
            for _ in range(FIRST_PRODUCER_ID):
                broker.call("InitProducerId", 1, {"TransactionalId": None})
        yield started


def outcomes(broker, cases, timestamp):
    found = {}
    for number, case in enumerate(cases):
        if broker.node.kind is Kind.KAFKA and known.UNANSWERED.search(str(case)):
            continue
        try:
            found[case] = outcome(broker, case, f"case-{number}", timestamp, SEED)
        except Exception as error:
            error.add_note(f"{broker.node}, seed {SEED}, in the case: {case}")
            raise
    return found


def test_edge_values_fare_as_on_kafka(brokers):
    theirs, ours = (broker.versions() for broker in brokers)
    versions = {key: [version for version in theirs[key] if version in ours.get(key, ())] for key in theirs}
    cases = one_of_each(all_cases(versions), EXTENTS[EXTENT], SEED)
    cases = [case for case in cases if re.search(os.environ.get("EDGE_CASES", ""), str(case))]
    print(f"{len(cases)} cases with EDGES={EXTENT} SEED={SEED}")
    timestamp = int(time.time() * 1000) - DAY_MS

    with ThreadPoolExecutor() as pool:
        kafka, vltava = pool.map(lambda broker: outcomes(broker, cases, timestamp), brokers)

    problems = []
    for case in cases:
        if not case.path and any(code != MEMBER_ID_REQUIRED for code in error_codes(vltava[case]["response"])):
            problems.append(f"{case}: the sample is not valid: {vltava[case]['response']}")
        if case in kafka:
            found = differences(*known.without_failures(kafka[case], vltava[case]))
            problems += [f"{case}: {line}" for line in dict.fromkeys(found) if not known.explanation(case, line)]
    if problems:
        heading = f"with EDGES={EXTENT} SEED={SEED}, as Apache Kafka | Vltava:"
        pytest.fail("\n".join([heading, *problems]), pytrace=False)


def test_invalid_utf8_fails_only_its_own_topic(brokers):
    for broker in brokers:
        good = Scene(broker, "good", 0).topic
        topics = [{"Name": "büro".encode("latin-1")}, {"Name": good["Name"]}]
        response = broker.send("Metadata", 12, {"ClientId": "büro".encode("latin-1"), "Topics": topics})
        codes = {topic["Name"]: topic["ErrorCode"] for topic in response["Topics"]}
        assert codes == {"b\ufffdro": INVALID_TOPIC_EXCEPTION, "good": 0}, broker.node


def test_invalid_utf8_is_replaced_as_in_kafka(brokers):
    generator = random.Random(SEED)
    keys = [bytes(generator.choices(UTF8_EDGES, k=generator.randint(1, 6))) for _ in range(5000)]
    kafka, vltava = (broker.call("FindCoordinator", 4, {"CoordinatorKeys": keys})["Coordinators"] for broker in brokers)
    for key, theirs, ours in zip(keys, kafka, vltava, strict=True):
        assert ours["Key"] == theirs["Key"], key


def durable_state(broker):
    groups = [{"GroupId": group["GroupId"], "Topics": None} for group in broker.call("ListGroups", 3, {})["Groups"]]
    offsets = broker.call("OffsetFetch", 8, {"Groups": groups})["Groups"]
    transactions = broker.call("ListTransactions", 0, {})["TransactionStates"]
    topics = broker.call("Metadata", 12, {"Topics": None})["Topics"]
    return {"offsets": {group["GroupId"]: group["Topics"] for group in offsets if group["Topics"]},
            "transactions": {state["TransactionalId"]: state for state in transactions},
            "topics": {topic["Name"]: len(topic["Partitions"]) for topic in topics}}


def test_vltava_loads_what_the_cases_have_stored(brokers):
    _, vltava = brokers
    before = durable_state(vltava)
    vltava.close()
    vltava.node.kill()
    vltava.node.start()
    assert durable_state(vltava) == before


def test_the_manual_lists_each_known_difference():
    manual = (ROOT / "docs/reference/compatibility.md").read_text()
    section = manual.partition("### Edge values")[2].partition("\n#")[0]
    rows = [known.UNANSWERED_ROW, known.FAILURE_ROW, *(entry.row for entry in known.KNOWN)]
    assert [row for row in rows if f"\n| {row}" not in section] == []
