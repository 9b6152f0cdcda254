"""Runs the commands of docs/tutorials/postgres-to-s3.md. Only the ports are replaced."""

import os
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from connect.servers import Postgres
from harness.environment import VLTAVA
from harness.expectations import expect
from harness.pages import Shell, with_ports
from harness.ports import reserve_port

LISTENERS = "--set listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093 --set vltava.metrics.listener="


def check(folder: Path, passed: Callable[[str], None]) -> None:
    with Postgres(name="tutorial-postgres") as postgres:
        ports = {5432: postgres.port} | {usual: reserve_port() for usual in [8083, 9000, 9092, 9093]}
        environment = {
            "PATH": f"{VLTAVA.parent}:{postgres.programs}:{os.environ['PATH']}",
            "VLTAVA_BOOTSTRAP_SERVER": f"localhost:{ports[9092]}",
            "VLTAVA_CONNECT_URL": f"http://localhost:{ports[8083]}",
        }

        def adapt(text: str) -> str:
            return with_ports(text.replace("vltava serve", f"vltava serve {LISTENERS}"), ports)

        with closing(Shell(folder, environment, adapt)) as shell:
            shell.follow("tutorials/postgres-to-s3.md")
        expect(not postgres.sql("SELECT 1 FROM pg_replication_slots"), "the tutorial has left its slot behind")
        passed("the tutorial's commands work")
