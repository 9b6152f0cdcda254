"""Runs the commands of the tutorials with Iceberg tables. Only the ports and DuckDB's download are replaced."""

import os
import sys
from contextlib import closing
from pathlib import Path

from connect.servers import Postgres
from harness.environment import ROOT, VLTAVA
from harness.pages import Shell, with_ports
from harness.ports import reserve_port

LISTENERS = ("--set listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093 --set vltava.metrics.listener= "
             "--set vltava.registry.listener= --set vltava.console.listener=")


def follow(page, folder, postgres=None):
    ports = {usual: reserve_port() for usual in (8083, 8181, 9092, 9093)} | ({5432: postgres.port} if postgres else {})
    programs = [VLTAVA.parent, Path(sys.executable).parent, *([postgres.programs] if postgres else [])]
    environment = {"PATH": ":".join(map(str, [*programs, os.environ["PATH"]])), "PYTHONPATH": str(ROOT / "interop"),
                   "VLTAVA_BOOTSTRAP_SERVER": f"localhost:{ports[9092]}", "TMPDIR": str(folder),
                   "VLTAVA_CONNECT_URL": f"http://localhost:{ports[8083]}",
                   "VLTAVA_TABLES_URL": f"http://localhost:{ports[8181]}", "AWS_EC2_METADATA_DISABLED": "true"}

    def adapt(text):
        text = text.replace("vltava serve", f"vltava serve {LISTENERS}").replace("PGPORT=5432", 'PGPORT="5432"')
        text = text.replace("import duckdb", "import tables.engines")
        return with_ports(text.replace("duckdb.connect()", "tables.engines.open_duckdb()"), ports)

    with closing(Shell(folder, environment, adapt)) as shell:
        shell.follow(page)


def test_tutorial(folder):
    follow("tutorials/iceberg-table.md", folder)


def test_database_into_the_lake(folder):
    with Postgres() as postgres:
        follow("tutorials/database-to-lake.md", folder, postgres)
