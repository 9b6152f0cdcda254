"""What the operator does with topics, users and connectors, and what the chart's job does."""

import json
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from api_server import kubectl
from harness.expectations import expect, expect_equal, expect_in
from harness.waiting import wait_for
from installation import (
    ADMIN,
    CLUSTER_LABEL,
    OWNER,
    VALUES,
    Installation,
    acls,
    admin,
    orphans,
    overrides,
    replicas,
    scram,
    topic_names,
    user_names,
    user_spec,
)
from programs import CHART, error_of, http_get, run, vltava, wait_until
from rendering import of_kind, password_in, render


def job_only_adds(it: Installation) -> None:
    admin("topics", "create", "old", "--partitions=3", "--replication-factor=2", "--config=segment.ms=3600000")
    admin("acls", "add", "--principal=User:a@b.c", "--operation=read", "--group=earlier")
    values = {
        "topics": [
            {"name": "old", "partitions": 1, "replicationFactor": 3, "config": {"retention.ms": 604800000}},
            {"name": "New_1", "partitions": 2, "config": {"cleanup.policy": "compact,delete"}},
            {"name": "New_1", "partitions": 5, "config": {"min.cleanable.dirty.ratio": 0.25}},
        ],
        "auth": {
            "users": [{"name": "a@b.c", "secretName": "first"}],
            "acls": [
                {"principal": "User:a@b.c", "operations": ["describe-configs"], "topic": "N", "prefixed": True},
                {"principal": "User:a@b.c", "operations": ["idempotent-write"], "cluster": True},
                {"principal": "User:CN=x, O=y", "operations": ["read"], "group": "*"},
                {"principal": "User:*", "operations": ["describe"], "topic": "old"},
                {"principal": "Group:o'brien", "operations": ["all"], "transactionalId": "$(x)", "deny": True},
            ],
        },
    }
    Path("job.json").write_text(json.dumps(values))
    careful = render(it.work, *VALUES, "-f", "job.json", "--set=provision.rejectRisky=true")
    expect_in("--reject-risky -f", json.dumps(of_kind(careful, "Job")))
    manifests = render(it.work, *VALUES, "-f", "job.json")
    own = [manifest for manifest in manifests if manifest["metadata"]["name"] == "kafka-vltava-provision"]
    kubectl("create", "--dry-run=server", "-f", "-", stdin="\n".join(map(json.dumps, own)))
    [container] = of_kind(own, "Job")[0]["spec"]["template"]["spec"]["containers"]
    for rest in ("\n", "\r\nsecond line\nthird line\n"):
        container["env"][-1] = {"name": "PASSWORD_0", "value": password_in("first") + rest}
        job = it.start_pod(manifests, "kafka-vltava-provision")
        wait_for("the job ends", job.poll, 30, until=lambda code: code == 0)

    expect_equal(
        "old", (replicas("old"), overrides("old")), ([2] * 3, {"retention.ms": "604800000", "segment.ms": "3600000"})
    )
    expect_equal("new", replicas("New_1"), [3, 3])
    expect_equal("new", overrides("New_1"), {"cleanup.policy": "compact,delete", "min.cleanable.dirty.ratio": "0.25"})
    wanted = {
        "READ GROUP LITERAL earlier",
        "DESCRIBE_CONFIGS TOPIC PREFIXED N",
        "IDEMPOTENT_WRITE CLUSTER LITERAL kafka-cluster",
    }
    expect_equal("ACLs", acls("User:a@b.c"), {f"ALLOW {acl}" for acl in wanted})
    expect_equal("ACLs", acls("User:CN=x, O=y"), {"ALLOW READ GROUP LITERAL *"})
    expect_equal("ACLs", acls("User:*"), {"ALLOW DESCRIBE TOPIC LITERAL old"})
    expect_equal("ACLs", acls("Group:o'brien"), {"DENY ALL TRANSACTIONALID LITERAL $(x)"})
    run(vltava(), "topics", "list", *scram("a@b.c", password_in("first")))


