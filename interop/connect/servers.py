"""The servers of the Connect tests: workers of both kinds, and PostgreSQL."""

import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from harness.environment import CACHE, VLTAVA, postgres_programs
from harness.expectations import CheckError, expect
from harness.java import QUICK_JVM, SERVER_LOGGING
from harness.node import Node
from harness.server import Server, write_properties
from harness.waiting import TIMEOUT_SECONDS, becomes_true, wait_for

# `interop/run --fetch-connect` downloads Apache's jars and Debezium's plug-in into this directory.
APACHE = CACHE / "connect-4.3.1"
# A shutdown of Apache's worker usually takes 3 s.
APACHE_STOP_SECONDS = 30


class Response(NamedTuple):
    status: int
    # Parsed JSON, or None if the body is empty.
    body: Any
    headers: dict[str, str]


class Worker(Server):
    """A distributed Vltava worker. Its working directory is `folder`, and its topics are named after `group`."""

    def __init__(self, folder: Path, node: Node, group: str, settings: Mapping[str, object] | None = None,
                 name: str = "vltava-worker") -> None:
        super().__init__(name, folder)
        self.url = f"http://{self.address}"
        self.node = node
        stores = ["config", "offset", "status"]
        self.properties = write_properties(folder / f"{name}.properties", {
            "bootstrap.servers": node.address,
            "listeners": self.url,
            "group.id": group,
            **{f"{store}.storage.topic": f"{group}-{store}" for store in stores},
            **{f"{store}.storage.replication.factor": 1 for store in stores},
            "offset.storage.partitions": 3,
            "status.storage.partitions": 2,
            "key.converter": "org.apache.kafka.connect.json.JsonConverter",
            "value.converter": "org.apache.kafka.connect.json.JsonConverter",
            "offset.flush.interval.ms": 1000,
            "plugin.discovery": "service_load",
            "plugin.path": APACHE / "plugins",
            **(settings or {}),
        })
        self.command = [str(VLTAVA), "connect-distributed", str(self.properties)]

    def is_ready(self) -> bool:
        return self.request("GET", "/health").status == 200

    def request(self, method: str, path: str, body: object = None, media_type: str = "application/json") -> Response:
        """Sends `body` as JSON, or unchanged if it is bytes. Repeats a request that a rebalance interrupted."""
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, {"Content-Type": media_type}, method=method)
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            try:
                response = opener.open(request, timeout=TIMEOUT_SECONDS)
            except urllib.error.HTTPError as error:
                response = error
            with response:
                text = response.read().decode()
            is_rebalancing = response.status in (409, 500) and ("rebalanc" in text or "stale" in text)
            if not is_rebalancing or time.monotonic() > deadline:
                break
            time.sleep(0.1)
        headers = {key.lower(): value for key, value in response.headers.items()}
        is_json = text.startswith(("{", "["))
        return Response(response.status, json.loads(text) if is_json else text or None, headers)

    def call(self, method: str, path: str, body: object = None) -> Any:
        """The body of a request that must succeed."""
        response = self.request(method, path, body)
        if response.status >= 300:
            raise CheckError(f"{self.name}: {method} {path} failed with {response.status}: {response.body}")
        return response.body

    def create(self, name: str, config: Mapping[str, object]) -> None:
        self.call("POST", "/connectors", {"name": name, "config": config})

    def states(self, name: str) -> list[str]:
        """The states of a connector and of its tasks, or nothing if the worker has no status for it."""
        response = self.request("GET", f"/connectors/{name}/status")
        parts = [response.body["connector"], *response.body["tasks"]] if response.status == 200 else []
        return [part["state"] for part in parts]

    def wait_for_states(self, name: str, *states: str) -> None:
        try:
            wait_for(f"{name} to be {states}", lambda: self.states(name) == list(states))
        except CheckError as error:
            raise CheckError(f"{error}: {self.request('GET', f'/connectors/{name}/status').body}") from None

    def catch_up(self, what: str, is_visible: Callable[[], object]) -> None:
        """For an effect that Vltava shows as soon as its cause is complete. Only Apache's worker gets time for it."""
        expect(is_visible(), f"{self.name} does not show {what}")


