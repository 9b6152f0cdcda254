"""Runs the chart's Connect and registry pods as processes, beside a cluster with TLS and authentication."""

import base64
import http.client
import json
import os
import re
import ssl
import subprocess
import tempfile
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

from harness.expectations import CheckError, expect
from processes import HOSTS, SHIFT, servers
from programs import CHART, run, vltava, wait_until
from rendering import Manifest, of_kind, password_in, render, write_certificate

PORTS = {"connect": 8083 + SHIFT, "registry": 8081 + SHIFT}
# Only the first address is in the certificate.
POD_ADDRESSES = [HOSTS[0], HOSTS[0] + "0"]


def start(stack: ExitStack, work: Path, files: dict[str, str], spec: Manifest, address: str) -> subprocess.Popen[bytes]:
    """Runs the containers of a pod, and returns the last. Apache Kafka is expected in `work`/opt/kafka."""
    pod = Path(tempfile.mkdtemp(dir=work))

    def localize(text: str) -> str:
        text = re.sub(r"kafka-vltava\.shop\.svc\.cluster\.local:(\d+)", lambda it: servers(int(it[1])), text)
        text = re.sub(r"0\.0\.0\.0:(\d+)", lambda it: f"{address}:{int(it[1]) + SHIFT}", text)
        text = text.replace("/opt/kafka", f"{work}/opt/kafka")
        return re.sub(r"/etc/vltava|/run/vltava|(?<==)/plugins", rf"{pod}\g<0>", text)

    for folder in ("etc/vltava", "run/vltava", "bin"):
        (pod / folder).mkdir(parents=True)
    for name, text in files.items():
        (pod / "etc/vltava" / name).resolve().parent.mkdir(exist_ok=True)
        (pod / "etc/vltava" / name).write_text(localize(text))
    for mount in spec["containers"][0]["volumeMounts"]:
        if mount["mountPath"] in ("/etc/vltava-tls", "/etc/vltava-https"):
            write_certificate(work, pod / mount["mountPath"][1:])
    (pod / "bin/vltava").symlink_to(vltava())
    for container in [*spec.get("initContainers", []), *spec["containers"]]:
        env = {"PATH": f"{pod}/bin:{os.environ['PATH']}"}
        for variable in container["env"]:
            secret = variable.get("valueFrom", {}).get("secretKeyRef")
            env[variable["name"]] = password_in(secret["name"]) if secret else localize(variable.get("value", address))
        command = [localize(word) for word in container["command"] + container.get("args", [])]
        if container not in spec["containers"]:
            run(*command, env=env)
        else:
            with (work / "workers.log").open("a") as log:
                process = stack.enter_context(subprocess.Popen(command, env=env, stdout=log, stderr=log))
                stack.callback(process.kill)
    return process


def responds(status: int, address: str, port: int, path: str, body: object = None, *, login: str = "") -> bool:
    context = ssl.create_default_context(cafile="certs/ca.pem")
    context.check_hostname = False
    headers = {"Content-Type": "application/json"}
    if login:
        headers["Authorization"] = f"Basic {base64.b64encode(login.encode()).decode()}"
    try:
        with closing(http.client.HTTPSConnection(address, port, timeout=60, context=context)) as connection:
            connection.request("POST" if body else "GET", path, json.dumps(body) if body else None, headers)
            return connection.getresponse().status == status
    except OSError:
        return False


def check(work: Path, values: str, admin: list[str]) -> None:
    """Writes through each pod, so one of each kind forwards. The user alice exists, and may use all topics."""
    secrets = [f"--set={name}.tlsSecretName=https,{name}.passwordSecretName={name}" for name in PORTS]
    manifests = render(work, "-f", f"{CHART}/ci/platform-values.yaml", "--set", values, *secrets)
    files = of_kind(manifests, "ConfigMap")[0]["data"]
    run(vltava(), "acls", "add", "--principal=User:alice", "--operation=alter", "--cluster", *admin)
    config = {"connector.class": "FileStreamSink", "topics": "t"}
    try:
        with ExitStack() as stack:
            # The leader gets the address that the certificate lacks.
            for address in reversed(POD_ADDRESSES):
                for deployment in of_kind(manifests, "Deployment"):
                    start(stack, work, files, deployment["spec"]["template"]["spec"], address)
                wait_until("Connect is ready", partial(responds, 200, address, PORTS["connect"], "/health"))
                connector = {"name": address, "config": config, "initial_state": "STOPPED"}
                for status, port, path, body in (
                    (201, PORTS["connect"], "/connectors", connector),
                    (200, PORTS["registry"], f"/subjects/{address}/versions", {"schema": '"int"'}),
                ):
                    write = partial(responds, status, address, port, path, body, login="alice:secret")
                    wait_until(path, write)
                    expect(responds(401, address, port, path), f"{path} needs no login")
    except CheckError:
        print(*(log.read_text()[-4000:] for log in work.glob("workers.log")))
        raise