def definitions_are_installed_once_and_kept(it: Installation) -> None:
    expect_equal("definitions", run("helm", "get", "manifest", "kafka").count("kind: CustomResourceDefinition"), 3)
    expect_in("kind: CustomResourceDefinition", run("helm", "upgrade", "kafka", CHART, *VALUES, "--dry-run=server"))
    other = run("helm", "install", "other", CHART, "--set=operator.enabled=true", "--dry-run=server")
    expect("CustomResourceDefinition" not in other, "a second release takes over the definitions")
    account = "--as=system:serviceaccount:shop:kafka-vltava-operator"
    for request in ("list secrets", "delete secrets", "delete kafkatopics", "patch kafkausers", "update leases/other"):
        error_of("kubectl", "auth", "can-i", *request.split(), account)
    expect(it.api.call("GET", "kafkatopics") is not None, "the topics are not defined")


def definitions_reject_what_strimzis_reject(it: Installation) -> None:
    def status(kind: str, spec: object, version: str = "v1") -> int:
        resource = {"apiVersion": f"kafka.strimzi.io/{version}", "kind": f"Kafka{kind}", "metadata": {"name": "a"}}
        path = f"/apis/kafka.strimzi.io/{version}/namespaces/shop/kafka{kind.lower()}s?dryRun=All"
        return it.api.exchange("POST", path, resource | {"spec": spec})[0]

    def with_rule(**fields: object) -> object:
        rule = {"resource": {"type": "topic", "name": "a"}, "operations": ["Read"]} | fields
        return {"authorization": {"type": "simple", "acls": [rule]}}

    topics: list[object] = [None, {"partitions": 0}, {"partitions": "1"}, {"replicas": 32768}, {"config": []}]
    authentications: list[object] = [{}, {"type": "TLS"}, {"type": "scram-sha-512", "password": {}}]
    for kind, validity, renewal in (("tls", 9, None), ("tls", None, 9), ("tls", 9, 9), ("tls-external", 9, 1)):
        authentications.append({"type": kind, "validityDays": validity, "renewalDays": renewal})
    users: list[object] = [{"authentication": authentication} for authentication in authentications]
    users += [{"authorization": {"type": "simple"}}, {"quotas": {"producerByteRate": 1.5}}]
    users += [with_rule(operations=["read"]), with_rule(type="Deny"), with_rule(resource={"type": "user"})]
    users += [with_rule(operations=None, operation="Read")]
    users += [{"template": {"secret": {"metadata": {"labels": {"a": 1}}}}}]
    connectors = [{"tasksMax": 0}, {"state": "Paused"}, {"autoRestart": {"enabled": "yes"}}, {"listOffsets": {}}]
    for kind, specs in (("Topic", topics), ("User", users), ("Connector", connectors)):
        for spec in specs:
            expect_equal(f"{kind} {spec}", status(kind, spec), 422)

    valid = {"authentication": {"type": "tls", "validityDays": 9, "renewalDays": 8}}
    older = with_rule(operations=None, operation="Read")
    expect_equal("valid users", [status("User", valid), status("User", older, "v1beta2")], [201, 201])


