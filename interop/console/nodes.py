"""Three nodes with a console each, and a shop's data in them."""

import contextlib
import json
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Self

from harness.cluster import Cluster
from harness.environment import VLTAVA
from harness.expectations import CheckError
from harness.metadata import await_command
from harness.node import SLOW_FAILOVER, Node, Settings
from harness.ports import reserve_address
from harness.waiting import outlasting, wait_for

# If a page does not escape this, the element appears in it and the handler violates the content security policy.
MARKUP = "<img src=x class=injected onerror=alert(1)>\"'/.."
TOPICS = {"orders": 6, "payments": 3, "page-views": 3, "customers": 1}
ORDERS = 300
# A slow machine must not turn a page into a partial one, or into an error.
COMPLETE_PAGES = {"vltava.console.page.timeout.ms": 15_000}


class Member(Node):
    """A broker and controller with a console. The first also has the registry and a Connect worker.

    Only the first has the default page timeout, for the pages that are opened while a node is down.
    """

    def __init__(self, folder: Path, number: int, services: tuple[str, str]) -> None:
        super().__init__(f"member-{number}", folder, number)
        self.starts = 0
        self.console = reserve_address()
        self.registry, self.connect = services

    def configure(self, *layers: Settings) -> None:
        own_services = {
            "vltava.registry.listener": self.registry,
            "vltava.connect.listener": self.connect,
            "vltava.connect.offset.storage.partitions": 1,
            "vltava.connect.status.storage.partitions": 1,
        }
        services_of_first = {
            **COMPLETE_PAGES,
            "vltava.console.registry.url": f"http://{self.registry}",
            "vltava.console.connect.url": f"http://{self.connect}",
        }
        services = own_services if self.id == 1 else services_of_first
        super().configure(*layers, {"vltava.console.listener": self.console}, services)

    def is_ready(self) -> bool:
        return self.log.read_text(errors="replace").count("Stop with Ctrl-C.") >= self.starts

    def spawn(self) -> Self:
        self.starts += 1
        return super().spawn()


class Shop(Cluster):
    def __init__(self, folder: Path) -> None:
        services = (reserve_address(), reserve_address())
        self.members = [Member(folder, number, services) for number in (1, 2, 3)]
        super().__init__("shop", folder, self.members)
        self.registry = f"--registry=http://{self.members[0].registry}"
        self.format(SLOW_FAILOVER, {
            "default.replication.factor": 3,
            "min.insync.replicas": 2,
            "offsets.topic.num.partitions": 3,
            "transaction.state.log.num.partitions": 1,
            "share.coordinator.state.topic.num.partitions": 1,
            "rlmm.config.remote.log.metadata.topic.num.partitions": 1,
            "vltava.store.url": (folder / "bucket").as_uri(),
            "broker.heartbeat.interval.ms": 500,
            "broker.session.timeout.ms": outlasting(6000),
            "vltava.history.enable": "true",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS",
        })

    def command(self, *arguments: str) -> list[str]:
        return [str(VLTAVA), *arguments, "-b", self.members[0].address]

    def vltava(self, *arguments: str, text: str = "") -> str:
        done = subprocess.run(self.command(*arguments), input=text, text=True, capture_output=True, check=False)
        if done.returncode != 0:
            raise CheckError(f"vltava {' '.join(arguments)} exited with {done.returncode}: {done.stderr}")
        await_command(self.members, arguments)
        return done.stdout

    def produce(self, topic: str, records: list[dict[str, object]]) -> None:
        self.vltava("produce", topic, "--json-lines", text="".join(json.dumps(record) + "\n" for record in records))

    def fill(self) -> None:
        """Creates topics with JSON, Avro and markup in them, two versions of a schema, and a group without members."""
        for group in ("packers", "couriers"):
            self.vltava("configs", "alter", f"--group={group}", "--set=share.auto.offset.reset=earliest")
        for name, partitions in TOPICS.items():
            self.vltava("topics", "create", name, "--partitions", str(partitions))
        self.produce("orders", [order(number) for number in range(ORDERS)])
        self.produce("page-views", [{"key": MARKUP, "value": MARKUP, "headers": [{"key": MARKUP, "value": MARKUP}]}])
        fields: list[dict[str, object]] = [{"name": "id", "type": "long"}, {"name": "name", "type": "string"}]
        for version in (fields, [*fields, {"name": "city", "type": "string", "default": ""}]):
            schema = json.dumps({"type": "record", "name": "Customer", "doc": MARKUP, "fields": version})
            self.vltava("schemas", "register", "customers-value", "-", self.registry, text=schema)
        customer = json.dumps({"id": 1, "name": "Libuše", "city": "Praha"})
        self.vltava("produce", "customers", "--subject=customers-value", self.registry, text=customer)
        self.vltava("consume", "orders", "--group=billing", "--from=earliest", "--count=100", "--raw")


def order(number: int) -> dict[str, object]:
    value = {"id": number, "total": number * 3799 % 50_000 / 100, "currency": "EUR",
             "customer": {"id": f"c-{number % 17}", "city": "Praha"},
             "items": [{"sku": "A-17", "count": 2}, {"sku": "B-4", "count": 1}], "trace": 2**53 + 1}
    return {"key": f"order-{number}", "value": json.dumps(value), "headers": [{"key": "source", "value": "web"}]}


@contextlib.contextmanager
def shop() -> Iterator[Shop]:
    """A running cluster with data, and with a consumer whose group id and client id are markup."""
    with tempfile.TemporaryDirectory(prefix="console-") as name, contextlib.ExitStack() as running:
        started = running.enter_context(Shop(Path(name)))
        wait_for("a healthy cluster", started.is_healthy)
        started.fill()
        follow = ["page-views", "--follow", "--from=earliest", "--raw", f"--group={MARKUP}", f"-Xclient.id={MARKUP}"]
        consumer = subprocess.Popen(started.command("consume", *follow), stdout=subprocess.DEVNULL)
        running.callback(consumer.wait)
        running.callback(consumer.kill)
        yield started
