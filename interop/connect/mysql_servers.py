"""MySQL and MariaDB servers, and a connector that captures one of their databases."""

import itertools
import json
import os
import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Self

import pymysql  # type: ignore[import-untyped,unused-ignore]

from connect.servers import APACHE, Worker
from harness.environment import ROOT, VLTAVA, installed
from harness.expectations import expect
from harness.node import Node
from harness.server import Server
from harness.topics import Reader
from harness.waiting import TIMEOUT_SECONDS, wait_for

CLASSES = {"mysql": "io.debezium.connector.mysql.MySqlConnector",
           "mariadb": "io.debezium.connector.mariadb.MariaDbConnector"}
KINDS = (os.environ.get("MYSQL_KINDS") or ",".join(CLASSES)).split(",")
# Apache's worker takes the directory `libs` in it as one plug-in.
DEBEZIUM = {"plugin.path": APACHE.parent / "debezium-mysql"}
MANUAL = ROOT / "docs/reference/connectors/mysql.md"
SERVER_IDS = itertools.count(1)


def manual(language: str) -> str:
    """The manual's first example in a language."""
    return MANUAL.read_text().split(f"```{language}\n")[1].split("```")[0]


class Session:
    """A connection of root."""

    def __init__(self, port: int, database: str | None = None) -> None:
        self.connection = pymysql.connect(host="127.0.0.1", port=port, user="root", database=database, autocommit=True,
                                          ssl_disabled=True, client_flag=pymysql.constants.CLIENT.MULTI_STATEMENTS)
        self("SET time_zone = '+00:00', sql_mode = ''")

    def __call__(self, script: str) -> list[Any]:
        """Runs statements, and returns the rows of the last."""
        with self.connection.cursor() as cursor:
            cursor.execute(script.strip())
            while cursor.nextset():
                pass
            return list(cursor.fetchall())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.connection.close()


class MySql(Server):
    """A server of either kind with a binlog and GTIDs. With `origin`, it starts as a copy of that stopped server."""

    def __init__(self, folder: Path, kind: str, origin: "MySql | None" = None) -> None:
        number = next(SERVER_IDS)
        super().__init__(f"{kind}-{number}", folder)
        self.kind, self.is_mariadb, self.data = kind, kind == "mariadb", folder / self.name
        options = ["--no-defaults", f"--datadir={self.data}", *(["--user=root"] if os.geteuid() == 0 else []),
                   "--innodb-buffer-pool-size=96M", "--innodb-flush-log-at-trx-commit=2", "--innodb-doublewrite=0",
                   "--innodb-flush-method=nosync", "--character-set-server=utf8mb4", "--max-allowed-packet=64M"]
        if self.is_mariadb:
            self.command = ["mariadbd", *options, "--innodb-log-file-size=16M", "--debug-no-sync"]
            install = ["mariadb-install-db", *self.command[1:], "--auth-root-authentication-method=normal",
                       "--skip-test-db"]
            self.command += ["--binlog-format=ROW", "--log-slave-updates"]
        else:
            self.command = [str(installed("mysql/bin/mysqld")), *options, "--innodb-redo-log-capacity=32M"]
            install = [*self.command, "--initialize-insecure"]
            self.command += ["--mysqlx=OFF", "--gtid-mode=ON", "--enforce-gtid-consistency"]
        if origin:
            shutil.copytree(origin.data, self.data, ignore=shutil.ignore_patterns("auto.cnf"))
        else:
            with self.log.open("ab") as log:
                subprocess.run(install, check=True, stdout=log, stderr=log)
        self.command += [f"--port={self.port}", "--bind-address=127.0.0.1", "--socket=", f"--server-id={number}",
                         "--log-bin=binlog", "--sync-binlog=0", "--binlog-row-metadata=FULL",
                         "--default-time-zone=+02:00"]

    def is_ready(self) -> bool:
        try:
            return bool(self.sql("SELECT 1"))
        except pymysql.OperationalError:
            return False

    def sql(self, script: str, database: str | None = None) -> list[Any]:
        with Session(self.port, database) as session:
            return session(script)

    def connector(self, prefix: str, database: str) -> dict[str, object]:
        """A configuration for the manual's user."""
        return {"connector.class": CLASSES[self.kind], "database.hostname": "127.0.0.1", "database.port": self.port,
                "database.user": "capture", "database.password": "secret", "database.include.list": database,
                "database.server.id": next(SERVER_IDS), "topic.prefix": prefix}


def history(node: Node, prefix: str) -> dict[str, object]:
    """The keys that only Debezium needs."""
    return {"schema.history.internal.kafka.bootstrap.servers": node.address,
            "schema.history.internal.kafka.topic": f"history-{prefix}"}