def topics_follow_their_resources(it: Installation) -> None:
    path = "kafkatopics/orders"
    it.create("kafkatopics/unknown-field", {"partitons": 2})
    nested = json.loads("[" * 200 + "]" * 200)
    it.create("kafkatopics/deep-listed", {"config": {"a": nested}})
    it.create("kafkatopics/bad-value", {"config": {"retention.ms": "soon"}})
    it.create("kafkatopics/other-cluster", {}, labels={CLUSTER_LABEL: "other"})
    it.create(path, {"topicName": "Orders_1", "partitions": 2, "replicas": 2, "config": {"retention.ms": 6.048e08}})
    it.start_operator("--resync-interval=2s")
    kubectl("wait", path, "--for=condition=Ready", "--timeout=120s")
    ids = {topic["name"]: topic["id"] for topic in admin("topics", "list")["topics"]}
    expect_equal("the id", it.wait(path)["topicId"], ids["Orders_1"])
    expect_equal("the topic", (replicas("Orders_1"), overrides("Orders_1")), ([2, 2], {"retention.ms": "604800000"}))
    it.wait("kafkatopics/unknown-field", "Ready=False", "partitons")
    it.wait("kafkatopics/bad-value", "NotReady=True", "retention.ms")
    it.create("kafkatopics/deep-watched", {"config": {"a": nested}})
    for name in ("deep-listed", "deep-watched"):
        it.wait(f"kafkatopics/{name}", "Ready=False", "nested too deeply")
    expect(not {"unknown-field", "bad-value", "other-cluster"} & topic_names(), "a topic was created")

    run(vltava(), "produce", "Orders_1", *ADMIN, stdin="first\n")
    it.change(path, spec={"partitions": 3, "replicas": 3, "config": {"retention.ms": None, "segment.ms": 3600000}})
    expect("replicasChange" not in it.wait(path), "the move has not ended")
    expect_equal("the topic", (replicas("Orders_1"), overrides("Orders_1")), ([3] * 3, {"segment.ms": "3600000"}))
    # The other changes are planned after the move, because the resource can change while it runs.
    expect_in("changed topic Orders_1; ~ replicas: 2 -> 3\n", it.log())
    alter = [str(vltava()), "configs", "alter", "--topic=Orders_1", "--set=segment.ms=7200000", *ADMIN]
    pause = "kubectl annotate -n shop kafkatopic orders strimzi.io/pause-reconciliation=true"
    expect_in(pause, subprocess.run(alter, capture_output=True, text=True, check=True).stderr)
    wait_until("the drift is corrected", lambda: overrides("Orders_1") == {"segment.ms": "3600000"}, 60)

    it.create("kafkatopics/shrinking", {"replicas": 2})
    it.wait("kafkatopics/shrinking")
    it.change("kafkatopics/shrinking", spec={"replicas": 1, "config": {"min.insync.replicas": 1}})
    it.wait("kafkatopics/shrinking")
    expect_equal("replicas", replicas("shrinking"), [1])

    for wrong, message in (({"partitions": 1}, "partitions"), ({"topicName": "renamed"}, "cannot be renamed")):
        it.change(path, spec=wrong)
        it.wait(path, "Ready=False", message)
        it.change(path, spec={"partitions": 3, "topicName": "Orders_1"})
    it.wait(path)

    it.create("kafkatopics/again", {"topicName": "Orders_1", "partitions": 4})
    it.wait("kafkatopics/again", "Ready=False", "the KafkaTopic orders")
    it.annotate(path, "pause-reconciliation", "yes")
    it.change(path, spec={"partitions": 9})
    it.wait(path, "ReconciliationPaused=True")
    expect_equal("partitions", len(replicas("Orders_1")), 3)
    it.annotate(path, "managed", "false")
    it.annotate(path, "pause-reconciliation", None)
    it.wait(path, "Unmanaged=True")
    it.wait("kafkatopics/again")
    expect_equal("partitions", len(replicas("Orders_1")), 4)

    kubectl("delete", path, "kafkatopics/again")
    wait_until("the deletion is handled", lambda: "topic Orders_1 is kept" in it.log(), 60)
    expect_equal("records", run(vltava(), "consume", "Orders_1", *ADMIN), "first\n")
    wait_until("the topic is listed as orphaned", lambda: "Orders_1" in orphans(), 60)

    events = {(event["involvedObject"]["name"], event["reason"]) for event in it.api.call("GET", "events")["items"]}
    expect({("orders", "Applied"), ("unknown-field", "InvalidResource")} <= events, events)
    expect(http_get("127.0.0.1", it.metrics_port, "/ready"), "the operator is not ready")
    metrics = http_get("127.0.0.1", it.metrics_port, "/metrics") or ""
    expect_in('vltava_operator_failed_resources{kind="KafkaTopic"} 4', metrics)


