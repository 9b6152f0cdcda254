"""The operator with two replicas, kills, outages of the API server, and deletions that must remove nothing."""

import random
import signal
import subprocess
import sys
import time
from functools import partial
from typing import Any

from api_server import kubectl
from harness.expectations import expect, expect_equal, expect_in
from installation import (
    ADMIN,
    CLUSTER_LABEL,
    LEASE,
    OWNER,
    Installation,
    acls,
    admin,
    conditions,
    orphans,
    overrides,
    replicas,
    topic_names,
    user_names,
    user_spec,
)
from programs import error_of, run, vltava, wait_until

IS_LONG = "--long" in sys.argv


def wrong_flags_are_named(it: Installation) -> None:
    server = ["--namespace=shop", f"--kubernetes-url={it.api.url}"]
    for flags, message in (
        ([], "this is not a Kubernetes pod"),
        ([*server, "--lease=../other"], "lower-case letters"),
        ([*server, "--removal-delay=0s"], "from 1s to 24h"),
        ([*server, "--connect-cluster=a"], "--connect-url"),
        ([*server, "--kubernetes-token-file=missing"], "cannot read missing"),
        ([*server, "--kubernetes-ca-file=token"], "certificate"),
    ):
        expect_in(message, error_of(vltava(), "operator", "--cluster=shop", *ADMIN, *flags))


def start_two(it: Installation) -> tuple[subprocess.Popen[bytes], str | None]:
    """Returns the replica that holds the Lease, and its identity."""
    leader = it.start_operator()
    wait_until("a replica holds the Lease", it.holder, 60)
    it.start_operator()
    wait_until("the other stands by", lambda: f"standing by: {it.holder()}" in it.log(), 60)
    return leader, it.holder()


def only_one_of_two_replicas_works(it: Installation) -> None:
    leader, identity = start_two(it)
    it.create("kafkausers/first", user_spec("scram-sha-512", "a", "Read"))
    it.wait("kafkausers/first")
    versions = [
        it.api.call("GET", f"{kind}/first")["metadata"]["resourceVersion"] for kind in ("kafkausers", "secrets")
    ]
    expect_equal("the holder", it.holder(), identity)

    leader.terminate()
    it.create("kafkausers/second", user_spec("scram-sha-512", "a", "Read"))
    wait_until("the other takes over", lambda: it.holder() not in (None, identity), 60)
    it.create("kafkausers/third", user_spec("scram-sha-512", "a", "Read"))
    it.wait("kafkausers/third")
    after = [it.api.call("GET", f"{kind}/first")["metadata"]["resourceVersion"] for kind in ("kafkausers", "secrets")]
    expect_equal("the versions of an unchanged user", after, versions)
    expect_equal("creations", it.log().count("created the Secret first"), 1)


def paused_replica_stops_working_when_it_resumes(it: Installation) -> None:
    leader, identity = start_two(it)
    leader.send_signal(signal.SIGSTOP)
    it.create("kafkausers/meanwhile", user_spec("tls", "a", "Read"))
    it.wait("kafkausers/meanwhile")
    successor, secret = it.holder(), it.secret("meanwhile")
    leader.send_signal(signal.SIGCONT)
    wait_until("it stands by", lambda: f"standing by: {successor}" in it.log(), 60)
    expect(successor != identity and (it.holder(), it.secret("meanwhile")) == (successor, secret), "the replicas fight")


def operator_survives_a_new_token_and_a_restart_of_the_api_server(it: Installation) -> None:
    token = (it.work / "token").read_text()
    (it.work / "token").write_text("expired")
    it.start_operator()
    wait_until("the token is rejected", lambda: "returned 401" in it.log(), 60)
    (it.work / "token").write_text(token)
    for name in ("stays", "goes"):
        it.create(f"kafkausers/{name}", user_spec("scram-sha-512", "a", "Read"))
        it.wait(f"kafkausers/{name}")

    it.api.restart()
    it.api.call("DELETE", "kafkausers/goes")
    it.create("kafkatopics/after-the-restart", {})
    it.wait("kafkatopics/after-the-restart")
    wait_until("one user is revoked", lambda: user_names() & {"stays", "goes"} == {"stays"}, 60)


