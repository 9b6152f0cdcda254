"""A cluster of either program with an authorizer, and what Apache Kafka's own tools show of it."""

import os
import re
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from connect.servers import ApacheWorker, Worker
from harness.cluster import Cluster, replicated_topics
from harness.environment import IS_LONG, VLTAVA, Kind
from harness.expectations import expect
from harness.kafka_tools import KafkaTools
from harness.metadata import await_metadata
from harness.node import SLOW_FAILOVER, Node
from harness.ports import reserve_address
from harness.waiting import TIMEOUT_SECONDS
from manifests.states import Acl, Connector, State, Topic, User

TOOLS = "org.apache.kafka.tools"
SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,LOGIN:SASL_PLAINTEXT,SSL:SSL",
    "ssl.client.auth": "required",
    "ssl.keystore.type": "PEM",
    "ssl.truststore.type": "PEM",
    "listener.name.login.sasl.enabled.mechanisms": "SCRAM-SHA-512",
    "listener.name.login.scram-sha-512.sasl.jaas.config":
        "org.apache.kafka.common.security.scram.ScramLoginModule required;",
    "offsets.topic.num.partitions": 1,
    "min.insync.replicas": 1,
    "connection.failed.authentication.delay.ms": 0,
}
TOPIC_LINE = re.compile(r"^Topic: (\S+)\tTopicId: \S+\tPartitionCount: (\d+)\tReplicationFactor: (\d+)", re.MULTILINE)
ACL_LINE = re.compile(r"resourceType=(\w+), name=(.*), patternType=(\w+)\)|"
                      r"\(principal=(.*), host=(.*), operation=(\w+), permissionType=(\w+)\)")
USER_LINE = re.compile(r"^(SCRAM credential|Quota) configs for user-principal '(.*)' are (.*)$", re.MULTILINE)


class LoginNode(Node):
    """Its main listener is for the super user. `login` is for SCRAM users, and `tls` for certificates."""

    def __init__(self, name: str, folder: Path, node_id: int, kind: Kind) -> None:
        super().__init__(name, folder, node_id, kind)
        self.login = reserve_address()
        self.tls = reserve_address()

    def listeners(self) -> list[str]:
        return [*super().listeners(), f"LOGIN://{self.login}", f"SSL://{self.tls}"]


class Site:
    def __init__(self, folder: Path, nodes: list[LoginNode], tools: KafkaTools) -> None:
        self.folder = folder
        self.nodes = nodes
        self.tools = tools
        self.certificates = folder / "certificates"
        self.worker: Worker | None = None
        self.is_kafka = nodes[0].kind is Kind.KAFKA

    def command(self, *words: object, login: tuple[str, str] | None = None) -> list[str]:
        line = [str(VLTAVA), *map(str, words), "--timeout-ms", f"{TIMEOUT_SECONDS:.0f}s"]
        if self.worker and words[0] in ("apply", "export"):
            line += ["--connect-url", self.worker.url]
        if not login:
            return [*line, "-b", self.nodes[0].address]
        settings = ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=SCRAM-SHA-512",
                    f"sasl.username={login[0]}", f"sasl.password={login[1]}"]
        return [*line, "-b", self.nodes[0].login, *(word for it in settings for word in ("-X", it))]

    def run(self, *words: object, code: int | None = 0, text: str = "", login: tuple[str, str] | None = None,
            variables: Mapping[str, str] | None = None) -> "subprocess.CompletedProcess[str]":
        """Runs `vltava` with `text` as its input, and checks its exit code."""
        done = subprocess.run(self.command(*words, login=login), input=text, cwd=self.folder, capture_output=True,
                              text=True, check=False, timeout=TIMEOUT_SECONDS, env=os.environ | dict(variables or {}))
        expect(code in (None, done.returncode), f"{words} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
        if len(self.nodes) > 1 or (self.is_kafka and words[0] not in ("apply", "export")):
            await_metadata(self.nodes)
        return done

    def apply(self, text: str, *flags: str, code: int = 0, login: tuple[str, str] | None = None) -> str:
        """Applies a text, and returns all output."""
        done = self.run("apply", "-f", "-", *flags, code=code, text=text, login=login)
        return done.stdout + done.stderr

    def tool(self, name: str, *words: str) -> str:
        return self.tools.output(f"{TOOLS}.{name}", "--bootstrap-server", self.nodes[0].address, *words)

    def state(self) -> State:
        """The whole cluster, without the topics of the brokers, of Connect and of the owners."""
        return State(self.topics(), self.users(), self.connectors())

    def topics(self) -> dict[str, Topic]:
        lines = TOPIC_LINE.findall(self.tool("TopicCommand", "--describe"))
        topics = {name: Topic(int(partitions), int(replicas)) for name, partitions, replicas in lines}
        config: dict[str, str] = {}
        for line in self.tool("ConfigCommand", "--describe", "--entity-type", "topics").splitlines():
            if found := re.match(r"Dynamic configs for topic (\S+) are", line):
                config = topics.get(found[1], Topic(0, 0)).config
            elif found := re.match(r" +([^=]+)=(.*) sensitive=", line):
                config[found[1]] = found[2]
        return {name: topic for name, topic in topics.items() if not name.startswith(("_", "connect-"))}

    def acls(self) -> dict[str, set[Acl]]:
        acls: dict[str, set[Acl]] = {}
        about = ("", "", "")
        for found in ACL_LINE.finditer(self.tool("AclCommand", "--list")):
            if found[1]:
                about = (found[1], found[2], found[3])
            else:
                acls.setdefault(found[4].removeprefix("User:"), set()).add(Acl(*about, found[5], found[6], found[7]))
        return acls

    def users(self) -> dict[str, User]:
        users = {name: User(acls=acls) for name, acls in self.acls().items()}
        for part, name, values in USER_LINE.findall(self.tool("ConfigCommand", "--describe", "--entity-type", "users")):
            user = users.setdefault(name, User())
            if part == "Quota":
                user.quotas = {key: float(value) for key, value in (it.split("=") for it in values.split(", ") if it)}
            else:
                user.has_password = "SCRAM-SHA-512" in values
        return users

    def connectors(self) -> dict[str, Connector]:
        if not self.worker:
            return {}
        found = {}
        for name in self.worker.call("GET", "/connectors"):
            config = self.worker.request("GET", f"/connectors/{name}/config").body
            found[name] = Connector(config, [*self.worker.states(name), "unknown"][0].lower())
        return found


@contextmanager
def start_site(name: str, folder: Path, kind: Kind, count: int, tools: KafkaTools) -> Iterator[Site]:
    """Apache Kafka gets Apache's worker only with --long, because that takes long to start."""
    nodes = [LoginNode(f"{name}-{number}", folder, number, kind) for number in range(count)]
    cluster = Cluster(name, folder, nodes)
    site = Site(folder, nodes, tools)
    subprocess.run([VLTAVA, "certs", "dev", "--directory", site.certificates, "--client", "robot"],
                   capture_output=True, check=True)
    stores = {"ssl.keystore.location": site.certificates / "server.pem",
              "ssl.truststore.location": site.certificates / "ca.pem"}
    cluster.format(replicated_topics(count), SLOW_FAILOVER, SETTINGS, stores)
    with cluster:
        site.run("topics", "create", "lines")
        worker_class = ApacheWorker if kind is Kind.KAFKA and IS_LONG else Worker
        with worker_class(folder, nodes[0], "connect", name=f"{name}-worker") as site.worker:
            yield site