def users_authenticate_with_their_secrets(it: Installation) -> None:
    admin("topics", "create", "inbox")
    it.start_operator("--resync-interval=2s")
    template = {"template": {"secret": {"metadata": {"labels": {"team": "a"}, "annotations": {"note": "b"}}}}}
    it.create(
        "kafkausers/ann",
        user_spec("scram-sha-512", "inbox", "Write") | template | {"quotas": {"producerByteRate": 9999999}},
    )
    status = it.wait("kafkausers/ann")
    expect_equal("the status", (status["username"], status["secret"]), ("ann", "ann"))
    run(vltava(), "produce", "inbox", *it.client_of("ann"), stdin="a\n")
    expect_in("AUTHORIZATION_FAILED", error_of(vltava(), "consume", "inbox", *it.client_of("ann")))
    expect_in("9999999", json.dumps(admin("quotas", "describe")))
    metadata = it.api.call("GET", "secrets/ann")["metadata"]
    expect_equal("the template", (metadata["labels"]["team"], metadata["annotations"]["note"]), ("a", "b"))

    old = it.client_of("ann")
    source = {"password": {"valueFrom": {"secretKeyRef": {"name": "vault", "key": "ann"}}}}
    it.change("kafkausers/ann", spec={"authentication": source, "template": None})
    it.wait("kafkausers/ann", "NotReady=True", "vault")
    it.put_secret("vault", {"ann": b'a "quoted" \\ password'})
    it.wait("kafkausers/ann")
    run(vltava(), "produce", "inbox", *it.client_of("ann"), stdin="b\n")
    error_of(vltava(), "topics", "list", *old)
    expect("team" not in it.api.call("GET", "secrets/ann")["metadata"]["labels"], "the template's label stays")

    it.change("kafkausers/ann", spec={"authentication": {"type": "tls", "password": None}})
    expect_equal("the principal", it.wait("kafkausers/ann")["username"], "CN=ann")
    issued = it.secret("ann")
    expect_equal("the keys", sorted(issued), ["ca.crt", "user.crt", "user.key", "user.p12", "user.password"])
    run(vltava(), "produce", "inbox", *it.client_of("ann"), stdin="c\n")
    run(
        "openssl",
        "verify",
        "-x509_strict",
        "-purpose",
        "sslclient",
        "-CAfile",
        "clients-ca.crt",
        stdin=issued["user.crt"].decode(),
    )
    run("openssl", "pkcs12", "-in", "ann.p12", "-noout", "-passin", f"pass:{issued['user.password'].decode()}")
    expect("ann" not in user_names() and not acls("User:ann"), "the former principal keeps its access")
    it.annotate("secrets/ann", "force-renew", "true")
    wait_until("the certificate is renewed", lambda: it.secret("ann")["user.crt"] != issued["user.crt"], 60)

    it.create("kafkausers/vault", user_spec("scram-sha-512", "inbox", "Read"))
    it.wait("kafkausers/vault", "NotReady=True", "belongs to something else")
    it.put_secret("provided", {"password": b"from a file\n"})
    it.create("kafkausers/provided", user_spec("scram-sha-512", "inbox", "Read"))
    expect_in("line break", json.dumps(it.wait("kafkausers/provided")))
    it.api.call("DELETE", "secrets/provided")
    it.wait("kafkausers/provided", "NotReady=True", "already has a password")
    for name in ("admin", "connect", "operator"):
        it.create(f"kafkausers/{name}", user_spec("scram-sha-512", "inbox", "Read"))
        it.wait(f"kafkausers/{name}", "NotReady=True", "reserved")
        expect(not it.secret(name), f"{name} has a Secret")
    it.create("kafkausers/outside", user_spec("tls-external", "inbox", "Read"))
    expect("secret" not in it.wait("kafkausers/outside") and acls("User:CN=outside"), "the external user is wrong")

    kubectl("delete", "kafkausers", "--all")
    wait_until("the last users are revoked", lambda: not acls("User:CN=ann") | acls("User:CN=outside"), 60)
    wait_until("the Secret is deleted with its user", lambda: not it.secret("ann"), 60)
    expect_equal("the other Secret", list(it.secret("vault")), ["ann"])


