"""One Vltava node on MinIO or Azurite: `store check`, tiered and diskless topics, an outage, and a restore."""

import contextlib
import shutil
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path

import protocol
from clients import Writer, expect_records
from members import vltava
from nodes import CLUSTER_ID, LOGS, VLTAVA, Kind, Node, eventually, expect

from emulators import SECRET, Emulator
from history import SETTINGS, History, step

INVALID_CONFIG = 40
NODE = """\
process.roles=broker,controller
node.id=1
controller.listener.names=CONTROLLER
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
transaction.state.log.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
vltava.diskless.interval.ms=10
vltava.backup.metadata.interval.ms=100
"""


def check_store(node: Node, store: Emulator) -> None:
    with step("store check passes"):
        expect("the results", [it["ok"] for it in vltava("store", "check", node.properties)["steps"]], [True] * 6)
    for key, value in [("vltava.store.url", store.url.replace("bucket", "missing")),
                       ("vltava.store.secret.access.key", SECRET[::-1]),
                       ("vltava.store.endpoint", f"http://127.0.0.1:{node.reserve_port()}")]:
        with step(f"a wrong {key} gives one message that names it"):
            report = vltava("store", "check", node.properties, "--set", f"{key}={value}", code=1)
            expect(f"the remedies of {report}", [key in it["remedy"] for it in report["steps"]], [True])
            expect("a secret is shown", SECRET in str(report) or SECRET[::-1] in str(report), False)


def start(node: Node) -> None:
    node.start()
    eventually("the brokers", lambda: protocol.brokers(node.port), {1})


def page(url: str) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{url}") as response:
        return str(response.read().decode())


def check_topics(node: Node, store: Emulator) -> None:
    metrics, console = (f"127.0.0.1:{node.reserve_port()}" for _ in range(2))
    with node.properties.open("a") as properties:
        properties.write(f"vltava.metrics.listener={metrics}\nvltava.console.listener={console}\n")
    vltava("format", "-t", CLUSTER_ID, "-c", node.properties)
    start(node)
    tiered, diskless = History([node], "events", "remote.storage.enable"), History([node], "logs", "diskless.enable")
    for history in (tiered, diskless):
        with step(f"{history.topic} is read from the store, and topics describe shows its tiers"):
            history.write()
            history.verify()
            [shown] = vltava("topics", "describe", history.topic, *history.server)["topics"][0]["partitions"]
            expect(f"no gap in {shown}", 0 < shown["local_start_offset"] <= shown["last_tiered_offset"] + 1, True)
    with step("the console shows the kind of topic"):
        eventually("the page", lambda: "This topic is diskless" in page(f"{console}/topics/logs"), True)

    def is_failing() -> bool:
        command = [str(VLTAVA), "cluster", "health", "--json", *tiered.server]
        return b"store-failing" in subprocess.run(command, capture_output=True, check=False).stdout

    with step("a tiered topic accepts records during an outage, which cluster health reports"):
        expect("the store fails", is_failing(), False)
        store.stop()
        values = [str(number).ljust(500, ".") for number in range(100)]
        Writer([node]).write("events", 0, values)
        tiered.values += values
        eventually("the store fails", is_failing, True)
        expect("the metric", "vltava_store_failing 1" in page(f"{metrics}/metrics"), True)
        store.start()
        tiered.verify()
        eventually("the store fails", is_failing, False)
    with step("a restore returns every acknowledged record of the diskless topic"):
        Writer([node]).write("logs", 0, ["last"])
        node.kill()
        shutil.rmtree(node.data)
        vltava("restore", store.url, "-c", node.properties)
        start(node)
        expect_records([node], "logs", 0, [*diskless.values, "last"])
        expect("the log shows the secret", SECRET in node.output.read_text(), False)
    with step("diskless.enable=false leaves a tiered topic, which keeps its remote segments"):
        expect("switching off", protocol.set_config(node.port, "logs", "diskless.enable", "false"), protocol.NONE)
        eventually("the key", lambda: protocol.config(node.port, "logs", "diskless.enable"), "false")
        expect("the implied key", protocol.config(node.port, "logs", "remote.storage.enable"), "true")
        expect("disabling", protocol.set_config(node.port, "logs", "remote.storage.enable", "false"), INVALID_CONFIG)
        expect_records([node], "logs", 0, [*diskless.values, "last"])


def main(name: str) -> None:
    LOGS.mkdir(parents=True, exist_ok=True)
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()), name)
        node = Node(folder, 1, Kind.VLTAVA, "broker,controller")
        store, controller = Emulator(name, folder, node.reserve_port()), f"127.0.0.1:{node.reserve_port()}"
        stack.callback(store.stop)
        stack.callback(node.close)
        store.start()
        node.properties.write_text(f"{NODE}{SETTINGS}{store.settings}log.dirs={node.data}\n"
                                   f"listeners=PLAINTEXT://{node.address},CONTROLLER://{controller}\n"
                                   f"controller.quorum.voters=1@{controller}\n")
        check_store(node, store)
        check_topics(node, store)


if __name__ == "__main__":
    main(sys.argv[1])
