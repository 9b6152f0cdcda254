"""Kills workers, the broker and the database while PostgreSQL's changes flow into topics, S3 and another table.

Two groups of two workers capture one table under write load:

    accounts ─ exactly once ──> once.public.accounts ──> S3 sink
             └ at least once ─> least.public.accounts ─> SQL sink

Each update adds one to the row's version, so the events of a row show every lost or repeated change.
"""

import json
import random
import signal
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from connect.lake import Minio
from connect.servers import Postgres, Worker
from harness.environment import IS_LONG
from harness.expectations import CheckError, expect
from harness.node import Node, SingleNode
from harness.topics import Reader, create_topic
from harness.waiting import outlasting, wait_for

ROWS, STAGE_ROWS, PARTITIONS = 10_000, 2_500, 3
# `interop/run --long` adds failures at random moments, which overlap with the recovery from earlier ones.
RANDOM_FAILURES = 25 if IS_LONG else 0
SHORT_SESSIONS = {"session.timeout.ms": outlasting(3000), "heartbeat.interval.ms": 300}
QUICK_RECOVERY = {
    **SHORT_SESSIONS,
    **{f"consumer.{key}": value for key, value in SHORT_SESSIONS.items()},
    "vltava.task.restart.backoff.ms": 200,
    "vltava.task.restart.backoff.max.ms": 1000,
}
NODE_SETTINGS = {"group.min.session.timeout.ms": 1000}
# The snapshot must read its rows one by one, and the server must soon notice a killed or frozen worker.
POSTGRES_SETTINGS = {"enable_sort": "off", "jit": "off", "client_connection_check_interval": 200,
                     "wal_sender_timeout": f"{outlasting(5000)}ms"}

# The row policy makes the snapshot wait at the row that the sequence `gate` names. So each kill hits a running
# snapshot, however fast the machine is. A sequence is not transactional, so the snapshot sees the gate move.
SCHEMA = f"""
CREATE TABLE accounts (id serial PRIMARY KEY, version int NOT NULL DEFAULT 0);
INSERT INTO accounts (version) SELECT 0 FROM generate_series(1, {ROWS});
CREATE TABLE deleted (id int, version int);
CREATE PUBLICATION accounts FOR TABLE accounts;
CREATE SEQUENCE gate START {STAGE_ROWS};
CREATE FUNCTION pass_gate(id int) RETURNS boolean LANGUAGE plpgsql AS $$ BEGIN
    WHILE id > (SELECT last_value FROM gate) LOOP PERFORM pg_sleep(0.05); END LOOP;
    RETURN true;
END $$;
ALTER TABLE accounts ENABLE ROW LEVEL SECURITY;
CREATE POLICY gate ON accounts USING (pass_gate(id));
CREATE ROLE capture LOGIN REPLICATION PASSWORD '{Postgres.PASSWORD}';
GRANT SELECT ON accounts, gate TO capture;
CREATE FUNCTION any_id() RETURNS int LANGUAGE sql AS 'SELECT (random() * max(id))::int FROM accounts';
CREATE DATABASE replica;
"""
TRANSACTION = """
BEGIN;
UPDATE accounts SET version = version + 1 WHERE id IN ((SELECT any_id()), (SELECT any_id()), 1);
INSERT INTO accounts DEFAULT VALUES;
WITH gone AS (DELETE FROM accounts WHERE id = (SELECT greatest(any_id(), 2)) RETURNING id, version)
INSERT INTO deleted SELECT * FROM gone;
COMMIT;
SELECT pg_sleep(0.02);
"""


@contextmanager
def write_load(postgres: Postgres) -> Iterator[None]:
    stop = threading.Event()

    def write() -> None:
        while not stop.wait(0.05):
            # It fails while the database is down. The test waits for new changes, so it notices other failures.
            with suppress(CheckError):
                postgres.sql(TRANSACTION * 25)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def versions(postgres: Postgres, table: str, database: str = "postgres") -> dict[int, int]:
    rows = (line.split("|") for line in postgres.sql(f"SELECT id, version FROM {table}", database))
    return {int(row): int(version) for row, version in rows}


def task_owners(worker: Worker, connector: str) -> list[str]:
    """The addresses of the workers that run a connector's tasks."""
    response = worker.request("GET", f"/connectors/{connector}/status")
    tasks = response.body["tasks"] if response.status == 200 else []
    return [task["worker_id"] for task in tasks if task["state"] == "RUNNING"]


