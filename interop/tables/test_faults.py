"""An append table and an upsert table stay exact through faults, with the built-in and with an external catalog.

A relay in front of the store or the catalog stops a chosen request, so that each fault hits a commit in progress.
"""

import random
import re
import time
from contextlib import ExitStack

import confluent_kafka
import pytest
from pyarrow.fs import FileSelector

from harness.cluster import cluster
from harness.environment import IS_LONG
from harness.waiting import TIMEOUT_SECONDS, outlasting, wait_for
from registry.registries import call
from stores.emulators import ACCOUNT, SECRET, Emulator
from tables.catalogs import JavaCatalog
from tables.engines import Engines
from tables.expected import Slack, differences
from tables.formats import Source
from tables.lake import SEED, Lake
from tables.relay import Fate, Relay
from tables.writers import BROKER_SETTINGS, Writer

MAX_SNAPSHOTS = 8
RANDOM_FAULTS = 20 if IS_LONG else 0


class Run:
    def __init__(self, folder, stack, catalog):
        is_external = catalog == "external"
        self.backend = stack.enter_context(JavaCatalog(folder) if is_external else Emulator("minio", folder))
        self.relay = stack.enter_context(Relay(self.backend.port))
        self.nodes = stack.enter_context(cluster(catalog, folder, BROKER_SETTINGS, nodes=3 if IS_LONG else 1))
        settings = {"catalog.uri": f"http://{self.relay.address}", "catalog.credential": "id:secret"}
        if not is_external:
            settings = {"store.url": "s3://bucket/lake", "store.endpoint": f"http://{self.relay.address}",
                        "store.access.key.id": ACCOUNT, "store.secret.access.key": SECRET}
        settings["snapshot.max.count"] = MAX_SNAPSHOTS
        self.writer, self.spare = (Writer(f"{catalog}-writer-{it}", folder, self.nodes.bootstrap, settings)
                                   for it in (1, 2))
        stack.enter_context(self.writer)
        stack.callback(self.spare.close)
        engines = Engines(self.backend.url) if is_external else Engines(self.writer.url, s3=self.backend.address)
        self.lake = Lake(self.nodes, self.writer.url, stack.enter_context(engines))
        self.topics = [self.lake.create("events"), self.lake.create("states", is_upsert=True)]
        self.sources = [Source("json", it.name, it.chance) for it in self.topics]
        self.chance = self.topics[0].chance
        self.commit_path = "/tables/{}$" if is_external else r"/{}/metadata/v\d+\.metadata\.json"

    def write(self, producer=None):
        for topic, source in zip(self.topics, self.sources, strict=True):
            self.lake.fill(topic, source, 10, producer)

    def intercept_commit(self, fate, topic):
        """Writes records, and returns when the next commit of this table has reached the relay."""
        path = re.compile(self.commit_path.format(topic.name))
        arrived = self.relay.once(fate, lambda method, target: method in ("PUT", "POST") and path.search(target))
        self.write()
        assert arrived.wait(TIMEOUT_SECONDS)

    def release_commit(self):
        count = len(self.relay.outcomes)
        self.relay.release.set()
        wait_for("the held commit", lambda: len(self.relay.outcomes) > count)


def lose_the_response_to_a_commit(run):
    for topic in run.topics:
        run.intercept_commit(Fate.LOSE_RESPONSE, topic)


def kill_the_writer_before_its_commit(run):
    run.intercept_commit(Fate.HOLD, run.chance.choice(run.topics))
    run.writer.kill()
    run.writer.start()
    run.write()
    run.release_commit()


def pause_the_writer_until_another_has_committed(run):
    """The former writer's commit arrives late, and it continues with its old offsets and its old index of keys."""
    run.intercept_commit(Fate.HOLD, run.topics[1])
    run.writer.pause()
    run.spare.start()
    for _ in range(2):
        run.write()
        for topic in run.topics:
            run.lake.await_records(topic, run.spare.url)
    run.release_commit()
    run.writer.resume()
    run.write()
    run.spare.stop()


def lose_the_response_to_the_commit_of_another_engine(run):
    """An engine deletes its new files after a conflict, so a commit that has taken effect must never get one."""
    topic = run.topics[0]
    url = f"{run.lake.engines.catalog.uri}/v1/namespaces/kafka/tables/{topic.name}"
    number = run.chance.getrandbits(62)

    def commit():
        metadata = call(url)[1]["metadata"]
        [parent] = [it for it in metadata["snapshots"] if it["snapshot-id"] == metadata["current-snapshot-id"]]
        snapshot = parent | {"snapshot-id": number, "parent-snapshot-id": parent["snapshot-id"],
                             "sequence-number": metadata["last-sequence-number"] + 1}
        run.relay.once(Fate.LOSE_RESPONSE, lambda method, path: method == "PUT" and f"{topic.name}/metadata/" in path)
        status, _ = call(url, {
            "requirements": [{"type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": parent["snapshot-id"]}],
            "updates": [{"action": "add-snapshot", "snapshot": snapshot},
                        {"action": "set-snapshot-ref", "ref-name": "main", "type": "branch", "snapshot-id": number}]})
        return status if any(it["snapshot-id"] == number for it in call(url)[1]["metadata"]["snapshots"]) else None

    # A merge may come first.
    assert wait_for("the commit", commit) != 409


