"""The servers of the Connect tests: a Vltava node, workers of both kinds, and PostgreSQL.

Each server is a context manager. It starts on entry and is killed on exit, and it can be stopped and started again on
the same port in between. This module needs only Python's standard library.
"""

import json
import os
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, NamedTuple, Self, TypeVar

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parent / "tools"))
from ports import reserve_port  # noqa: E402

VLTAVA = Path(os.environ.get("VLTAVA", HERE.parent.parent / "target/release/vltava")).resolve()
# `interop/run --fetch-connect` downloads Apache's jars and Debezium's plug-in into this directory.
APACHE = HERE.parent / ".cache/connect-4.3.1"
LOGS = Path(os.environ.get("CONNECT_LOGS", HERE.parent / ".cache/logs/connect"))
TIMEOUT_SECONDS = 120
# The nodes share the disk of this machine, whose free space is no part of a test.
HEALTH = ("cluster", "health", "--ignore", "disk-low,disk-full")
# For a JVM that runs for a minute: these flags favor a cheap start over speed.
QUICK_JVM = ("-Xmx768m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData",
             "-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote")

T = TypeVar("T")


class CheckError(Exception):
    """A server did not behave as expected."""


def wait_for(what: str, query: Callable[[], T | None], seconds: float = TIMEOUT_SECONDS) -> T:
    """Repeats a query until its result is true, and returns that result. A refused connection counts as false."""
    deadline, delay = time.monotonic() + seconds, 0.005
    while time.monotonic() < deadline:
        try:
            if result := query():
                return result
        except OSError:
            pass
        time.sleep(delay)
        delay = min(delay * 1.2, 0.25)
    raise CheckError(f"timed out after {seconds} s while waiting for {what}")


def write_properties(file: Path, properties: Mapping[str, object]) -> Path:
    file.write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
    return file


def java(*arguments: str, flags: tuple[str, ...] = QUICK_JVM) -> list[str]:
    """The command for a JVM with Apache Connect's jars."""
    logging = f"-Dlog4j2.configurationFile={HERE.parent / 'kafka/log4j2.xml'}"
    return ["java", *flags, "-Duser.timezone=UTC", "-Dfile.encoding=UTF-8", logging, "-cp", f"{APACHE}/libs/*",
            *arguments]


class Server:
    """A process that listens on a loopback port. Its output goes to `LOGS/NAME.log`."""

    stop_signal = signal.SIGTERM

    def __init__(self, name: str, folder: Path) -> None:
        self.name, self.folder = name, folder
        self.command: list[str] = []
        self.user: str | None = None
        self.process: subprocess.Popen[bytes] | None = None
        self.port = self.reserve_port()
        self.address = f"127.0.0.1:{self.port}"
        LOGS.mkdir(parents=True, exist_ok=True)
        self.log = LOGS / f"{name}.log"
        self.log.write_text("")

    def reserve_port(self) -> int:
        return reserve_port()

    def is_ready(self) -> bool:
        with socket.create_connection(("127.0.0.1", self.port), 1):
            return True

    def spawn(self) -> Self:
        """Starts the process without waiting for it."""
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(self.command, cwd=self.folder, user=self.user, stdin=subprocess.DEVNULL,
                                            stdout=log, stderr=subprocess.STDOUT)
        return self

    def start(self) -> None:
        """Starts the process unless it is running, and waits until it serves requests."""
        process = self.process or self.spawn().process

        def is_ready() -> bool:
            if process is None or process.poll() is not None:
                raise CheckError(f"{self.name} ended during its start:\n{self.log.read_text(errors='replace')[-3000:]}")
            return self.is_ready()

        wait_for(f"the start of {self.name}", is_ready)

    def stop(self) -> None:
        """Shuts the server down cleanly."""
        self.end(self.stop_signal)

    def kill(self) -> None:
        self.end(signal.SIGKILL)

    def end(self, number: signal.Signals) -> None:
        if self.process:
            self.process.send_signal(number)
            self.process.wait(TIMEOUT_SECONDS)
            self.process = None

    def close(self) -> None:
        self.kill()

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Node(Server):
    """A Vltava broker and controller with an empty data directory. It creates topics on demand."""

    def __init__(self, folder: Path, settings: Mapping[str, object] | None = None, name: str = "node") -> None:
        super().__init__(name, folder)
        controller = f"127.0.0.1:{self.reserve_port()}"
        file = write_properties(folder / f"{name}.properties", {
            "process.roles": "broker,controller",
            "node.id": 1,
            "controller.quorum.voters": f"1@{controller}",
            "controller.listener.names": "CONTROLLER",
            "listeners": f"PLAINTEXT://{self.address},CONTROLLER://{controller}",
            "log.dirs": folder / f"{name}-data",
            "group.initial.rebalance.delay.ms": 0,
            "offsets.topic.num.partitions": 2,
            "offsets.topic.replication.factor": 1,
            "transaction.state.log.num.partitions": 2,
            "transaction.state.log.replication.factor": 1,
            "transaction.state.log.min.isr": 1,
            # A busy machine must not fence its only broker.
            "broker.session.timeout.ms": 90000,
            "vltava.metrics.listener": "",
            **(settings or {}),
        })
        cluster_id = secrets.token_hex(11)[:21] + "A"
        subprocess.run([VLTAVA, "format", "-t", cluster_id, "-c", file], check=True, stdout=subprocess.DEVNULL)
        self.command = [str(VLTAVA), "serve", str(file)]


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


class ApacheWorker(Worker):
    """Apache's distributed worker with the same properties, and with Debezium's PostgreSQL connector."""

    def __init__(self, folder: Path, node: Node, group: str, settings: Mapping[str, object] | None = None,
                 name: str = "apache-worker", flags: tuple[str, ...] = QUICK_JVM) -> None:
        super().__init__(folder, node, group, settings, name)
        self.command = java("org.apache.kafka.connect.cli.ConnectDistributed", str(self.properties), flags=flags)


class Postgres(Server):
    """A PostgreSQL server with `wal_level=logical`. `kill` is an immediate shutdown, which needs crash recovery."""

    stop_signal = signal.SIGINT
    USER, PASSWORD = "postgres", "secret"

    def __init__(self, settings: Mapping[str, object] | None = None, name: str = "postgres",
                 programs: Path | None = None) -> None:
        found = [programs / "initdb"] if programs else sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
        if not found:
            raise CheckError("PostgreSQL is not installed: install Debian's package postgresql")
        self.programs = found[-1].parent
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