class Pipeline:
    """A group of two workers with the connectors `source` and `sink`, and the events in its topic."""

    def __init__(self, stack: ExitStack, folder: Path, node: Node, name: str, is_exactly_once: bool) -> None:
        self.name, self.is_exactly_once, self.topic = name, is_exactly_once, f"{name}.public.accounts"
        settings = {
            **QUICK_RECOVERY,
            "exactly.once.source.support": "enabled" if is_exactly_once else "disabled",
            "key.converter.schemas.enable": "false",
            "value.converter.schemas.enable": "false",
            "consumer.isolation.level": "read_committed",
        }
        create_topic(node, self.topic, PARTITIONS)
        self.workers = [stack.enter_context(Worker(folder, node, name, settings, f"crashes-{name}-{number}"))
                        for number in (1, 2)]
        self.reader = stack.enter_context(Reader(node, self.topic, PARTITIONS))
        # For each row, its operations with the version after them.
        self.events: dict[int, list[tuple[str, int | None]]] = defaultdict(list)
        self.parsed = self.last_snapshot_row = self.last_created_row = 0

    def create(self, postgres: Postgres, sink: dict[str, object]) -> None:
        source = {"database.user": "capture", "publication.name": "accounts", "table.include.list": "public.accounts"}
        self.workers[0].create("source", postgres.connector(self.name) | source)
        # With these tasks, the worker of the source's task also has one of the sink's.
        self.workers[0].create(f"sink-{self.name}", sink | {"topics": self.topic, "tasks.max": PARTITIONS})

    def read(self) -> "Pipeline":
        for record in self.reader.read()[self.parsed:]:
            self.parsed += 1
            if record.key and record.value:
                row, event = json.loads(record.key)["id"], json.loads(record.value)
                self.events[row].append((event["op"], event["after"] and event["after"]["version"]))
                self.last_snapshot_row = max(self.last_snapshot_row, row if event["op"] == "r" else 0)
                self.last_created_row = max(self.last_created_row, row if event["op"] == "c" else 0)
        return self

    def table(self) -> dict[int, int]:
        """The table that a consumer builds from the events."""
        return {row: version for row, events in self.read().events.items() if (version := events[-1][1]) is not None}

    def has_stored_end_of_snapshot(self) -> bool:
        offsets = self.workers[0].call("GET", "/connectors/source/offsets")["offsets"]
        return bool(offsets) and "snapshot" not in offsets[0]["offset"]

    def busiest_worker(self) -> Worker | None:
        """The worker that runs the source's task, as soon as it also runs a task of the sink."""
        source, sink = (task_owners(self.workers[0], name) for name in ("source", f"sink-{self.name}"))
        return next((it for it in self.workers if it.address in source and it.address in sink), None)

    def check_events(self, table: dict[int, int], deleted: dict[int, int], last_early_row: int) -> None:
        """Rows up to `last_early_row` may have been deleted before the snapshot reached them."""
        expect(self.table() == table, f"the events of {self.topic} do not add up to the table")
        for row, final in (table | deleted).items():
            events, seen = self.events[row], -1
            problem = f"row {row} of {self.topic}, with the final version {final}, has the events {events[:50]}"
            for operation, version in events:
                if version is not None:
                    expect(operation == "r" or version <= seen + 1, f"a change was lost: {problem}")
                    seen = max(seen, version)
            was_read = row <= last_early_row and row in deleted and {it for it, _ in events} <= {"r", "d"}
            expect(seen == final or was_read, f"a change was lost: {problem}")
            if self.is_exactly_once:
                is_repeated = len({version for _, version in events}) < len(events)
                expect(not is_repeated and "r" not in dict(events[1:]), f"a change was repeated: {problem}")