def existing_password_is_never_replaced_by_a_generated_one(it: Installation) -> None:
    path = "kafkausers/earlier"
    run(vltava(), "users", "set", "earlier", "--password-env=PASSWORD", *ADMIN, env={"PASSWORD": "Old1"})
    wait_until("the user exists", lambda: "earlier" in user_names(), 60)
    it.start_operator("--secret-prefix=kafka-", "--resync-interval=1s")
    it.create(path, user_spec("scram-sha-512", "a", "Read"))
    it.wait(path, "NotReady=True", "already has a password")
    expect(not it.secret("kafka-earlier"), "a password was generated")

    it.put_secret("kafka-earlier", {"password": b"Old1"}, labels={"strimzi.io/kind": "KafkaUser"})
    expect_equal("the Secret", it.wait(path)["secret"], "kafka-earlier")
    run(vltava(), "topics", "list", *scram("earlier", "Old1"))

    # Once the user is the operator's, deleting the Secret asks for a new password.
    it.api.call("DELETE", "secrets/kafka-earlier")
    wait_until("there is a new password", lambda: it.secret("kafka-earlier"), 60)
    # The operator writes the Secret before it sets the password.
    wait_until("it works", lambda: run(vltava(), "topics", "list", "--json", *it.client_of("kafka-earlier")), 60)
    it.stop_operators()
    it.start_operator()
    it.wait(path, "NotReady=True", "--secret-prefix")
    wait_until("it still works", lambda: run(vltava(), "topics", "list", "--json", *it.client_of("kafka-earlier")), 60)


def removed_password_never_works_again(it: Installation) -> None:
    path = "kafkausers/leaked"
    it.start_operator("--resync-interval=1s")
    it.create(path, user_spec("scram-sha-512", "a", "Read"))
    it.wait(path)
    passwords = [it.secret("leaked")["password"]]
    it.change(path, spec={"authentication": None})
    it.wait(path)
    it.change(path, spec={"authentication": {"type": "scram-sha-512"}})
    it.wait(path)
    passwords.append(it.secret("leaked")["password"])

    wait_until("the user exists", lambda: "leaked" in user_names(), 60)
    admin("users", "delete", "leaked")
    it.wait(path, "NotReady=True", "deleted by hand")
    it.api.call("DELETE", "secrets/leaked")
    it.wait(path)
    passwords.append(it.secret("leaked")["password"])
    expect_equal("different passwords", len(set(passwords)), 3)

    run(vltava(), "users", "set", "leaked", "--password-env=PASSWORD", *ADMIN, env={"PASSWORD": "by hand"})
    it.wait(path, "NotReady=True", "replaced by hand")
    it.change("secrets/leaked", stringData={"password": "edited"})
    it.wait(path)
    login = scram("leaked", "edited")
    wait_until("the edited password works", lambda: run(vltava(), "topics", "list", *login) is not None)
    for password in passwords:
        error_of(vltava(), "topics", "list", *scram("leaked", password.decode()))


def removed_certificate_never_works_again(it: Installation) -> None:
    path, spec = "kafkausers/returning", user_spec("tls", "a", "Read")
    it.start_operator("--resync-interval=1s")
    it.create(path, spec)
    it.wait(path)

    def application(name: str) -> list[str]:
        """The arguments of a client that keeps the present certificate."""
        arguments = it.client_of("returning")
        Path("returning.p12").rename(f"{name}.p12")
        return [argument.replace("returning.p12", f"{name}.p12") for argument in arguments]

    def replace_certificate(change: Callable[[], object]) -> None:
        old = it.secret("returning")["user.crt"]
        change()
        wait_until("it has a new certificate", lambda: it.secret("returning").get("user.crt", old) != old, 60)

    def is_rejected(arguments: list[str]) -> bool:
        # The kubelet would update the brokers' volume.
        Path("crl.new").write_bytes(it.secret("kafka-vltava-revocations")["crl.pem"])
        Path("crl.new").rename("revocations/crl.pem")
        listing = subprocess.run([vltava(), "topics", "list", *arguments], capture_output=True, text=True, check=False)
        return "revoked" in listing.stderr.lower()

    leaked = application("leaked")
    replace_certificate(lambda: it.api.call("DELETE", "secrets/returning"))
    renewed = application("renewed")
    replace_certificate(lambda: it.annotate("secrets/returning", "force-renew", "true"))
    latest = application("latest")
    wait_until("the certificate of the deleted Secret is revoked", lambda: is_rejected(leaked), 60)
    for arguments in (renewed, latest):
        run(vltava(), "topics", "list", *arguments)

    it.api.call("DELETE", path)
    wait_until("the user's certificates are revoked", lambda: is_rejected(renewed) and is_rejected(latest), 60)
    wait_until("the name is reserved", lambda: "name reserved" in run(vltava(), "owners", "list", *ADMIN), 60)
    wait_until("the user is removed", lambda: "removed user CN=returning" in it.log(), 60)

    it.create(path, spec)
    it.wait(path, "NotReady=True", "--user=CN=returning")
    wait_until("it has no access", lambda: not acls("User:CN=returning") and not it.secret("returning"), 60)
    admin("owners", "transfer", "--user=CN=returning", f"--to={OWNER}", "--force-adoption")
    it.wait(path)