class ApacheWorker(Worker):
    """Apache's distributed worker with the same properties, and with Debezium's PostgreSQL connector."""

    def __init__(self, folder: Path, node: Node, group: str, settings: Mapping[str, object] | None = None,
                 name: str = "apache-worker", flags: tuple[str, ...] = QUICK_JVM) -> None:
        super().__init__(folder, node, group, settings, name)
        self.command = ["java", *flags, "-Duser.timezone=UTC", "-Dfile.encoding=UTF-8",
                        f"-Dlog4j2.configurationFile={SERVER_LOGGING}", "-cp", f"{APACHE}/libs/*",
                        "org.apache.kafka.connect.cli.ConnectDistributed", str(self.properties)]

    def request(self, method: str, path: str, body: object = None, media_type: str = "application/json") -> Response:
        response = super().request(method, path, body, media_type)
        if method != "GET" and path.endswith("/offsets") and response.status == 200:
            # A listing or a reset takes a source's partitions from a cache. A listing then reads the offsets topic to
            # its end, so the request after it sees this change.
            super().request("GET", path)
        return response

    def catch_up(self, what: str, is_visible: Callable[[], object]) -> None:
        wait_for(what, is_visible)

    def stop(self) -> None:
        """Kills the worker if its shutdown hangs, as it sometimes does. Its tasks have stored their offsets by then."""
        if process := self.process:
            process.send_signal(self.stop_signal)
            if not becomes_true(lambda: process.poll() is not None, APACHE_STOP_SECONDS):
                print(f"{self} has not stopped within {APACHE_STOP_SECONDS} s; killing it", flush=True)
        self.kill()


class Postgres(Server):
    """A PostgreSQL server with `wal_level=logical`. `kill` is an immediate shutdown, which needs crash recovery."""

    stop_signal = signal.SIGINT
    USER, PASSWORD = "postgres", "secret"

    def __init__(self, settings: Mapping[str, object] | None = None, name: str = "postgres",
                 programs: Path | None = None) -> None:
        self.programs = programs or postgres_programs()
        expect((self.programs / "initdb").exists(), "PostgreSQL is not installed: run `./test --only tools`")
        # PostgreSQL does not run as root, and its user may be unable to enter the caller's directories.
        user = "postgres" if os.geteuid() == 0 else None
        super().__init__(name, Path(tempfile.mkdtemp(prefix="postgres-", dir="/tmp" if user else None)))
        self.user = user
        if user:
            shutil.chown(self.folder, user)
        (self.folder / "password").write_text(self.PASSWORD)
        initdb = ["-D", "data", "-N", "-U", self.USER, "-E", "UTF8", "--locale=C", "-A", "md5", "--pwfile=password"]
        subprocess.run([self.programs / "initdb", *initdb], cwd=self.folder, user=user, check=True,
                       stdout=subprocess.DEVNULL)
        options = {"port": self.port, "listen_addresses": "127.0.0.1", "unix_socket_directories": "", "fsync": "off",
                   "wal_level": "logical", "max_replication_slots": 40, "max_wal_senders": 40, "timezone": "UTC",
                   **(settings or {})}
        self.command = [str(self.programs / "postgres"), "-D", "data",
                        *(f"--{key}={value}" for key, value in options.items())]

    def is_ready(self) -> bool:
        arguments = ["-q", "-h", "127.0.0.1", "-p", str(self.port), "-U", self.USER]
        return subprocess.run([self.programs / "pg_isready", *arguments], check=False).returncode == 0

    def kill(self) -> None:
        self.end(signal.SIGQUIT)

    def close(self) -> None:
        super().close()
        shutil.rmtree(self.folder, ignore_errors=True)

    def sql(self, script: str, database: str = "postgres") -> list[str]:
        """Runs statements, each in its own transaction, and returns the rows as `psql -At` prints them."""
        options = ["-XAtq", "-v", "ON_ERROR_STOP=1", "-h", "127.0.0.1", "-p", str(self.port), database, self.USER]
        environment = {"PGPASSWORD": self.PASSWORD, "PGCLIENTENCODING": "UTF8"}
        result = subprocess.run([self.programs / "psql", *options], input=script, env=environment, encoding="utf-8",
                                capture_output=True, check=False)
        if result.returncode != 0:
            raise CheckError(f"psql failed: {result.stderr}")
        return result.stdout.split("\n")[:-1]

    def wal_position(self) -> int:
        """An LSN that is above those of all earlier changes, and not above that of any later one."""
        return int(self.sql("SELECT pg_current_wal_insert_lsn() - '0/0'")[0])

    def connector(self, prefix: str, database: str = "postgres") -> dict[str, object]:
        """A configuration that both Debezium and Vltava accept. `prefix` also names the slot and the publication."""
        return {
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "database.hostname": "127.0.0.1",
            "database.port": self.port,
            "database.user": self.USER,
            "database.password": self.PASSWORD,
            "database.dbname": database,
            "plugin.name": "pgoutput",
            "topic.prefix": prefix,
            "slot.name": prefix,
            "publication.name": prefix,
        }
