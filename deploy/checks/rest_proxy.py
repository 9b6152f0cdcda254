"""Runs the REST proxy as the chart's pods do, beside a cluster with TLS and authentication, and as the image does."""

import os
import subprocess
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from harness.expectations import CheckError, expect
from harness.ports import reserve_port
from processes import SHIFT, await_brokers
from programs import ROOT, error_of, http_get, run, vltava, wait_until
from rendering import of_kind, render
from workers import POD_ADDRESSES, responds, start

PORT = 8082 + SHIFT
INSTANCE = "/consumers/http/instances/one"


def check_pods(work: Path, values: str, admin: list[str]) -> None:
    """The user alice exists, and may use all topics."""
    own = "--set=proxy.enabled=true,proxy.tlsSecretName=https,proxy.passwordSecretName=proxy"
    manifests = render(work, "--set", values, own)
    [deployment] = of_kind(manifests, "Deployment")
    files = of_kind(manifests, "ConfigMap")[0]["data"]
    run(vltava(), "topics", "create", "http", "--if-not-exists", *admin)
    run(vltava(), "acls", "add", "--principal=User:alice", "--operation=read", "--group=http", *admin)
    await_brokers()
    named, unnamed = POD_ADDRESSES
    try:
        with ExitStack() as stack:
            for address in POD_ADDRESSES:
                start(stack, work, files, deployment["spec"]["template"]["spec"], address)
            # The instance lives at the address that the certificate lacks.
            for address, path, body in (
                (named, "/topics/http", {"records": [{"value": 1}]}),
                (unnamed, "/consumers/http", {"name": "one"}),
                (named, f"{INSTANCE}/subscription", None),
            ):
                wait_until(path, partial(responds, 200, address, PORT, path, body, login="alice:secret"))
                expect(responds(401, address, PORT, path, body), f"{path} needs no login")
    except CheckError:
        print(*(log.read_text()[-4000:] for log in work.glob("workers.log")))
        raise


def check_image(work: Path, bootstrap: str) -> None:
    port = reserve_port()
    (work / "image-bin").mkdir()
    (work / "image-bin/vltava").symlink_to(vltava())
    variables = ["env", f"PATH={work}/image-bin:{os.environ['PATH']}", f"KAFKA_REST_BOOTSTRAP_SERVERS={bootstrap}",
                 f"KAFKA_REST_LISTENERS=http://127.0.0.1:{port}", "KAFKA_REST_HOST_NAME=127.0.0.1"]
    error_of(*variables, ROOT / "deploy/image/health")
    with subprocess.Popen([*variables, str(ROOT / "deploy/image/run")], cwd=work, stdout=subprocess.DEVNULL) as proxy:
        try:
            wait_until("the proxy lists the broker", lambda: http_get("127.0.0.1", port, "/brokers"))
            run(*variables, ROOT / "deploy/image/health")
        finally:
            proxy.kill()
