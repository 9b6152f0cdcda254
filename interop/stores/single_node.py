"""One Vltava node on MinIO or Azurite: `store check`, tiered and diskless topics, an outage, and a restore."""

import contextlib
import shutil
import subprocess
import urllib.request
from pathlib import Path

from harness import protocol
from harness.checks import Checks
from harness.environment import VLTAVA
from harness.expectations import expect_equal
from harness.node import CLUSTER_ID, Node, Settings, voters
from harness.ports import reserve_address, reserve_port
from harness.waiting import eventually
from mixed.clients import Writer, expect_records
from mixed.members import vltava
from stores.emulators import SECRET, Emulator
from stores.history import SETTINGS, History

INVALID_CONFIG = 40
NODE = """\
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
transaction.state.log.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
vltava.diskless.interval.ms=10
vltava.backup.metadata.interval.ms=100
"""


def configure(node: Node, store: Emulator, *more: Settings) -> None:
    node.configure(voters([node]), NODE, SETTINGS, store.settings, *more)


def check_store(node: Node, store: Emulator, checks: Checks) -> None:
    with checks.step("store check passes"):
        expect_equal("the results", [it["ok"] for it in vltava("store", "check", node.properties)["steps"]], [True] * 6)
    for key, value in [("vltava.store.url", store.url.replace("bucket", "missing")),
                       ("vltava.store.secret.access.key", SECRET[::-1]),
                       ("vltava.store.endpoint", f"http://127.0.0.1:{reserve_port()}")]:
        with checks.step(f"a wrong {key} gives one message that names it"):
            report = vltava("store", "check", node.properties, "--set", f"{key}={value}", code=1)
            expect_equal(f"the remedies of {report}", [key in it["remedy"] for it in report["steps"]], [True])
            expect_equal("a secret is shown", SECRET in str(report) or SECRET[::-1] in str(report), False)


def start(node: Node) -> None:
    node.start()
    eventually("the brokers", lambda: protocol.brokers(node.port), {1})


def page(url: str) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{url}") as response:
        return str(response.read().decode())


def check_topics(node: Node, store: Emulator, checks: Checks) -> None:
    metrics, console = (reserve_address() for _ in range(2))
    configure(node, store, {"vltava.metrics.listener": metrics, "vltava.console.listener": console})
    vltava("format", "-t", CLUSTER_ID, "-c", node.properties)
    start(node)
    tiered, diskless = History([node], "events", "remote.storage.enable"), History([node], "logs", "diskless.enable")
    for history in (tiered, diskless):
        with checks.step(f"{history.topic} is read from the store, and topics describe shows its tiers"):
            history.write()
            history.verify()
            [shown] = vltava("topics", "describe", history.topic, *history.server)["topics"][0]["partitions"]
            expect_equal(f"no gap in {shown}", 0 < shown["local_start_offset"] <= shown["last_tiered_offset"] + 1, True)
    with checks.step("the console shows the kind of topic"):
        eventually("the page", lambda: "This topic is diskless" in page(f"{console}/topics/logs"), True)

    def is_failing() -> bool:
        command = [str(VLTAVA), "cluster", "health", "--json", *tiered.server]
        return b"store-failing" in subprocess.run(command, capture_output=True, check=False).stdout

    with checks.step("a tiered topic accepts records during an outage, which cluster health reports"):
        expect_equal("the store fails", is_failing(), False)
        store.stop()
        values = [str(number).ljust(500, ".") for number in range(100)]
        Writer([node]).write("events", 0, values)
        tiered.values += values
        eventually("the store fails", is_failing, True)
        expect_equal("the metric", "vltava_store_failing 1" in page(f"{metrics}/metrics"), True)
        store.start()
        tiered.verify()
        eventually("the store fails", is_failing, False)
    with checks.step("a restore returns every acknowledged record of the diskless topic"):
        Writer([node]).write("logs", 0, ["last"])
        node.kill()
        shutil.rmtree(node.data)
        vltava("restore", store.url, "-c", node.properties)
        start(node)
        expect_records([node], "logs", 0, [*diskless.values, "last"])
        expect_equal("the log shows the secret", SECRET in node.log.read_text(), False)
    with checks.step("diskless.enable=false leaves a tiered topic, which keeps its remote segments"):
        expect_equal("switching off", protocol.set_config(node.port, "logs", "diskless.enable", "false"), protocol.NONE)
        eventually("the key", lambda: protocol.config(node.port, "logs", "diskless.enable"), "false")
        expect_equal("the implied key", protocol.config(node.port, "logs", "remote.storage.enable"), "true")
        expect_equal("disabling", protocol.set_config(node.port, "logs", "remote.storage.enable", "false"),
                     INVALID_CONFIG)
        expect_records([node], "logs", 0, [*diskless.values, "last"])


def check(name: str, folder: Path, checks: Checks) -> None:
    with Emulator(name, folder) as store, contextlib.closing(Node(f"{name}-node", folder)) as node:
        configure(node, store)
        check_store(node, store, checks)
        check_topics(node, store, checks)
