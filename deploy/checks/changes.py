"""Changes to a running release on the Kubernetes node. Each scenario continues with the release `vltava`."""

import json
import os
import re
import socket
from pathlib import Path
from typing import Any

import earlier
import stages
from harness.expectations import expect
from load import load, stored
from node import FAMILY, get, kubectl, start_dns
from programs import CHART, error_of, http_get, run, vltava, wait_until
from scenarios import PODS, SERVERS, helm, issue_certificate, put_secret, ready_pods

UPGRADE = ["helm", "upgrade", "vltava", str(CHART), "--timeout=10m", "--reset-values", "--set=minReadySeconds=0"]
WRONG_VALUE = r"--set=config.log\.retention\.hours=soon"
ALICE = (
    "--set=auth.users[0].name=alice,auth.users[0].secretName=alice,"
    "auth.acls[0].principal=User:alice,auth.acls[0].operations[0]=all,auth.acls[0].topic=*"
)


def is_rolled_out() -> bool:
    ready = ready_pods()
    if len(ready.keys() & PODS) < 2:
        raise AssertionError(f"two pods are down at once: {ready}")
    found = get("statefulsets/vltava-broker", "apis/apps/v1")
    status = found["status"]
    is_seen = status["observedGeneration"] == found["metadata"]["generation"]
    return bool(is_seen and status.get("updatedReplicas") == status.get("readyReplicas") == 3)


def roll(*command: str) -> None:
    run(*command)
    wait_until("all pods are replaced", is_rolled_out, seconds=600)


def is_refused(values: str, remedy: str) -> None:
    history = run("helm", "history", "vltava")
    error = error_of(*UPGRADE, "--set", values)
    expect(remedy in error and run("helm", "history", "vltava") == history, error)


def container(pod: str) -> Any:
    return get(f"pods/{pod}")["status"].get("containerStatuses", [{}])[0]


def wrong_value_stops_one_pod_until_the_rollback() -> None:
    with load(f"wrong-{ready_pods()[PODS[0]]}", SERVERS):
        before = ready_pods()
        del before[PODS[2]]
        run(*UPGRADE, WRONG_VALUE)
        wait_until("the first pod fails", lambda: container(PODS[2]).get("restartCount", 0) >= 2)
        restarts = container(PODS[0])["restartCount"]
        kubectl("exec", PODS[0], "--", "sh", "-c", "(sleep 1; kill 1) >/dev/null 2>&1 &")
        wait_until("another container restarts", lambda: container(PODS[0])["restartCount"] > restarts)
        wait_until("it runs with its old values", lambda: http_get(address_of(PODS[0]), 9644, "/health"), seconds=90)
        wait_until("the other pods are ready", lambda: ready_pods() == before, seconds=90)
        roll("helm", "rollback", "vltava")
        expect(before.items() <= ready_pods().items(), "the rollback replaced a healthy pod")


def upgrade_waits_for_the_repair_of_a_pod() -> None:
    change = r"config.log\.retention\.hours=98"
    with load("repair", SERVERS):
        others = ready_pods()
        del others[PODS[0]]
        run(*UPGRADE, "--set=updateStrategy=OnDelete", WRONG_VALUE)
        kubectl("delete", "pod", PODS[0])
        wait_until("the pod fails", lambda: container(PODS[0]).get("restartCount"))
        is_refused(change, "updateStrategy=OnDelete")
        run(*UPGRADE, "--set=updateStrategy=OnDelete", "--set", change)
        kubectl("delete", "pod", PODS[0])
        wait_until("all pods are ready", lambda: sorted(ready_pods()) == PODS)
        expect(others.items() <= ready_pods().items(), "a healthy pod was replaced")
        roll(*UPGRADE, "--set", change)


def release_of_the_earlier_chart_upgrades_in_place() -> None:
    # The earlier binary cannot be probed over IPv6.
    image = [] if socket.AF_INET6 == FAMILY else [f"--set=image.tag={earlier.COMMIT}"]
    helm("install", "vltava", "earlier/deploy/helm", r"--set=config.log\.retention\.hours=99", *image)
    is_refused(stages.SECURED, "listeners.step=open")
    wrong_value_stops_one_pod_until_the_rollback()
    with load("earlier", SERVERS):
        roll("helm", "upgrade", "vltava", str(CHART), "--reuse-values", "--set=image.tag=")
    kubectl("exec", PODS[0], "--", "grep", "log.retention.hours=99", "/etc/vltava/server.properties")


def address_of(pod: str) -> str:
    return str(get(f"pods/{pod}")["status"]["podIP"])


def resolve(pod: str) -> object:
    try:
        return socket.getaddrinfo(f"{pod}.vltava-nodes.default.svc.cluster.local", 9094, FAMILY)[0][4][0]
    except socket.gaierror:
        return None


def pod_behind_a_stale_dns_cache_neither_leads_nor_is_ready() -> None:
    before, stale = set(ready_pods().values()), set()

    def watch() -> bool:
        ready = ready_pods().values()
        for pod in get("pods?labelSelector=vltava/node")["items"]:
            name, uid, address = pod["metadata"]["name"], pod["metadata"]["uid"], pod["status"].get("podIP")
            metrics = http_get(address, 9644, "/metrics") if address and uid not in before else None
            if resolve(name) != address and metrics:
                stale.add(name)
                leads = re.findall(r"^kafka_server_replicamanager_leadercount\S* (\d+)", metrics, re.MULTILINE)
                if uid in ready or leads != ["0"]:
                    raise AssertionError(f"{name} is unreachable; ready: {uid in ready}, leaderships: {leads}")
        return is_rolled_out()

    start_dns(cache_seconds=30)
    with load("dns", SERVERS):
        watch()
        run(*UPGRADE, r"--set=config.log\.retention\.hours=100")
        wait_until("all pods are replaced", watch, seconds=600)
    expect(stale, "no pod ran behind a stale address")
    start_dns(cache_seconds=0)


