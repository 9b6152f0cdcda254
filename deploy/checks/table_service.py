"""Runs the chart's table service as a process, beside a cluster with TLS and authentication."""

import subprocess
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from harness.expectations import CheckError, expect
from processes import HOSTS, SHIFT, await_brokers
from programs import run, vltava, wait_until
from rendering import of_kind, render
from workers import responds, start

PORT = 8181 + SHIFT
TABLE = "/v1/namespaces/kafka/tables/table"


def check(work: Path, values: str, admin: list[str]) -> None:
    """The user alice exists, and may use all topics."""
    own = "enabled=true", "tlsSecretName=https", "passwordSecretName=tables", rf"config.store\.url=file://{work}/tables"
    manifests = render(work, "--set", values, *(f"--set=tables.{it}" for it in own))
    [deployment] = of_kind(manifests, "Deployment")
    files = of_kind(manifests, "ConfigMap")[0]["data"]
    configs = ["--config=vltava.table.enable=true", "--config=vltava.table.commit.interval.ms=1000"]
    run(vltava(), "topics", "create", "table", "--if-not-exists", *configs, *admin)
    run(vltava(), "acls", "add", "--principal=User:tables", "--operation=read,describe-configs", "--topic=table",
        *admin)
    await_brokers()
    subprocess.run([vltava(), "produce", "table", *admin], input=b'{"id": 1}\n', check=True)
    try:
        with ExitStack() as stack:
            start(stack, work, files, deployment["spec"]["template"]["spec"], HOSTS[0])
            wait_until(TABLE, partial(responds, 200, HOSTS[0], PORT, TABLE, login="alice:secret"))
            expect(responds(401, HOSTS[0], PORT, TABLE), "the catalog needs no login")
    except CheckError:
        print(*(log.read_text()[-4000:] for log in work.glob("workers.log")))
        raise
