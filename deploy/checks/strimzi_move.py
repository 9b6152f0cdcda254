"""Follows docs/how-to/strimzi.md. A single node, and objects as Strimzi leaves them, stand for the old cluster."""

import json
import re
import shlex
import subprocess
import textwrap
from pathlib import Path

from api_server import kubectl
from harness.expectations import expect, expect_equal, expect_in
from harness.ports import reserve_ports
from installation import ADMIN, CLUSTER_LABEL, Installation, acls, admin, make_ca, overrides, user_spec
from programs import ROOT, run, vltava, wait_until
from rendering import DOMAIN, of_kind, render

GUIDE = (ROOT / "docs/how-to/strimzi.md").read_text()
USERS = {"by-password": "scram-sha-512", "by-certificate": "tls"}
OLD_STATUS = {"observedGeneration": 1, "conditions": [{"type": "Ready", "status": "True"}]}


def blocks(language: str) -> list[str]:
    return [textwrap.dedent(it) for it in re.findall(rf"```{language}\n(.*?) *```", GUIDE, re.DOTALL)]


def start_source(it: Installation) -> list[str]:
    port, controller = reserve_ports(2)
    keys = [f"listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}", "log.retention.hours=720"]
    keys += [f"vltava.{service}.listener=" for service in ("metrics", "console", "registry", "proxy")]
    serve = [str(vltava()), "serve", "--log=error", *(f"--set={key}" for key in keys)]
    it.stack.callback(it.stack.enter_context(subprocess.Popen(serve, stdout=subprocess.DEVNULL)).kill)
    Path("source.properties").write_text(f"bootstrap.servers=127.0.0.1:{port}\n")
    return [f"--bootstrap-server=127.0.0.1:{port}", "--timeout-ms=120000"]


def credentials(name: str) -> dict[str, bytes]:
    if USERS[name] != "tls":
        login = f'org.apache.kafka.common.security.scram.ScramLoginModule required username="{name}" password="Old1";'
        return {"password": b"Old1", "sasl.jaas.config": login.encode()}
    request = run("openssl", "req", "-newkey", "rsa:2048", "-noenc", "-keyout", "user.key", "-subj", f"/CN={name}")
    issuer = ["-CA", "clients-ca.crt", "-CAkey", "clients-ca.key"]
    run("openssl", "x509", "-req", *issuer, "-days", "200", "-out", "user.crt", stdin=request)
    run(
        "openssl",
        "pkcs12",
        "-export",
        "-in",
        "user.crt",
        "-inkey",
        "user.key",
        "-out",
        "user.p12",
        "-passout",
        "pass:Old2",
    )
    files = {file: Path(file).read_bytes() for file in ("user.crt", "user.key", "user.p12")}
    return files | {"ca.crt": Path("clients-ca.crt").read_bytes(), "user.password": b"Old2"}


def leave_strimzis_objects(it: Installation) -> None:
    make_ca("cluster-ca")
    it.put_ca("cluster-ca")
    kubectl("create", "deployment", "shop-entity-operator", "--image=none")
    for name, spec in {"ledger": {"partitions": 2, "config": {"segment.ms": 3600000}}, "archive": {}}.items():
        it.create(f"kafkatopics/{name}", spec, finalizers=["strimzi.io/topic-operator"])
        it.change(f"kafkatopics/{name}/status", status=OLD_STATUS | {"topicName": name})
    for name, authentication in USERS.items():
        uid = it.create(f"kafkausers/{name}", user_spec(authentication, "ledger", "Read", "Write"))["metadata"]["uid"]
        owner = {
            "apiVersion": "kafka.strimzi.io/v1",
            "kind": "KafkaUser",
            "name": name,
            "uid": uid,
            "blockOwnerDeletion": True,
        }
        labels = {CLUSTER_LABEL: "shop", "strimzi.io/kind": "KafkaUser"}
        labels["app.kubernetes.io/managed-by"] = "strimzi-user-operator"
        it.put_secret(name, credentials(name), labels=labels, ownerReferences=[owner])