def generated_changes_converge_despite_kills(it: Installation) -> None:
    """The rule: at the end Kafka equals the resources, except that topics stay. No kill changes a user's Secret."""
    seed = random.randrange(2**32) if IS_LONG else 1
    generator = random.Random(seed)
    print(f"seed {seed}")
    specs: dict[str, Any] = {}
    partitions: dict[str, int] = {}
    it.create("kafkausers/constant", user_spec("scram-sha-512", "a", "Read"))
    operator = it.start_operator()
    it.wait("kafkausers/constant")
    constant = it.secret("constant")

    for _ in range(600 if IS_LONG else 60):
        name = f"generated-{generator.randrange(4)}"
        path = f"{generator.choice(['kafkatopics', 'kafkausers'])}/{name}"
        if generator.random() < 0.25:
            it.api.call("DELETE", path)
            specs.pop(path, None)
            continue
        if path.startswith("kafkatopics"):
            partitions[name] = partitions.get(name, 1) + (generator.random() < 0.1)
            config = {key: generator.choice([None, "3600000", "7200000"]) for key in ("segment.ms", "flush.ms")}
            spec = {"partitions": partitions[name], "config": config}
        else:
            authentication = generator.choice(["scram-sha-512", "tls", "tls-external"])
            spec = user_spec(authentication, generator.choice("abc"), generator.choice(["Read", "Write"]))
        if path not in specs:
            it.create(path, {} if path.startswith("kafkatopics") else spec)
        it.change(path, spec=spec)
        specs[path] = spec
        # Lets the kills fall into different phases of the work.
        time.sleep(generator.random() * 0.1)
        if generator.random() < 0.1:
            operator.kill()
            operator.wait()
            # Saves the wait for its expiry.
            it.api.call("DELETE", LEASE)
            operator = it.start_operator()

    def is_ready(path: str) -> bool:
        found = conditions(it.api.call("GET", path))
        if "certificate would work again" in found.get("NotReady=True", {}).get("message", ""):
            admin("owners", "transfer", f"--user=CN={path.split('/')[1]}", f"--to={OWNER}", "--force-adoption")
        return "Ready=True" in found

    for path in specs:
        wait_until(f"{path} is ready", partial(is_ready, path), 120)
    for name in (f"generated-{index}" for index in range(4)):
        if spec := specs.get(f"kafkatopics/{name}", {}):
            wanted = {key: value for key, value in spec["config"].items() if value}
            expect_equal(name, (len(replicas(name)), overrides(name)), (spec["partitions"], wanted))
        check_user(it, name, specs.get(f"kafkausers/{name}"))
    expect_equal("the Secret of an unchanged user", it.secret("constant"), constant)


def check_user(it: Installation, name: str, spec: Any) -> None:
    wanted: dict[str, set[str]] = {f"User:{name}": set(), f"User:CN={name}": set()}
    authentication = spec and spec["authentication"]["type"]
    if spec:
        [rule] = spec["authorization"]["acls"]
        principal = f"User:{name}" if authentication == "scram-sha-512" else f"User:CN={name}"
        wanted[principal] = {f"ALLOW {rule['operations'][0].upper()} TOPIC LITERAL {rule['resource']['name']}"}
    wait_until(f"{name} has {wanted}", lambda: {principal: acls(principal) for principal in wanted} == wanted, 60)
    expect_equal(f"{name} has a password", name in user_names(), authentication == "scram-sha-512")
    if authentication in ("scram-sha-512", "tls"):
        run(vltava(), "topics", "list", *it.client_of(name))


