"""What the image and the chart must do on a Kubernetes node. The scenarios run in order and build on each other."""

import base64
import json
import re
import shutil
import time
from functools import partial
from pathlib import Path
from typing import Any

import stages
from harness.expectations import expect
from images import IMAGE
from load import load
from node import ADDRESS, HOST, ZONE, apply, get, kubectl
from programs import CHART, error_of, http_get, run, vltava, wait_until

SERVERS = ["--bootstrap-server", "vltava.default.svc.cluster.local:9092"]
PODS = [f"vltava-broker-{ordinal}" for ordinal in range(3)]
STARTED = "Transitioning from RECOVERY to RUNNING"
PASSWORD = 'alice\'s "secret" \\ $HOME'


def helm(*arguments: str | Path) -> None:
    run("helm", *arguments, "--wait", "--timeout", "10m")


def ready_pods() -> dict[str, str]:
    """The names and unique ids of the pods that are ready and not terminating."""
    pods = get("pods")["items"]
    return {
        pod["metadata"]["name"]: pod["metadata"]["uid"]
        for pod in pods
        if "deletionTimestamp" not in pod["metadata"]
        and any(it["type"] == "Ready" and it["status"] == "True" for it in pod["status"].get("conditions", []))
    }


def start_pod(name: str, read_only: bool, **container: Any) -> None:
    context = {
        "runAsNonRoot": True,
        "readOnlyRootFilesystem": read_only,
        "allowPrivilegeEscalation": False,
        "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    }
    containers = [{"name": name, "image": IMAGE, "securityContext": context, **container}]
    apply("Pod", name, spec={"containers": containers, "terminationGracePeriodSeconds": 1})
    wait_until(f"{name} runs", lambda: name in ready_pods())


def image_runs_without_settings_on_a_read_only_root() -> None:
    start_pod("plain", read_only=True)
    wait_until("the node has started", lambda: STARTED in kubectl("logs", "plain"))
    kubectl("exec", "plain", "--", "/etc/kafka/docker/health")
    local = ["--bootstrap-server", "localhost:9092"]
    kubectl("exec", "plain", "--", "/opt/kafka/bin/kafka-topics.sh", *local, "--create", "--topic", "first")
    expect(kubectl("exec", "plain", "--", "kafka-topics", *local, "--list") == "first\n", "the topic is listed")
    kubectl("exec", "plain", "--", "test", "-f", "/var/lib/kafka/data/meta.properties")
    kubectl("delete", "pod", "plain")


def image_starts_the_way_testcontainers_does() -> None:
    script = "/tmp/testcontainers_start.sh"
    start_pod("waiting", read_only=False, args=["sh", "-c", f"while [ ! -f {script} ]; do sleep 0.1; done; {script}"])
    text = "#!/bin/bash\nexport KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:19092\n/etc/confluent/docker/run\n"
    kubectl("exec", "-i", "waiting", "--", "sh", "-c", f"cat >/tmp/a; chmod +x /tmp/a; mv /tmp/a {script}", stdin=text)
    wait_until("the node has started", lambda: STARTED in kubectl("logs", "waiting"))
    kubectl("exec", "waiting", "--", "vltava", "topics", "list", "--bootstrap-server", "localhost:19092")
    kubectl("delete", "pod", "waiting")


def three_pods_form_a_cluster() -> None:
    helm("upgrade", "--install", "vltava", CHART)
    expect(sorted(ready_pods()) == PODS, ready_pods())
    wait_until("the Service routes", lambda: run(vltava(), "topics", "list", *SERVERS) is not None)
    quorum = json.loads(run(vltava(), "quorum", "describe", "--json", *SERVERS))
    expect(len(quorum["voters"]) == 3, quorum)
    error = error_of("helm", "upgrade", "vltava", CHART, "--set", "controllers.count=5,brokers.count=5")
    expect("controllers.count" in error and "cannot change" in error, error)


def replace(pod: str, *first: list[str]) -> None:
    old = ready_pods()[pod]
    for command in first:
        kubectl(*command)
    kubectl("delete", "pod", pod, "--grace-period=1")
    wait_until(f"{pod} is back", lambda: ready_pods().get(pod, old) != old)


def deleted_pod_returns() -> None:
    with load("deleted", SERVERS):
        replace(PODS[1])


def pod_that_lost_its_volume_rejoins_the_same_cluster() -> None:
    def identity() -> list[str]:
        text = kubectl("exec", PODS[0], "--", "cat", "/var/lib/kafka/data/log/meta.properties")
        return [re.findall(f"{key}=(.*)", text)[0] for key in ("cluster.id", "directory.id")]

    before, records = identity(), sorted(run(vltava(), "consume", "deleted", *SERVERS).split())
    with load("volume", SERVERS):
        replace(PODS[0], ["delete", "pvc", f"data-{PODS[0]}", "--wait=false"])
    after = identity()
    expect(after[0] == before[0] and after[1] != before[1], f"{before} became {after}")
    kubectl("exec", PODS[0], "--", "sh", "-c", "ls /var/lib/kafka/data/log/deleted-2/*.log")
    expect(sorted(run(vltava(), "consume", "deleted", *SERVERS).split()) == records, "earlier records are lost")


def put_secret(name: str, **values: str) -> None:
    apply("Secret", name, stringData=values)


def issue_certificate(name: str = "secured-vltava") -> None:
    """Puts a certificate of a new CA into the Secret. The CA is in the folder `certs`."""
    shutil.rmtree("certs", ignore_errors=True)
    domain = "default.svc.cluster.local"
    hosts = [f"*.{name}-nodes.{domain}", f"{name}.{domain}", ADDRESS]
    run(vltava(), "certs", "dev", *(f"--host={host}" for host in hosts))
    pem = Path("certs/server.pem").read_text()
    key = re.findall("-----BEGIN PRIVATE KEY.*?END PRIVATE KEY-----\n", pem, re.DOTALL)[0]
    files = {"tls.key": key, "tls.crt": pem.replace(key, ""), "ca.crt": Path("certs/ca.pem").read_text()}
    put_secret("node-certificate", **files)


def as_alice(*arguments: str) -> list[str]:
    """A command that connects from outside, through a node port."""
    escaped = re.sub(r'[\\"]', r"\\\g<0>", PASSWORD).replace("\\", "\\\\")
    Path("alice.properties").write_text(
        "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location=certs/ca.pem\n"
        "sasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule"
        f' required username="alice" password="{escaped}";\n'
    )
    return [str(vltava()), *arguments, "--bootstrap-server", f"{HOST}:31090", "--command-config", "alice.properties"]


def separate_roles_with_tls_users_racks_and_outside_access() -> None:
    issue_certificate()
    put_secret("admin", password="admin secret\n")
    put_secret("alice", password=PASSWORD)
    # The ids that OpenShift would assign: a user that the image does not know, in group 0.
    ids = 'podSecurityContext={"runAsUser":1000680000,"runAsGroup":0,"fsGroup":1000680000}'
    helm("install", "secured", CHART, "-f", CHART / "ci/secured-values.yaml", "--set-json", ids)
    run(*as_alice("produce", "orders"), stdin="hello\n")
    expect(run(*as_alice("consume", "orders")) == "hello\n", "alice reads her record")
    expect("AUTHORIZATION_FAILED" in error_of(*as_alice("topics", "create", "other")), "alice has no other rights")
    expect(run(*as_alice("cluster", "describe")).count(ZONE) == 3, "each broker has its node's zone as rack")
    consumer = "deployment/secured-vltava-example-consumer"
    wait_until(
        "the example consumer prints a date", lambda: f"UTC {time.gmtime().tm_year}" in kubectl("logs", consumer)
    )


def renewed_certificate_is_used_without_a_restart() -> None:
    before = {name: uid for name, uid in ready_pods().items() if "example" not in name}
    issue_certificate()
    for port in range(31090, 31093):
        probe = ["openssl", "s_client", "-connect", f"{HOST}:{port}", "-CAfile", "certs/ca.pem"]
        wait_until(f"port {port} presents the new certificate", partial(run, *probe, "-verify_return_error"))
    run(*as_alice("produce", "orders"), stdin="again\n")
    expect(before.items() <= ready_pods().items(), "a pod was replaced")


def operator_runs_in_a_pod() -> None:
    """It needs no other scenario. The operator has the pod's service account, and passes the kubelet's probes."""
    issue_certificate("operated-vltava")
    put_secret("operated-admin", password="admin secret")
    put_secret("operator", password=PASSWORD)
    values = "tls.enabled=true,tls.secretName=node-certificate,auth.enabled=true,auth.adminSecretName=operated-admin"
    values += ",operator.enabled=true,operator.passwordSecretName=operator,operator.deleteTopics=true"
    helm("install", "operated", CHART, "-f", CHART / "ci/single-values.yaml", "--set", values)

    metadata = {"labels": {"strimzi.io/cluster": "operated"}}
    rule = {"resource": {"type": "topic", "name": "inbox"}, "operations": ["Read", "Write"]}
    user = {"authentication": {"type": "scram-sha-512"}, "authorization": {"type": "simple", "acls": [rule]}}
    apply("KafkaTopic", "inbox", "kafka.strimzi.io/v1", metadata=metadata, spec={"partitions": 2})
    apply("KafkaUser", "ann", "kafka.strimzi.io/v1", metadata=metadata, spec=user)
    kubectl("wait", "kafkatopic/inbox", "kafkauser/ann", "--for=condition=Ready", "--timeout=5m")
    password = base64.b64decode(get("secrets/ann")["data"]["password"]).decode()
    login = stages.login("operated-vltava.default.svc.cluster.local:9092", "SCRAM-SHA-512", "ann", password)
    wait_until("ann can write", lambda: run(vltava(), "produce", "inbox", *login, stdin="hello\n") is not None)
    expect("created topic inbox" in kubectl("describe", "kafkatopic", "inbox"), "the topic has no Event")

    [pod] = [it for it in get("pods")["items"] if it["metadata"]["name"].startswith("operated-vltava-operator")]
    metrics = http_get(pod["status"]["podIP"], 9644, "/metrics") or ""
    expect("vltava_operator_leader 1" in metrics, metrics)
    expect(pod["status"]["containerStatuses"][0]["restartCount"] == 0, "the operator was restarted")

    kubectl("delete", "kafkatopic", "inbox")
    kubectl("rollout", "restart", "deployment/operated-vltava-operator")
    wait_until("the topic is deleted", lambda: "inbox" not in run(vltava(), "topics", "list", *login))