def fail_a_third_of_the_requests(run):
    count = len(run.relay.outcomes)
    # The number of requests varies, and must not change the generated values.
    chance = random.Random(SEED)
    run.relay.decide = lambda *_: chance.choice([Fate.REJECT, Fate.LOSE_RESPONSE, *[Fate.PASS] * 4])
    run.write()
    wait_for("failed requests", lambda: run.lake.describe("states") and len(run.relay.outcomes) > count + 12)
    run.write()
    run.relay.heal()


def kill_the_brokers_inside_transactions(run):
    producer = confluent_kafka.Producer(run.lake.settings | {"transactional.id": "writer"})
    producer.init_transactions(TIMEOUT_SECONDS)
    producer.begin_transaction()
    run.write(producer)
    producer.abort_transaction(TIMEOUT_SECONDS)
    producer.begin_transaction()
    run.write(producer)
    for broker in run.chance.sample(run.nodes.brokers, run.chance.randint(1, len(run.nodes.brokers))):
        broker.kill()
    for broker in run.nodes.brokers:
        broker.start()
    producer.commit_transaction(TIMEOUT_SECONDS)
    producer.begin_transaction()
    run.write(producer)
    producer.abort_transaction(TIMEOUT_SECONDS)
    wait_for("the end of the transactions", lambda: "CompleteAbort" in run.lake.vltava("transactions list"))


def stop_the_store_or_the_catalog(run):
    run.backend.kill()
    run.write()
    run.lake.await_condition(run.topics[0], "table-stalled")
    run.backend.start()
    run.lake.await_no_condition(run.topics[0])


def stored_files(table):
    scheme, host, path = table.io.parse_location(table.location())
    stored = table.io.fs_by_scheme(scheme, host).get_file_info(FileSelector(path, recursive=True))
    return [it.path for it in stored if it.extension in ("parquet", "avro")]


def unreferenced_files(table):
    referenced = set()
    for snapshot in table.snapshots():
        for manifest in snapshot.manifests(table.io):
            entries = manifest.fetch_manifest_entry(table.io)
            referenced |= {manifest.manifest_path, *(it.data_file.file_path for it in entries)}
        referenced.add(snapshot.manifest_list)
    names = {it.rpartition("/")[2] for it in referenced}
    return [it for it in stored_files(table) if it.rpartition("/")[2] not in names]


def check_maintenance(run):
    def restart(settings):
        run.writer.stop()
        run.relay.await_idle()
        run.writer.settings |= settings
        run.writer.start()

    # Without maintenance, no file is on its way into a table or out of it.
    restart({"maintenance.enable": "false"})
    tables = [run.lake.engines.table(it.name) for it in run.topics]
    old = {path for it in tables for path in unreferenced_files(it)}
    assert old and all(len(it.snapshots()) <= MAX_SNAPSHOTS for it in tables)
    restart({"maintenance.enable": "true", "orphan.retention.ms": outlasting(8000)})

    def remaining():
        # An unreferenced manifest stays until a later commit.
        for topic, source in zip(run.topics, run.sources, strict=True):
            run.lake.send(topic, [source.sample()])
        time.sleep(2)
        return old & {path for it in run.topics for path in stored_files(run.lake.engines.table(it.name))}

    wait_for("the deletion of the files", remaining, until=lambda left: not left)
    restart({"maintenance.enable": "false", "orphan.retention.ms": 3_600_000})
    run.lake.verify(*run.topics)


def check_snapshots(run):
    topic = run.topics[0]
    records = run.lake.log(topic)
    table = run.lake.engines.table(topic.name)
    assert int(table.current_snapshot().summary["total-data-files"]) < table.metadata.last_sequence_number
    for snapshot in table.snapshots()[::1 if IS_LONG else MAX_SNAPSHOTS // 2]:
        rows = table.scan(snapshot_id=snapshot.snapshot_id).to_arrow().to_pylist()
        ends = dict(sorted((it["_kafka"]["partition"], it["_kafka"]["offset"]) for it in rows))
        prefix = [it for it in records if it.offset <= ends.get(it.partition, -1)]
        assert not list(differences(prefix, topic.samples, rows, Slack.EMPTY_FOR_NULL))


FAULTS = [lose_the_response_to_a_commit, lose_the_response_to_the_commit_of_another_engine,
          kill_the_writer_before_its_commit, pause_the_writer_until_another_has_committed,
          kill_the_brokers_inside_transactions, stop_the_store_or_the_catalog, fail_a_third_of_the_requests]


@pytest.mark.parametrize("catalog", ["built-in", "external"])
def test_tables_stay_exact(folder, checks, catalog):
    is_short = catalog == "external" and not IS_LONG
    faults = [lose_the_response_to_a_commit, pause_the_writer_until_another_has_committed] if is_short else FAULTS
    with ExitStack() as stack:
        run = Run(folder, stack, catalog)
        run.write()
        for topic in run.topics:
            run.lake.await_records(topic)
        for number, fault in enumerate([*faults, *run.chance.choices(FAULTS, k=RANDOM_FAULTS)], 1):
            with checks.step(f"{number}. {fault.__name__.replace('_', ' ')}"):
                run.chance.choice(run.sources).evolve()
                fault(run)
                run.write()
                run.lake.verify(*run.topics)
        if is_short:
            return
        with checks.step("old snapshots expire, and exactly the unreferenced files are deleted"):
            check_maintenance(run)
        with checks.step("files have been merged, and each snapshot has a prefix of each partition"):
            check_snapshots(run)