class Pipeline:
    """A database and its connector, which have the same name."""

    def __init__(self, name: str, server: MySql, node: Node, worker: Worker) -> None:
        self.name, self.server, self.node, self.worker = name, server, node, worker
        self.config, self.marks = server.connector(name, name), 0
        self.readers: dict[str, Reader] = {}
        server.sql(f"CREATE DATABASE {name}; CREATE TABLE {name}.zz_marks (id int PRIMARY KEY)")

    def close(self) -> None:
        self.worker.request("DELETE", f"/connectors/{self.name}")
        for reader in self.readers.values():
            reader.consumer.close()

    def sql(self, script: str) -> list[Any]:
        return self.server.sql(script, self.name)

    def start(self, config: Mapping[str, object] | None = None) -> None:
        self.config |= config or {}
        self.worker.call("PUT", f"/connectors/{self.name}/config", self.config)
        self.worker.call("PUT", f"/connectors/{self.name}/resume")

    def stream(self, config: Mapping[str, object] | None = None) -> None:
        self.start(config)
        wait_for("the stream", lambda: self.details().get("phase") == "streaming")
        self.catch_up()

    def stop(self) -> None:
        self.worker.call("PUT", f"/connectors/{self.name}/stop")
        self.worker.wait_for_states(self.name, "STOPPED")

    def task(self) -> Any:
        return (self.worker.request("GET", f"/connectors/{self.name}/status").body.get("tasks") or [{}])[0]

    def details(self) -> Any:
        task = self.task()
        expect(task.get("state") != "FAILED" or task.get("next_restart_ms") is not None, str(task))
        return task.get("details") or {}

    def shows(self, text: str) -> None:
        wait_for(f"`{text}` in the status", lambda: text in json.dumps(self.task()))

    def fails(self, text: str) -> None:
        trace = wait_for(f"the failure `{text}`", lambda: self.task().get("trace"))
        expect(text in trace, f"the failure lacks `{text}`: {trace}")
        self.stop()

    def reader(self, table: str) -> Reader:
        topic = f"{self.name}.{self.name}.{table}"
        if table not in self.readers:
            self.readers[table] = Reader(self.node, topic, overrides={"topic.metadata.refresh.interval.ms": 200})
        return self.readers[table]

    def catch_up(self) -> None:
        """Waits until the connector has stored an offset after all changes so far."""
        self.marks += 1
        status = "SHOW MASTER STATUS" if self.server.is_mariadb else "SHOW BINARY LOG STATUS"
        end = self.sql(f"INSERT INTO zz_marks VALUES ({self.marks}); {status}")[0][:2]

        def has_arrived() -> bool:
            self.details()
            offset = self.offset()
            is_own = str(offset.get("vltava_file_id")).startswith(f"[{self.server.name.partition('-')[2]},")
            return is_own and "snapshot" not in offset and (offset["file"], offset["pos"]) >= end

        wait_for(f"{self.name} to reach {end}", has_arrived)

    def offset(self) -> Any:
        stored = self.worker.call("GET", f"/connectors/{self.name}/offsets")["offsets"]
        return stored[0]["offset"] if stored else {}

    def events(self, table: str = "t") -> list[Any]:
        return [json.loads(it.value) for it in self.reader(table).read_to_end() if it.value]

    def copy(self, table: str = "t") -> list[Any]:
        """The rows that the topic adds up to."""
        rows = {it.key: it.value and json.loads(it.value)["after"] for it in self.reader(table).read_to_end()}
        return sorted((row for row in rows.values() if row), key=lambda row: row["id"])

    def check_copy(self, table: str = "t") -> None:
        """For a table of integers and text."""
        self.catch_up()
        differing = {tuple(row.values()) for row in self.copy(table)} ^ set(self.sql(f"SELECT * FROM {table}"))
        expect(not differing, f"the copy of {table} differs in {len(differing)} rows: {differing!s:.500}")

    def snapshot(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [str(VLTAVA), "connect", "snapshot", self.name, *arguments, "--url", self.worker.url, "--json"]
        return subprocess.run(command, capture_output=True, text=True, check=False, timeout=TIMEOUT_SECONDS)


def numbers(first: int, last: int) -> str:
    """A table with the column `n`."""
    digits = "(" + " UNION ALL ".join(f"SELECT {digit} d" for digit in range(10)) + ")"
    places = range(len(str(last - first)))
    total = " + ".join([str(first), *(f"d{it}.d * {10 ** it}" for it in places)])
    return f"(SELECT {total} n FROM {', '.join(f'{digits} d{it}' for it in places)} WHERE {total} <= {last}) numbers"