def user_whose_secret_cannot_be_written_is_not_adopted(it: Installation) -> None:
    admin("acls", "add", "--principal=User:CN=taken", "--operation=read", "--topic=a")
    it.put_secret("taken", {"other": b"value"})
    it.start_operator()
    it.create("kafkausers/taken", user_spec("tls", "a", "Read"))
    it.wait("kafkausers/taken", "NotReady=True", "belongs to something else")
    wait_until("it has no owner", lambda: "CN=taken" not in run(vltava(), "owners", "list", *ADMIN), 60)


def connectors_report_their_state_and_restart(it: Installation) -> None:
    path = "kafkaconnectors/copy"
    admin("topics", "create", "copied")
    it.start_operator()
    config = {"topics": "copied", "key.converter": "org.apache.kafka.connect.storage.StringConverter"}
    it.create(path, {"class": "FileStreamSink", "tasksMax": 1, "config": config, "autoRestart": {}})
    it.wait(path, "NotReady=True")
    it.create("kafkatopics/while-connect-is-down", {})
    it.wait("kafkatopics/while-connect-is-down")

    def status() -> str:
        return json.dumps(it.api.call("GET", path)["status"])

    worker = it.start_pod(it.manifests, "kafka-vltava-connect")
    # The worker may not read the topic yet.
    it.wait(path, "NotReady=True", "task 0 has failed")
    wait_until("it is restarted", lambda: '"count": 1' in status(), 60)
    admin("acls", "add", "--principal=User:connect", "--operation=read", "--topic=copied")
    it.change(path, spec={"state": "stopped"})
    wait_until("it is stopped", lambda: "STOPPED" in status(), 60)
    it.change(path, spec={"state": "running"})
    wait_until("its task runs", lambda: status().count("RUNNING") == 2, 60)
    expect_equal("tasksMax", it.wait(path)["tasksMax"], 1)
    kubectl("scale", path, "--replicas=2")
    expect_equal("tasksMax", it.wait(path)["tasksMax"], 2)

    def listed() -> str:
        return run(vltava(), "connect", "list", *it.connect_flags(), env={"PASSWORD": password_in("operator")})

    expect_in("copy", listed())
    it.api.call("DELETE", path)
    wait_until("the connector is deleted", lambda: "copy" not in listed(), 60)
    worker.kill()


def measure(it: Installation) -> None:
    """Prints the time from a change to Ready, and the operator's memory, with 1,000 topics and 100 users."""
    paths = [f"kafkatopics/many-{index}" for index in range(1000)]
    for path in paths:
        it.create(path, {"partitions": 1, "replicas": 1, "config": {"retention.ms": 86400000}})
    for index in range(100):
        it.create(f"kafkausers/many-{index}", user_spec(("tls", "scram-sha-512")[index % 2], "many", "Read"))
    operator = it.start_operator()
    started = time.monotonic()
    for path in paths:
        it.wait(path)
    it.wait("kafkausers/many-99")
    print(f"all resources are ready after {time.monotonic() - started:.1f} s")

    for kind in ("kafkatopics", "kafkausers"):
        times = []
        for index in range(21):
            spec = (
                {"config": {"retention.ms": 90000000}} if kind == "kafkatopics" else {"quotas": {"producerByteRate": 1}}
            )
            started = time.monotonic()
            it.change(f"{kind}/many-{index}", spec=spec)
            it.wait(f"{kind}/many-{index}")
            times.append(round(1000 * (time.monotonic() - started)))
        print(f"{kind}: ready after a median of {sorted(times)[10]} ms, and at most {max(times)} ms")
    lines = Path(f"/proc/{operator.pid}/status").read_text().splitlines()
    print(*(" ".join(line.split()) for line in lines if line.startswith(("VmHWM", "RssAnon", "RssFile"))), sep=", ")