class Scenario:
    def __init__(self, stack: ExitStack, folder: Path) -> None:
        self.minio = stack.enter_context(Minio(folder, "crashes-minio"))
        self.postgres = stack.enter_context(Postgres(POSTGRES_SETTINGS, "crashes-postgres"))
        self.node = stack.enter_context(SingleNode(folder, NODE_SETTINGS, "crashes-node"))
        self.postgres.sql(SCHEMA)
        self.once = Pipeline(stack, folder, self.node, "once", is_exactly_once=True)
        self.least = Pipeline(stack, folder, self.node, "least", is_exactly_once=False)
        self.pipelines = [self.once, self.least]
        self.gate = STAGE_ROWS

    def create_connectors(self) -> None:
        # Names from the wall clock are the hard case: a repeated upload must not choose other ones.
        self.once.create(self.postgres, self.minio.connector(self.once.topic, "changes") | {
            "format.class": "json", "behavior.on.null.values": "ignore", "rotate.schedule.interval.ms": 1000,
            "partitioner.class": "TimeBasedPartitioner", "partition.duration.ms": 1000, "path.format": "HH-mm-ss",
        })
        self.least.create(self.postgres, {
            "connector.class": "io.confluent.connect.jdbc.JdbcSinkConnector",
            "connection.url": f"jdbc:postgresql://{self.postgres.address}/replica",
            "connection.user": Postgres.USER, "connection.password": Postgres.PASSWORD,
            "table.name.format": "accounts", "insert.mode": "upsert", "pk.mode": "record_key",
            "delete.enabled": "true", "auto.create": "true",
        })

    def wait_for_each(self, what: str, condition: Callable[[Pipeline], bool]) -> None:
        wait_for(what, lambda: all(condition(pipeline.read()) for pipeline in self.pipelines))

    def advance_snapshot(self) -> None:
        self.gate += STAGE_ROWS
        self.postgres.sql(f"SELECT setval('gate', {self.gate})")
        self.wait_for_snapshot()

    def wait_for_snapshot(self) -> None:
        row = self.gate - STAGE_ROWS
        self.wait_for_each(f"snapshot rows after {row}", lambda pipeline: pipeline.last_snapshot_row > row)

    def advance_stream(self) -> None:
        """Waits until a row that does not exist yet has been streamed."""
        row = self.last_row()
        self.wait_for_each(f"the insert of a row after {row}", lambda pipeline: pipeline.last_created_row > row)

    def last_row(self) -> int:
        return int(self.postgres.sql("SELECT last_value FROM accounts_id_seq")[0])

    def kill_each(self, advance: Callable[[], None]) -> None:
        """Kills a worker of each group, the broker and the database. `advance` waits for progress after each."""
        victims = [wait_for(f"the tasks of {it.name}", it.busiest_worker) for it in self.pipelines]
        for worker in victims:
            worker.kill()
        advance()
        for worker in victims:
            worker.start()
        for server in (self.node, self.postgres):
            server.kill()
            server.start()
            advance()

    def fail_at_random(self) -> None:
        """Kills any server, or freezes a worker of the exactly-once group until the other has taken its tasks."""
        server = random.choice([self.node, self.postgres, *self.once.workers, *self.least.workers])
        if server in self.once.workers and server.process and random.random() < 0.5:
            server.process.send_signal(signal.SIGSTOP)
            time.sleep(random.uniform(3, 8))
            server.process.send_signal(signal.SIGCONT)
        else:
            server.kill()
            server.start()
        time.sleep(random.uniform(0, 2))

    def check_objects(self) -> None:
        expected = Counter(json.dumps(json.loads(it.value)) for it in self.once.reader.records if it.value)

        def stored() -> Counter[str]:
            objects = self.minio.objects("changes/")
            return Counter(json.dumps(json.loads(line)) for content in objects for line in content.splitlines())

        wait_for("all records in S3", lambda: not expected - stored())
        for worker in self.once.workers:
            worker.stop()
        repeated = stored() - expected
        expect(not repeated, f"{repeated.total()} records are repeated in S3, such as {repeated.most_common(1)}")


def check(folder: Path, passed: Callable[[str], None]) -> None:
    with ExitStack() as stack:
        scenario = Scenario(stack, folder)
        postgres, once, least = scenario.postgres, scenario.once, scenario.least
        with write_load(postgres):
            scenario.create_connectors()
            scenario.wait_for_snapshot()
            scenario.kill_each(scenario.advance_snapshot)
            postgres.sql(f"SELECT setval('gate', {100 * ROWS})")
            # Until then a restarted task resumes the snapshot, even if it has already streamed changes.
            scenario.wait_for_each("the stored end of the snapshot", Pipeline.has_stored_end_of_snapshot)
            last_early_row = scenario.last_row()
            scenario.advance_stream()
            scenario.kill_each(scenario.advance_stream)
            for _ in range(RANDOM_FAILURES):
                scenario.fail_at_random()
        table, deleted = versions(postgres, "accounts"), versions(postgres, "deleted")
        scenario.wait_for_each("the topics to add up to the table", lambda pipeline: pipeline.table() == table)
        wait_for("the SQL sink's table to converge", lambda: versions(postgres, "accounts", "replica") == table)
        passed("the SQL sink's table converges")
        scenario.check_objects()
        passed("S3 has every record once")
        once.reader.read_to_end()
        once.check_events(table, deleted, last_early_row)
        passed("an exactly-once source loses and repeats no change")
        least.check_events(table, deleted, last_early_row)
        passed("an at-least-once source loses no change")
