"""Kills the worker and the database during an incremental snapshot under write load. The copy must equal the table."""

import json
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import confluent_kafka

from connect.crashes import NODE_SETTINGS, POSTGRES_SETTINGS, QUICK_RECOVERY, SCHEMA, STAGE_ROWS, versions, write_load
from connect.servers import Postgres, Worker
from harness.environment import VLTAVA
from harness.expectations import expect
from harness.node import Node, SingleNode, as_mapping
from harness.server import write_properties
from harness.topics import Reader, client_settings, create_topic
from harness.waiting import TIMEOUT_SECONDS, outlasting, wait_for

# A commit with `synchronous_commit=on` is streamed, and then stays invisible until its wait is canceled.
ABSENT_STANDBY = {"synchronous_standby_names": "absent", "synchronous_commit": "local"}
WAITING = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
ROWS = 1500


class Copy:
    """A worker with the connector `source`, and the table that its topic adds up to."""

    def __init__(self, stack: ExitStack, folder: Path, node: Node, name: str) -> None:
        self.name, self.parsed, self.repeats, self.last = name, 0, 0, 0
        self.rows: dict[int, int] = {}
        settings = {**QUICK_RECOVERY, "exactly.once.source.support": "enabled" if name == "once" else "disabled",
                    # A restarted worker waits for the transaction that its kill has left open.
                    "producer.transaction.timeout.ms": outlasting(5000),
                    "key.converter.schemas.enable": "false", "value.converter.schemas.enable": "false"}
        create_topic(node, f"{name}.public.accounts")
        self.worker = stack.enter_context(Worker(folder, node, name, settings, f"snapshots-{name}"))
        self.reader = stack.enter_context(Reader(node, f"{name}.public.accounts"))

    def read(self) -> "Copy":
        for record in self.reader.read()[self.parsed:]:
            self.parsed += 1
            if record.key and record.value:
                row, event = json.loads(record.key)["id"], json.loads(record.value)
                earlier = self.rows.pop(row, 0)
                self.repeats += event["op"] == "r" and row < self.last - 400 and row < 1000
                self.last = max(self.last, row if event["op"] == "r" else 0)
                if event["after"]:
                    self.rows[row] = event["after"]["version"]
                    expect(self.name != "once" or self.rows[row] >= earlier, f"row {row} went back: {event}")
        return self

    def lengthen_session(self) -> None:
        """Applies from the worker's next start. A worker that loses its group also loses the details of its task."""
        keys = as_mapping(self.worker.properties.read_text())
        write_properties(self.worker.properties, {**keys, "session.timeout.ms": 45_000})

    def details(self) -> Any:
        tasks = self.worker.call("GET", "/connectors/source/status")["tasks"]
        return tasks[0].get("details", {}) if tasks else {}

    def snapshot(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [str(VLTAVA), "connect", "snapshot", "source", *arguments, "--url", self.worker.url, "--json"]
        return subprocess.run(command, capture_output=True, text=True, check=False, timeout=TIMEOUT_SECONDS)


def check(folder: Path, passed: Callable[[str], None]) -> None:
    with ThreadPoolExecutor() as pool, ExitStack() as stack:
        postgres = stack.enter_context(Postgres(POSTGRES_SETTINGS | ABSENT_STANDBY, "snapshots-postgres"))
        node = stack.enter_context(SingleNode(folder, NODE_SETTINGS, "snapshots-node"))
        # The gate holds the chunks in the middle of the table, but not the search for its largest key.
        postgres.sql(f"""{SCHEMA} DELETE FROM accounts WHERE id > {ROWS}; SELECT setval('accounts_id_seq', {ROWS});
                         ALTER POLICY gate ON accounts USING (id > 1200 OR pass_gate(id));
                         SELECT setval('gate', 200)""")
        once, least = copies = [Copy(stack, folder, node, name) for name in ("once", "least")]
        for copy in copies:
            # Only the process that is killed needs a short session.
            copy.lengthen_session()
            copy.worker.create("source", postgres.connector(copy.name) | {
                "database.user": "capture", "publication.name": "accounts", "table.include.list": "public.accounts",
                "snapshot.mode": "no_data", "incremental.snapshot.chunk.size": 40,
                "signal.enabled.channels": "source,kafka", "signal.kafka.bootstrap.servers": node.address})
        wait_for("the streams", lambda: all(it.details().get("phase") == "streaming" for it in copies))
        expect("matches no captured table" in once.snapshot("accounts").stderr, "a wrong table was accepted")
        with write_load(postgres):
            once.snapshot("public.accounts").check_returncode()
            producer = confluent_kafka.Producer(client_settings(node))
            signal = {"type": "execute-snapshot", "data": {"data-collections": ["public.accounts"]}}
            producer.produce("least-signal", json.dumps(signal), "least")
            producer.flush(TIMEOUT_SECONDS)
            for gate, victims in ((500, [once.worker, least.worker]), (1000, [postgres])):
                postgres.sql(f"SELECT setval('gate', {gate})")
                wait_for("chunks", partial(lambda row: all(it.read().last >= row for it in copies), gate - 300))
                for victim in victims:
                    victim.kill()
                for victim in victims:
                    victim.start()
            postgres.sql(f"SELECT setval('gate', {STAGE_ROWS})")
            wait_for("the snapshots", lambda: all('"completed"' in json.dumps(it.details()) for it in copies))
        table = versions(postgres, "accounts")
        wait_for("the topics to add up to the table", lambda: all(it.read().rows == table for it in copies))
        expect(not once.repeats, f"the snapshot started again, and repeated {once.repeats} rows")
        passed("the copy equals the source after kills during an incremental snapshot")

        pool.submit(postgres.sql, "SET synchronous_commit = on; UPDATE accounts SET version = 1000000 WHERE id = 1")
        wait_for("the invisible update", lambda: once.read().rows[1] == 1_000_000)
        once.worker.stop()
        once.worker.start()
        commands = [pool.submit(it.snapshot, "public.accounts", "--wait") for it in copies]
        wait_for("the snapshots to wait", lambda: all("incremental_snapshot_delay" in it.details() for it in copies))
        postgres.sql(f"SELECT pg_cancel_backend(pid) {WAITING}")
        for copy, command in zip(copies, commands, strict=True):
            expect(json.loads(command.result().stdout)["rows_read"] == len(table), str(command.result()))
            copy.reader.read_to_end()
            expect(copy.read().rows == versions(postgres, "accounts"), f"{copy.name} has an old row")
        passed("a snapshot waits for a commit that is streamed but not yet visible")
