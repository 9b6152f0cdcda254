"""Clients register schemas on three nodes while each node is killed in turn. No id may be lost or given out twice."""

import http.client
import itertools
import tempfile
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

from harness.cluster import Cluster
from harness.node import SLOW_FAILOVER, Node, Settings
from harness.ports import reserve_address
from harness.waiting import outlasting, wait_for
from registry.registries import call

CLIENTS = 3
# The registrations that must succeed after each kill and after each restart.
PROGRESS = 6
SETTINGS = {"min.insync.replicas": 2, "transaction.state.log.num.partitions": 1, "broker.heartbeat.interval.ms": 300,
            "broker.session.timeout.ms": outlasting(2500)}


class Member(Node):
    """A broker and controller with the registry inside."""

    def __init__(self, folder: Path, number: int) -> None:
        super().__init__(f"member-{number}", folder, number)
        self.registry = reserve_address()

    def configure(self, *layers: Settings) -> None:
        super().configure(*layers, {"vltava.registry.listener": self.registry})

    def call(self, path: str, body: object = None) -> tuple[int, Any]:
        """A node that is down counts as the status 503."""
        try:
            return call(f"http://{self.registry}{path}", body)
        except (OSError, http.client.HTTPException):
            return 503, None


class Kills(unittest.TestCase):
    def setUp(self) -> None:
        folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="registry-")))
        self.members = [Member(folder, number) for number in (1, 2, 3)]
        self.cluster = Cluster("kills", folder, self.members)
        self.cluster.format(SLOW_FAILOVER, SETTINGS)
        self.enterContext(self.cluster)
        for member in self.members:
            wait_for("a registry", lambda member=member: member.call("/subjects")[0] == 200)
        self.acknowledged: list[tuple[int, str]] = []
        self.is_over = threading.Event()

    def register(self, client: int) -> None:
        for number in itertools.count():
            if self.is_over.is_set():
                return
            schema = f'{{"type":"fixed","name":"F{client}","size":{number + 1}}}'
            member = self.members[(client + number) % len(self.members)]
            status, body = member.call(f"/subjects/s-{client}-{number}/versions", {"schema": schema})
            if status >= 500:
                time.sleep(0.05)
                continue
            self.assertEqual(status, 200, body)
            for other in self.members:
                status, found = other.call(f"/schemas/ids/{body['id']}")
                self.assertTrue(status >= 500 or found.get("schema") == schema, f"{other.name}, {body}: {found}")
            self.acknowledged.append((body["id"], schema))

    def test_ids_survive_kills(self) -> None:
        with ThreadPoolExecutor(CLIENTS) as pool:
            clients = [pool.submit(self.register, client) for client in range(CLIENTS)]

            def progress() -> None:
                goal = len(self.acknowledged) + PROGRESS
                wait_for("registrations", lambda: len(self.acknowledged) >= goal or any(it.done() for it in clients))

            try:
                progress()
                for member in self.members:
                    member.kill()
                    progress()
                    self.cluster.start()
                    wait_for("full ISRs", partial(self.cluster.is_healthy, member))
                    progress()
            finally:
                self.is_over.set()
        for client in clients:
            client.result()
        self.assertEqual(len(dict(self.acknowledged)), len(self.acknowledged), "an id was given out twice")
        for member, (number, schema) in itertools.product(self.members, self.acknowledged):
            # A restarted registry responds with a server error until it has read its topic.
            _, found = wait_for("a response", partial(member.call, f"/schemas/ids/{number}"),
                                until=lambda it: it[0] < 500)
            self.assertEqual(found.get("schema"), schema, f"{member.name}: {found}")
