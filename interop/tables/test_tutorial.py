"""Runs the commands of docs/tutorials/iceberg-table.md. Only the ports are replaced."""

import os
import sys
from contextlib import closing
from pathlib import Path

from harness.environment import VLTAVA
from harness.pages import Shell, with_ports
from harness.ports import reserve_port

LISTENERS = ("--set listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093 --set vltava.metrics.listener= "
             "--set vltava.registry.listener= --set vltava.console.listener=")


def test_tutorial(folder):
    ports = {usual: reserve_port() for usual in (8181, 9092, 9093)}
    environment = {"PATH": f"{VLTAVA.parent}:{Path(sys.executable).parent}:{os.environ['PATH']}",
                   "VLTAVA_BOOTSTRAP_SERVER": f"localhost:{ports[9092]}", "TMPDIR": str(folder),
                   "VLTAVA_TABLES_URL": f"http://localhost:{ports[8181]}", "AWS_EC2_METADATA_DISABLED": "true"}

    def adapt(text):
        return with_ports(text.replace("vltava serve", f"vltava serve {LISTENERS}"), ports)

    with closing(Shell(folder, environment, adapt)) as shell:
        shell.follow("tutorials/iceberg-table.md")