def applications_keep_their_secrets_in_a_move_from_strimzi(it: Installation) -> None:
    check_names, stop_strimzi, sign, remove_finalizers, compare, renew_ca = blocks("sh")
    source = start_source(it)
    run(vltava(), "topics", "create", "ledger", "--partitions=2", "--config=segment.ms=3600000", *source)
    # A default of the old cluster reaches the new one as such an override, which the resource does not have.
    run(vltava(), "topics", "create", "archive", "--config=retention.ms=-1", *source)
    run(vltava(), "produce", "ledger", *source, stdin="old\n")
    leave_strimzis_objects(it)
    before = {name: it.api.call("GET", f"secrets/{name}") for name in USERS}

    it.create("kafkausers/connect", {})
    expect_equal("reserved names", run("bash", "-c", check_names).split(), ["kafkauser.kafka.strimzi.io/connect"])
    it.api.call("DELETE", "kafkausers/connect")
    run("bash", "-euo", "pipefail", "-c", stop_strimzi + sign)
    run(
        "openssl",
        "verify",
        "-CAfile",
        "cluster-ca.crt",
        "-verify_hostname",
        f"kafka-vltava-broker-0.{DOMAIN}",
        "tls.crt",
    )
    Path("values.yaml").write_text(blocks("yaml")[0])
    manifests = render(it.work, "-f", "values.yaml", "--set=operator.enabled=true")
    needed = set(re.findall(r'"(?:secretName|secretKeyRef": \{[^}]*"name)": "([^"]+)"', json.dumps(manifests)))
    needed -= {secret["metadata"]["name"] for secret in of_kind(manifests, "Secret")}
    expect(
        len(needed) == 4 and all(map(it.secret, needed)) and not of_kind(manifests, "CustomResourceDefinition"), needed
    )

    admin("mirrors", "create", "old", "--source=source.properties", "--topics=ledger|archive")
    wait_until("the topics are mirrored", lambda: overrides("ledger") and overrides("archive"), 60)
    it.start_operator("--resync-interval=2s")
    it.wait("kafkatopics/ledger", "Ready=False", "finalizer")
    run("bash", "-euo", "pipefail", "-c", remove_finalizers)
    script = f'vltava() {{ {vltava()} "$@" {shlex.join(ADMIN)}; }}\n{compare}'
    wait_until("nothing differs", lambda: "no differences" in run("bash", "-eo", "pipefail", "-c", script), 60)
    it.wait("kafkatopics/archive", "Warning=True", "after the switch it is rejected")
    expect_in("of which 1 will be rejected", run("bash", "-eo", "pipefail", "-c", script))
    topic_id = it.wait("kafkatopics/ledger")["topicId"]

    admin("mirrors", "promote", "old")
    it.wait("kafkatopics/archive", "Ready=False", "retention.ms")
    expect_equal("the retention", overrides("archive")["retention.ms"], "-1")
    it.change("kafkatopics/archive", spec={"config": {"retention.ms": -1}})
    it.wait("kafkatopics/archive")
    wait_until("the topic equals its resource", lambda: overrides("ledger") == {"segment.ms": "3600000"}, 60)
    expect_equal("the id", it.wait("kafkatopics/ledger")["topicId"], topic_id)
    for name, principal in zip(USERS, ("User:by-password", "User:CN=by-certificate"), strict=True):
        expect_equal("the Secret", it.api.call("GET", f"secrets/{name}"), before[name])
        expect_equal(
            "ACLs", acls(principal), {f"ALLOW {operation} TOPIC LITERAL ledger" for operation in ("READ", "WRITE")}
        )
        run(vltava(), "produce", "ledger", *it.client_of(name), stdin=f"{name}\n")
    expect_equal(
        "records",
        sorted(run(vltava(), "consume", "ledger", *it.client_of("by-password")).split()),
        sorted(["old", *USERS]),
    )
    admin("mirrors", "delete", "old")

    run("bash", "-euo", "pipefail", "-c", renew_ca)
    run("openssl", "verify", "-CAfile", "ca.crt", "user.crt")
    wait_until(
        "the user has the renewed CA", lambda: it.secret("by-certificate")["ca.crt"] == Path("ca.crt").read_bytes(), 60
    )
    run(vltava(), "topics", "list", *it.client_of("by-certificate"))
