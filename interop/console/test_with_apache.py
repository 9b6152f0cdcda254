"""The console and the registry of a Vltava node whose cluster also has an Apache Kafka broker."""

import re
import subprocess
import tempfile
from pathlib import Path

from playwright.sync_api import expect

from console.browser import BrowserTest
from console.nodes import COMPLETE_PAGES
from harness.cluster import Cluster
from harness.environment import VLTAVA, Kind
from harness.node import Node, voters
from harness.ports import reserve_address
from harness.waiting import wait_for


class MixedClusterTest(BrowserTest):
    def test_pages_say_what_they_cannot_know(self) -> None:
        folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="console-")))
        console, registry = reserve_address(), reserve_address()
        # The registry tries the broker with the lower id first.
        kafka, node = Node("kafka", folder, 1, Kind.KAFKA, "broker"), Node("vltava", folder, 2)
        cluster = Cluster("mixed", folder, [node, kafka])
        cluster.format(voters([node]), COMPLETE_PAGES, {
            "vltava.console.listener": console,
            "vltava.registry.listener": registry,
            "vltava.history.enable": "true",
            "offsets.topic.replication.factor": 1,
            "transaction.state.log.num.partitions": 1,
        })

        def vltava(*words: str, text: str = "") -> None:
            subprocess.run([VLTAVA, *words], input=text, text=True, check=True)

        def history_has(text: str) -> bool:
            self.page.goto(f"http://{console}/history")
            return text in self.page.locator("main").inner_text()

        # The first change precedes Apache Kafka's start, so that the Vltava broker leads the history's topic.
        self.enterContext(node)
        wait_for("the console", lambda: "Stop with Ctrl-C." in node.log.read_text())
        vltava("topics", "create", "orders", "-b", node.address)
        wait_for("the first change", lambda: history_has("orders"))
        self.enterContext(cluster)

        for path in ("topics", "topics/orders", "topics/orders/clients", "topics/orders/groups", "flow"):
            self.page.goto(f"http://{console}/{path}")
            self.see("Broker 1 runs Apache Kafka, so its writers and readers are unknown.")
            expect(self.page.locator("main")).not_to_contain_text(re.compile("(?<!Only )unused"))
        self.page.goto(f"http://{console}/clients")
        self.see("The clients of broker 1: it runs Apache Kafka")

        vltava("schemas", "register", "orders-value", "-", f"--registry=http://{registry}", text='"int"')
        wait_for("the registry's report", lambda: history_has("orders-value"))
        self.see("Broker 1 runs Apache Kafka, so changes that it receives may be missing.")
        self.save("mixed-history")