def topic_is_deleted_only_with_its_watched_resource(it: Installation) -> None:
    names = ["deleted", "unwatched", "relabelled", "replaced", "unmanaged", "undefined", "misnamed"]
    admin("topics", "create", "without-resource")
    it.start_operator("--delete-topics")
    for name in names:
        it.create(f"kafkatopics/{name}", {})
    it.create("kafkausers/last", user_spec("scram-sha-512", "a", "Read"))
    for path in (*(f"kafkatopics/{name}" for name in names), "kafkausers/last"):
        it.wait(path)
    first_id = it.wait("kafkatopics/replaced")["topicId"]

    it.stop_operators()
    it.api.call("DELETE", "kafkatopics/unwatched")
    it.api.call("DELETE", "kafkausers/last")
    # A slow machine must not turn the replacement below into a deletion.
    it.start_operator("--delete-topics", removal_delay="3s")
    wait_until("the empty listing is reported", lambda: "there are no kafkausers" in it.log(), 60)
    it.annotate("kafkatopics/unmanaged", "managed", "false")
    it.wait("kafkatopics/unmanaged", "Unmanaged=True")
    it.change("kafkatopics/relabelled", metadata={"labels": {CLUSTER_LABEL: "other"}})
    it.create("kafkatopics/with-a-wrong-label", {"topicName": "misnamed"}, labels={CLUSTER_LABEL: "shpo"})
    for name in ("unmanaged", "misnamed", "deleted", "replaced"):
        it.api.call("DELETE", f"kafkatopics/{name}")
    it.create("kafkatopics/replaced", {})
    wait_until("the topic is deleted", lambda: "deleted" not in topic_names(), 60)
    expect_equal("the id", it.wait("kafkatopics/replaced")["topicId"], first_id)

    definition = kubectl("get", "crd", "kafkatopics.kafka.strimzi.io", "-o", "json")
    kubectl("delete", "crd", "kafkatopics.kafka.strimzi.io")
    wait_until("the definition is missed", lambda: "install the CustomResourceDefinition" in it.log(), 60)
    kubectl("create", "-f", "-", stdin=definition)
    kubectl("wait", "--for=condition=Established", "crd", "--all")
    it.create("kafkatopics/marker", {})
    it.wait("kafkatopics/marker")
    expect("last" in user_names(), "an empty listing has removed a user")
    # Removals are handled in order, so after this one no earlier one is pending.
    it.api.call("DELETE", "kafkatopics/marker")
    wait_until("the marker is deleted", lambda: "marker" not in topic_names(), 60)
    expect_equal("the deleted topics", {*names, "without-resource"} - topic_names(), {"deleted"})
    wait_until("the kept topics are listed", lambda: {"unwatched", "relabelled", "undefined"} <= orphans(), 60)


def pending_removals() -> set[str]:
    return {it["name"].removeprefix("User:") for it in admin("owners", "list")["objects"] if it["removal_pending"]}


def deletion_survives_a_restart_but_not_a_new_namespace_or_definition(it: Installation) -> None:
    """Each deletion is recorded, and then the operator is killed. So the next one has only the record."""

    def delete_and_kill(name: str, plural: str = "kafkatopics", spec: Any = None) -> None:
        operator = it.start_operator("--delete-topics", removal_delay="1h")
        it.create(f"{plural}/{name}", spec or {})
        it.wait(f"{plural}/{name}")
        it.api.call("DELETE", f"{plural}/{name}")
        wait_until("the deletion is recorded", lambda: name in pending_removals(), 60)
        operator.kill()
        operator.wait()
        # Saves the wait for its expiry.
        it.change(LEASE, spec={"holderIdentity": None})

    def restart(outcome: str) -> None:
        it.start_operator("--delete-topics")
        wait_until(outcome, lambda: outcome in it.log(), 60)
        it.stop_operators()

    delete_and_kill("pruned")
    restart("removed topic pruned")
    delete_and_kill("only", "kafkausers", user_spec("scram-sha-512", "a", "Read"))
    restart("removed user only")

    delete_and_kill("of-old-namespace")
    # The Lease is what a new namespace lacks.
    it.api.call("DELETE", LEASE)
    restart("topic of-old-namespace is kept")

    delete_and_kill("of-old-definition")
    definition = kubectl("get", "crd", "kafkatopics.kafka.strimzi.io", "-o", "json")
    kubectl("delete", "crd", "kafkatopics.kafka.strimzi.io")
    kubectl("create", "-f", "-", stdin=definition)
    kubectl("wait", "--for=condition=Established", "crd", "--all")
    restart("topic of-old-definition is kept")
    names = {"pruned", "of-old-namespace", "of-old-definition"}
    expect_equal("the deleted topics", names - topic_names(), {"pruned"})


