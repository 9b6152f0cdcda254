"""Follows the operator's pages to a secured, monitored, backed-up cluster, and then maintains it."""

import shutil
import socket
from contextlib import closing

import pytest

from connect.lake import ACCESS_KEY, BUCKET, SECRET_KEY, Minio
from harness.expectations import CheckError
from harness.node import SLOW_FAILOVER
from harness.pages import Shell, Step, missing_line, steps
from manual.machines import AWAIT_METADATA, Machines

TO_PRODUCTION = ["cluster.md", "security.md", "monitor.md", "back-up.md#connect-the-bucket",
                 "resize-and-restart.md#restart", "back-up.md#choose-the-topics"]
MAINTENANCE = ["repair-the-quorum.md", "resize-and-restart.md#add-a-broker", "resize-and-restart.md#remove-a-node",
               "size-and-tune.md", "run-connect.md", "resize-and-restart.md#changing-the-voters"]


def test_operator(rebalance_folder, checks):
    with Minio(rebalance_folder) as minio:
        store = {"my-bucket": BUCKET, "MY_KEY_ID": ACCESS_KEY,
                 "MY_SECRET_KEY": f"{SECRET_KEY}\nvltava.store.endpoint=http://{minio.address}"}
        with closing(Machines(rebalance_folder, store)) as machines:
            for page in TO_PRODUCTION:
                with checks.step(page):
                    machines.follow(f"how-to/{page}")
            with checks.step("replace-a-disk.md"):
                replace_disk(machines)
            # The steps for a new broker refer to this one.
            certificates = steps("how-to/security.md")[1].commands
            machines.run(Step(certificates.replace("node-1.example node-2.example node-3.example", "node-4.example")))
            for page in MAINTENANCE:
                with checks.step(page):
                    machines.follow(f"how-to/{page}")
            with checks.step("the first record is still there"):
                machines.run(Step("vltava consume orders\n", "hello"))


def replace_disk(machines):
    stop, *others = steps("how-to/replace-a-disk.md")
    machines.run(stop)
    disk = machines.root(2) / "var/lib/vltava"
    shutil.rmtree(disk)
    (disk / "lost+found").mkdir(parents=True)
    for step in others:
        machines.run(step)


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
    start += "".join(f" --set {key}={value}" for key, value in SLOW_FAILOVER.items())
    metrics = " ".join(f"localhost:{port + 552 + node}" for node in range(3))

    def adapt(text):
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
