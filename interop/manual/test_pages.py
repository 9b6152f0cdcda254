"""Follows the operator's pages to a secured, monitored, backed-up cluster, and then maintains it."""

import json
import socket
from contextlib import closing

import pytest

from harness.expectations import CheckError
from harness.node import SLOW_FAILOVER
from harness.pages import Shell, Step, missing_line, steps
from harness.ports import reserve_port
from harness.waiting import outlasting, wait_for
from manual.incidents import replace_machine, survive_bucket_outage
from manual.machines import AWAIT_METADATA, NODES, SPARE, TO_PRODUCTION
from manual.rehearsal import rehearse

MAINTENANCE = ["resize-and-restart.md#remove-a-node", "size-and-tune.md", "replication-factor.md", "balancer.md",
               "resize-and-restart.md#changing-the-voters"]
RUNBOOKS = ["replace-a-machine.md", "replace-a-disk.md", "full-disk.md", "repair-the-quorum.md", "power-cut.md",
            "upgrading.md", "rotate-certificates.md", "restore.md", "rehearse-a-restore.md", "fail-over.md",
            "fail-back.md", "lagging-group.md", "bucket-outage.md"]


def await_balancer(machines):
    """Waits until the new broker has a replica, so that its drain has work."""
    def has_acted(status):
        return any(it["id"] == SPARE and it["replicas"] > 0 for it in status.get("load", []))

    def status():
        return json.loads(machines.run(Step("command vltava cluster balancer --json 2>/dev/null\n")))

    # This also shortens the five minutes for which all replicas must have been in sync.
    key = "vltava.balancer.broker.timeout.ms"
    machines.run(Step(f"vltava configs alter --broker-defaults --set {key}={outlasting(6000)}\n"))
    wait_for("the balancer to fill the new broker", status, until=has_acted)
    machines.run(Step(f"vltava configs alter --broker-defaults --delete {key}\n"))


def test_operator(machines, checks):
    for page in TO_PRODUCTION:
        with checks.step(page):
            machines.follow(f"how-to/{page}")
    with checks.step("the console asks for a login"):
        page = machines.run(Step("curl -sSL --noproxy '*' --cacert prod/private/ca.pem https://node-1.example:9080/\n"))
        assert 'type="password"' in page
    with checks.step("bucket-outage.md"):
        survive_bucket_outage(machines)
    with checks.step("rehearse-a-restore.md"):
        machines.hosts.install(SPARE)
        rehearse(machines)
    with checks.step("replace-a-machine.md"):
        replace_machine(machines)

    with checks.step("resize-and-restart.md#add-a-broker"):
        machines.follow("how-to/resize-and-restart.md#add-a-broker")
        await_balancer(machines)
    for page in MAINTENANCE:
        with checks.step(page):
            machines.follow(f"how-to/{page}")
    with checks.step("the first record is still there"):
        machines.run(Step("vltava consume orders\n", "hello"))


def test_own_files(machines):
    machines.hosts.install(*NODES)
    machines.follow("how-to/security.md#your-own-files")
    for step in steps("how-to/secure-platform.md#add-an-application"):
        # This cluster has no registry, so `users add` writes no file for its clients.
        machines.run(Step(step.commands, step.output.replace(" shop/registry-client.properties,", "")))


@pytest.mark.parametrize("page", RUNBOOKS)
def test_runbook_says_where_each_command_runs(page):
    assert [step.commands for step in steps(f"how-to/{page}") if not step.commands.startswith("# On ")] == []


def first_of_free_ports():
    """A value for `dev cluster --port`, below the ports that the kernel gives out and above the Rust tests'."""
    for first in range(31_000, 31_090, 3):
        try:
            for port in (first + offset + node for offset in (0, 100, 552) for node in range(3)):
                socket.create_server(("127.0.0.1", port)).close()
        except OSError:
            continue
        return first
    raise CheckError("no range of ports is free")


def test_first_cluster(folder):
    port = first_of_free_ports()
    start = f"dev cluster 3 --port {port} --set vltava.registry.listener= --set vltava.console.listener="
    start += " --set vltava.proxy.listener="
    start += "".join(f" --set {key}={value}" for key, value in SLOW_FAILOVER.items())
    metrics = " ".join(f"localhost:{port + 552 + node}" for node in range(3))
    fourth = f"localhost:{reserve_port()}\n" + "".join(f"{key}={value}\n" for key, value in SLOW_FAILOVER.items())

    def adapt(text):
        text = text.replace("localhost:9095\n", fourth)
        return text.replace("dev cluster 3", start).replace("\nseq ", f"\n{AWAIT_METADATA} {metrics}\nseq ")

    with closing(Shell(folder, {"VLTAVA_BROKERS": f"localhost:{port}"}, adapt)) as shell:
        shell.follow("tutorials/first-cluster.md")


def test_wrong_output_and_failed_commands_are_noticed(folder):
    assert missing_line("a…\nb c", "x\nab\nb   c\n") is None
    assert missing_line("b\na", "a\nb\n") == "a"
    assert missing_line("healthy", "not healthy\n") == "healthy"
    with closing(Shell(folder, {})) as shell:
        with pytest.raises(CheckError, match="did not print"):
            shell.run(Step("echo one\n", "two"))
        with pytest.raises(CheckError, match="failed"):
            shell.run(Step("false\ntrue\n"))