def unmanaged_user_outlives_its_resource(it: Installation) -> None:
    it.start_operator("--resync-interval=1s")
    for name in ("released", "revoked", "relabelled", "remaining"):
        it.create(f"kafkausers/{name}", user_spec("scram-sha-512", "a", "Read"))
        it.wait(f"kafkausers/{name}")
    # An invalid resource is not reconciled, so only its deletion can release the user.
    it.change("kafkausers/released", spec={"unknown": 1}, metadata={"annotations": {"strimzi.io/managed": "false"}})
    it.change("kafkausers/relabelled", metadata={"labels": {CLUSTER_LABEL: "other"}})
    it.api.call("DELETE", "kafkausers/released")
    it.api.call("DELETE", "kafkausers/revoked")
    wait_until("the other user is removed", lambda: "revoked" not in user_names(), 60)
    expect({"released", "relabelled"} <= user_names(), "the unmanaged or the relabelled user was removed")
    expect_in("changed user released; - owner", it.log())


def users_stay_while_their_resources_return_in_stages(it: Installation) -> None:
    specs = {"early": user_spec("scram-sha-512", "a", "Read"), "late": user_spec("tls", "a", "Read")}
    it.start_operator()
    for name, spec in specs.items():
        it.create(f"kafkausers/{name}", spec)
        it.wait(f"kafkausers/{name}")
    it.stop_operators()
    it.api.call("DELETE", "kafkausers")
    wait_until("the Secrets are collected", lambda: not it.secret("early") and not it.secret("late"), 60)

    it.create("kafkausers/early", specs["early"])
    it.start_operator("--resync-interval=1s")
    it.wait("kafkausers/early")
    # A pause does not keep a user. A sweep's removal would have been due before this one.
    it.create("kafkausers/paused", specs["early"])
    it.wait("kafkausers/paused")
    it.annotate("kafkausers/paused", "pause-reconciliation", "true")
    it.api.call("DELETE", "kafkausers/paused")
    wait_until("the paused user is removed", lambda: "removed user paused" in it.log(), 60)
    expect(acls("User:CN=late") and "User:CN=late" in orphans(), "the user of the later stage is not kept")
    it.create("kafkausers/late", specs["late"])
    it.wait("kafkausers/late")


def create_survivors(it: Installation, name: str) -> None:
    it.start_operator("--delete-topics")
    for plural, spec in {"kafkatopics": {}, "kafkausers": user_spec("scram-sha-512", "a", "Read")}.items():
        it.create(f"{plural}/{name}", spec)
        it.wait(f"{plural}/{name}")


def terminating_definition_removes_nothing(it: Installation) -> None:
    create_survivors(it, "defined")
    # Its finalizer keeps the definition terminating.
    it.create("kafkatopics/blocker", {}, finalizers=["example.com/test"])
    definition = kubectl("get", "crd", "kafkatopics.kafka.strimzi.io", "-o", "json")
    kubectl("delete", "crd", "kafkatopics.kafka.strimzi.io", "--wait=false")
    try:
        wait_until("the topic is kept", lambda: "topic defined is kept: the definition" in it.log(), 60)
    finally:
        it.change("kafkatopics/blocker", metadata={"finalizers": None})
        kubectl("delete", "crd", "kafkatopics.kafka.strimzi.io", "--ignore-not-found")
        kubectl("create", "-f", "-", stdin=definition)
        kubectl("wait", "--for=condition=Established", "crd", "--all")
    expect("defined" in topic_names(), "the definition's deletion has reached Kafka")


def terminating_namespace_removes_nothing(it: Installation) -> None:
    """This must be the last check. The resources go first, while the operator still has its Role and its Lease."""
    create_survivors(it, "survivor")
    it.api.stop_collecting_garbage()
    kubectl("delete", "namespace", "shop", "--wait=false")
    kubectl("delete", "kafkatopics/survivor", "kafkausers/survivor")
    wait_until("the topic is kept", lambda: "topic survivor is kept for now" in it.log(), 60)
    wait_until("the user is kept", lambda: "user survivor is kept for now" in it.log(), 60)
    expect_in("being terminated", it.log())
    expect("survivor" in topic_names() & user_names(), "the namespace's deletion has reached Kafka")
