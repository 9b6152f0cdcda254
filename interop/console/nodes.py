"""Three nodes with a console each, and a shop's data in them. It builds on `../connect/servers.py`."""

import contextlib
import json
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from servers import HEALTH, VLTAVA, CheckError, Server, wait_for, write_properties

# If a page does not escape this, the element appears in it and the handler violates the content security policy.
MARKUP = "<img src=x class=injected onerror=alert(1)>\"'/.."
TOPICS = {"orders": 6, "payments": 3, "page-views": 3, "customers": 1}
ORDERS = 300


class Member(Server):
    """A broker and controller with a console. The first also has the registry and a Connect worker."""

    def __init__(self, folder: Path, number: int) -> None:
        super().__init__(f"member-{number}", folder)
        self.number, self.starts = number, 0
        self.controller, self.console, self.registry, self.connect = (
            f"127.0.0.1:{self.reserve_port()}" for _ in range(4)
        )

    def format(self, members: list["Member"]) -> None:
        first = members[0]
        own_services = {
            "vltava.registry.listener": self.registry,
            "vltava.connect.listener": self.connect,
            "vltava.connect.offset.storage.partitions": 1,
            "vltava.connect.status.storage.partitions": 1,
        }
        services_of_first = {
            "vltava.console.registry.url": f"http://{first.registry}",
            "vltava.console.connect.url": f"http://{first.connect}",
        }
        file = write_properties(self.folder / f"{self.name}.properties", {
            "process.roles": "broker,controller",
            "node.id": self.number,
            "controller.quorum.voters": ",".join(f"{member.number}@{member.controller}" for member in members),
            "controller.listener.names": "CONTROLLER",
            "listeners": f"PLAINTEXT://{self.address},CONTROLLER://{self.controller}",
            "log.dirs": self.folder / self.name,
            "default.replication.factor": 3,
            "min.insync.replicas": 2,
            "offsets.topic.num.partitions": 3,
            "transaction.state.log.num.partitions": 1,
            "share.coordinator.state.topic.num.partitions": 1,
            "rlmm.config.remote.log.metadata.topic.num.partitions": 1,
            "vltava.store.url": (self.folder / "bucket").as_uri(),
            "group.initial.rebalance.delay.ms": 0,
            "broker.heartbeat.interval.ms": 500,
            "broker.session.timeout.ms": 6000,
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS",
            "vltava.metrics.listener": "",
            "vltava.console.listener": self.console,
            **(own_services if self is first else services_of_first),
        })
        subprocess.run([VLTAVA, "format", "-t", "A" * 21 + "w", "-c", file], check=True, stdout=subprocess.DEVNULL)
        self.command = [str(VLTAVA), "serve", str(file)]

    def is_ready(self) -> bool:
        return self.log.read_text(errors="replace").count("Stop with Ctrl-C.") >= self.starts

    def spawn(self) -> "Member":
        self.starts += 1
        return super().spawn()


class Cluster:
    def __init__(self, folder: Path, members: list[Member]) -> None:
        self.folder, self.members = folder, members
        self.registry = f"--registry=http://{members[0].registry}"

    def command(self, *arguments: str) -> list[str]:
        return [str(VLTAVA), *arguments, "-b", self.members[0].address]

    def vltava(self, *arguments: str, text: str = "") -> str:
        done = subprocess.run(self.command(*arguments), input=text, text=True, capture_output=True, check=False)
        if done.returncode != 0:
            raise CheckError(f"vltava {' '.join(arguments)} exited with {done.returncode}: {done.stderr}")
        return done.stdout

    def is_healthy(self) -> bool:
        return subprocess.run(self.command(*HEALTH), capture_output=True, check=False).returncode == 0

    def produce(self, topic: str, records: list[dict[str, object]]) -> None:
        self.vltava("produce", topic, "--json-lines", text="".join(json.dumps(record) + "\n" for record in records))

    def fill(self) -> None:
        """Creates topics with JSON, Avro and markup in them, two versions of a schema, and a group without members."""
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
def cluster() -> Iterator[Cluster]:
    """A running cluster with data, and with a consumer whose group id and client id are markup."""
    with tempfile.TemporaryDirectory(prefix="console-") as name, contextlib.ExitStack() as running:
        members = [Member(Path(name), number) for number in (1, 2, 3)]
        for member in members:
            running.callback(member.close)
            member.format(members)
            member.spawn()
        for member in members:
            member.start()
        started = Cluster(Path(name), members)
        wait_for("a healthy cluster", started.is_healthy)
        started.fill()
        follow = ["page-views", "--follow", "--from=earliest", "--raw", f"--group={MARKUP}", f"-Xclient.id={MARKUP}"]
        consumer = subprocess.Popen(started.command("consume", *follow), stdout=subprocess.DEVNULL)
        running.callback(consumer.wait)
        running.callback(consumer.kill)
        yield started