def drain_waits_for_a_broker_with_a_full_disk() -> None:
    filler = Path(get(f"persistentvolumeclaims/data-{PODS[1]}")["spec"]["volumeName"], "filler")
    selector = f"--pod-selector=statefulset.kubernetes.io/pod-name={PODS[0]}"
    drain = ["kubectl", "drain", "localhost", "--delete-emptydir-data", selector]

    def in_service() -> list[str]:
        slices = get("endpointslices?labelSelector=kubernetes.io/service-name=vltava", "apis/discovery.k8s.io/v1")
        return sorted(it["targetRef"]["name"] for it in slices["items"][0]["endpoints"] if it["conditions"]["ready"])

    with load("drain", SERVERS):
        space = os.statvfs(filler.parent)
        run("fallocate", "-l", str(space.f_bavail * space.f_frsize - 2**20), filler)
        wait_until("only that broker leaves the Service", lambda: in_service() == [PODS[0], PODS[2]], seconds=120)
        budget = "poddisruptionbudgets/vltava-broker"
        wait_until("the budget is used up", lambda: not get(budget, "apis/policy/v1")["status"]["disruptionsAllowed"])
        error = error_of(*drain, "--timeout=6s")
        expect("disruption budget" in error, error)
        filler.unlink()
        run(*drain, "--timeout=300s")
        kubectl("uncordon", "localhost")
        wait_until("the evicted pod is back", lambda: sorted(ready_pods()) == PODS)


def brokers_are_added_and_removed() -> None:
    """A partition with one replica would be lost with a pod that stops before it is drained."""
    upgrade = ["upgrade", "vltava", str(CHART), "--reuse-values"]

    def admin(*arguments: str) -> Any:
        return json.loads(run(vltava(), *arguments, "--json", *SERVERS))

    def holders() -> set[int]:
        [topic] = admin("topics", "describe", "single")["topics"]
        return {broker for it in topic["partitions"] for broker in it["replicas"]}

    def expect_three_brokers() -> None:
        registered = sorted(it["id"] for it in admin("cluster", "describe", "--fenced")["nodes"])
        expect(registered == [0, 1, 2] and holders() <= {0, 1, 2}, f"registered: {registered}, in use: {holders()}")
        wait_until("the fourth pod is gone", lambda: "vltava-broker-3" not in kubectl("get", "pods"))

    with load("scaling", SERVERS):
        helm(*upgrade, "--set=brokers.count=4")
        admin("topics", "create", "single", "--partitions=4", "--replication-factor=1")
        admin("topics", "create", "wide", "--partitions=1", "--replication-factor=4")
        records = "".join(f"{number}:{number}\n" for number in range(40))
        run(vltava(), "produce", "single", "--key-separator=:", *SERVERS, stdin=records)
        error_of("helm", *upgrade, "--set=brokers.count=3")
        expect("wide" in kubectl("logs", "job/vltava-drain"), "the job does not name the topic")
        expect(3 in holders() and "vltava-broker-3" in ready_pods(), "a rejected drain has changed the cluster")
        admin("topics", "delete", "wide", "--yes")
        helm(*upgrade, "--set=brokers.count=3")
        expect_three_brokers()

        # The pod returns to its old volume.
        helm(*upgrade, "--set=brokers.count=4")
        admin("cluster", "rebalance")
        expect(3 in holders(), "the broker got no replica")
        helm("rollback", "vltava")
        expect_three_brokers()
    expect(stored("single", SERVERS) == list(range(40)), "records are lost")
    admin("topics", "delete", "single", "--yes")


def security_is_turned_on_and_rotated_in_steps() -> None:
    issue_certificate("vltava")
    for name in ("admin", "next", "alice"):
        put_secret(name, password=f"{name}-secret")
    alice = stages.login("vltava.default.svc.cluster.local:9192", "SCRAM-SHA-512", "alice", "alice-secret")
    with load("open", SERVERS):
        is_refused(stages.SECURED, "listeners.step=open")
        roll(*UPGRADE, ALICE, "--set", stages.OPEN)
        is_refused(stages.DONE, "listeners.step=switch")
        roll(*UPGRADE, ALICE, "--set", stages.SWITCH)
    before = stored("open", SERVERS)
    with load("secured", alice):
        roll(*UPGRADE, "--set", stages.DONE)
        is_refused(stages.ROTATED, "auth.alternateSecretName=next")
        put_secret("admin", password="edited")
        is_refused(stages.DONE, "was edited")
        put_secret("admin", password="admin-secret")
        for stage in (stages.ACCEPT, stages.SWAP, stages.ROTATED):
            roll(*UPGRADE, "--set", stage)
    expect(stored("open", alice) == before, "earlier records are lost")


def volumes_grow_without_a_restart() -> None:
    """The node has no storage driver, so this covers the claims and the StatefulSet, and not the file system."""
    before, patch = ready_pods(), json.dumps({"spec": {"resources": {"requests": {"storage": "30Gi"}}}})
    upgrade = ["helm", "upgrade", "vltava", str(CHART), "--reuse-values", "--set=brokers.volumeSize=30Gi"]
    expect("--cascade=orphan" in error_of(*upgrade), "the error names the steps")
    for pod in PODS:
        kubectl("patch", "pvc", f"data-{pod}", "-p", patch)
    kubectl("delete", "statefulset", "vltava-broker", "--cascade=orphan")
    roll(*upgrade, "--wait")
    expect(ready_pods() == before, "a pod was replaced")
    helm("uninstall", "vltava")
