"""Java's client, kcat, the command line, Connect, mirrors and other nodes authenticate with Kerberos."""

import subprocess
import time
from contextlib import closing

import pytest

from harness import protocol
from harness.cluster import HEALTH, Cluster, replicated_topics
from harness.environment import INTEROP, VLTAVA
from harness.java import client_java
from harness.metadata import await_metadata
from harness.node import SLOW_FAILOVER, Node, SingleNode
from harness.pages import Shell, with_ports
from harness.ports import reserve_port
from harness.server import Server, write_properties
from harness.waiting import TIMEOUT_SECONDS, eventually, outlasting, wait_for
from kerberos.nodes import KerberosNode, vltava
from kerberos.realm import BRIEF_TICKET_SECONDS, HOME, MODULE, NO_DNS, SERVICE, plugin_folder

SESSION_MS = outlasting(1500)
SESSION_SECONDS = SESSION_MS / 1000
REAUTHENTICATES = {"connections.max.reauth.ms": SESSION_MS}
ONLY_ALICE = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
              "super.users": "User:ANONYMOUS;User:alice"}
PROTOCOL = {"security.protocol": "SASL_PLAINTEXT"}
WAIT = ["--wait", TIMEOUT_SECONDS]


def read(topic, count, *connection):
    return vltava("consume", topic, "--from", "earliest", "--follow", "--count", count, *connection).split()


def test_java_reauthenticates_while_the_kdc_is_down(realm, folder):
    realm.run("kinit", "-k", "-t", realm.keytab("alice"), "alice")
    with KerberosNode(realm, REAUTHENTICATES | ONLY_ALICE) as node:
        keytab = realm.client() | {"bootstrap.servers": node.bootstrap}
        cache = keytab | {"sasl.jaas.config": f"{MODULE} useTicketCache=true;"}
        logins = ["cache", "t", "", write_properties(folder / "cache", cache),
                  "keytab", "t", folder / "done", write_properties(folder / "keytab", keytab)]
        command = [*client_java(*realm.java_options), INTEROP / "security/Login.java", *logins]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as java:
            try:
                assert [java.stdout.readline(), java.stdout.readline()] == ["cache\tok\n", "keytab\tat work\n"]
                realm.kill()
                time.sleep(2 * SESSION_SECONDS)
                (folder / "done").touch()
                assert java.stdout.readline() == "keytab\tok\n"
            finally:
                java.kill()


def test_kcat(realm, monkeypatch):
    if not (plugins := plugin_folder("*/sasl2/libgssapiv2.so*")):
        pytest.skip("kcat needs libsasl2-modules-gssapi-mit")
    monkeypatch.setenv("SASL_PATH", str(plugins))
    realm.run("kinit", "-k", "-t", realm.keytab("alice"), "alice")
    with KerberosNode(realm, ONLY_ALICE) as node:
        kcat = ["kcat", "-b", node.bootstrap, "-t", "t", "-X", "security.protocol=SASL_PLAINTEXT",
                "-X", "sasl.kerberos.min.time.before.relogin=0"]
        realm.run(*kcat, "-P", stdin="from-kcat\n")
        assert realm.run(*kcat, "-C", "-c", 1) == "from-kcat\n"


def test_command_line(realm, folder):
    def run(settings, *words, server=None, **options):
        file = write_properties(folder / "client.properties", settings)
        connection = ["-b", server or node.bootstrap, "--command-config", file]
        return vltava(*(words or ["topics", "list"]), *connection, **options)

    with KerberosNode(realm, ONLY_ALICE) as node:
        run(realm.client(), "topics", "create", "visible")
        assert "visible" in run(realm.client(), server=f"127.0.0.1:{node.secured}")
        assert "visible" not in run(realm.client("kafka", SERVICE))
        assert "visible" in run(PROTOCOL | {"sasl.kerberos.keytab": realm.keytab("alice"),
                                            "sasl.kerberos.principal": "alice"})
        cache = PROTOCOL | {"sasl.jaas.config": f"{MODULE} useTicketCache=true serviceName=kafka;"}
        assert "run kinit" in run(cache, fails=True)
        # A connector may name a file that it can read, so the process's client keytab must not fill it.
        named = f'{MODULE} useTicketCache=true ticketCache="{folder}/named" serviceName=kafka;'
        assert "run kinit" in run(PROTOCOL | {"sasl.jaas.config": named}, fails=True,
                                  env={"KRB5_CLIENT_KTNAME": str(realm.keytab("alice"))})
        assert not (folder / "named").exists()
        realm.run("kinit", "-k", "-t", realm.keytab("alice"), "-c", folder / "named", "alice")
        assert "visible" in run(PROTOCOL | {"sasl.jaas.config": named})
        realm.run("kinit", "-k", "-t", realm.keytab("alice"), "alice")
        assert "visible" in run(cache)

        (folder / "jaas.conf").write_text(f"KafkaClient {{ {realm.login('alice', 'alice')} }};")
        (folder / "no-realms.conf").write_text(NO_DNS)
        java = {"KAFKA_OPTS": f"-Djava.security.auth.login.config={folder}/jaas.conf {realm.java_options[0]}",
                "KRB5_CONFIG": str(folder / "no-realms.conf")}
        (folder / "kafka-topics.sh").symlink_to(VLTAVA)
        file = write_properties(folder / "tool.properties", PROTOCOL | {"sasl.kerberos.service.name": "kafka"})
        assert vltava("--bootstrap-server", node.bootstrap, "--list", "--command-config", file, env=java,
                      program=folder / "kafka-topics.sh") == "visible\n"

        assert "other/localhost" in run(realm.client() | {"sasl.kerberos.service.name": "other"}, fails=True)
        assert "a password is set" in run(PROTOCOL | {"sasl.kerberos.service.name": "kafka", "sasl.username": "a",
                                                      "sasl.password": "b"}, fails=True)
        realm.add("newer", f"alice@{HOME}")
        assert "key version" in run(realm.client(), fails=True)


def test_connect_with_a_jaas_file(realm, folder, monkeypatch):
    with KerberosNode(realm, ONLY_ALICE) as node:
        (folder / "jaas.conf").write_text(f"KafkaClient {{ {realm.login('alice', 'alice')} }};")
        (folder / "lines").write_text("from-connect\n")
        worker = Server("worker", folder)
        security = PROTOCOL | {"sasl.kerberos.service.name": "kafka"}
        converter = "org.apache.kafka.connect.storage.StringConverter"
        files = [write_properties(folder / "worker.properties", {
            "bootstrap.servers": node.bootstrap, "listeners": f"http://{worker.address}", "key.converter": converter,
            "value.converter": converter, "offset.storage.file.filename": folder / "offsets", **security,
            **{f"producer.{key}": value for key, value in security.items()},
        }), write_properties(folder / "source.properties", {
            "name": "lines", "connector.class": "FileStreamSource", "file": folder / "lines", "topic": "lines"})]
        (folder / "connect-standalone.sh").symlink_to(VLTAVA)
        worker.command = [str(folder / "connect-standalone.sh"), *map(str, files)]
        vltava("topics", "create", "lines", "-b", node.address)
        monkeypatch.setenv("KAFKA_OPTS", f"-Djava.security.auth.login.config={folder}/jaas.conf")
        with worker:
            assert read("lines", 1, "-b", node.address) == ["from-connect"]


def test_mirror_maker_with_a_ticket_cache_for_its_source(realm, folder):
    realm.run("kinit", "-k", "-t", realm.keytab("alice"), "alice")
    with KerberosNode(realm, ONLY_ALICE) as source, SingleNode(folder) as target:
        vltava("topics", "create", "t", "-b", source.address)
        vltava("produce", "t", "-b", source.address, stdin="mirrored\n")
        maker = Server("mirror-maker", folder)
        client = realm.client() | {"sasl.jaas.config": f"{MODULE} useTicketCache=true;"}
        file = write_properties(folder / "mm2.properties", {
            "clusters": "A,B", "A.bootstrap.servers": source.bootstrap, "B.bootstrap.servers": target.address,
            "A->B.enabled": "true", "A->B.topics": "t", "A->B.listeners": f"http://{maker.address}",
            "B->A.emit.heartbeats.enabled": "false", "offset.storage.partitions": 1,
            **{f"A.{key}": value for key, value in client.items()}})
        maker.command = [str(VLTAVA), "connect-mirror-maker", str(file)]
        with maker:
            wait_for("the copy", lambda: maker.running() and protocol.partitions(target.port, "A.t"))
            assert read("A.t", 1, "-b", target.address) == ["mirrored"]


def test_mirror_needs_its_keytab_and_source_listed_and_renews_its_tickets(realm, folder):
    keytab = realm.add_brief()
    with KerberosNode(realm, REAUTHENTICATES) as source:
        vltava("topics", "create", "t", "-b", source.address)
        vltava("produce", "t", "-b", source.address, stdin="first\n")
        allowed = {"vltava.mirror.allowed.locations": f"{keytab},{source.bootstrap}"}
        with SingleNode(folder, allowed) as target:
            def create(client, server=source.bootstrap, **options):
                file = write_properties(folder / "source.properties", client | {"bootstrap.servers": server})
                return vltava("mirrors", "create", "m", "--source", file, "-b", target.address, **options)

            client = realm.client("brief", "brief")
            assert "keytab or ticket cache is not allowed" in create(realm.client("kafka", SERVICE), fails=True)
            assert f"credentials of this broker to {source.address}" in create(client, source.address, fails=True)
            assert "brief" not in realm.log.read_text()
            create(client)
            wait_for("the copy", lambda: protocol.partitions(target.port, "t"))
            assert read("t", 1, "-b", target.address) == ["first"]
            # The ticket expires, and then the last session that began with it.
            time.sleep(BRIEF_TICKET_SECONDS + SESSION_SECONDS + 0.5)
            vltava("produce", "t", "-b", source.address, stdin="second\n")
            assert read("t", 2, "-b", target.address) == ["first", "second"]


def test_nodes_outlast_an_outage_of_the_kdc(realm, folder):
    class Member(Node):
        def listeners(self):
            return [*super().listeners(), f"INTERNAL://127.0.0.1:{internal[self.id]}"]

    internal = [reserve_port(), reserve_port()]
    nodes = [Member(f"member-{number}", folder, number) for number in range(2)]
    cluster = Cluster("outage", folder, nodes)
    cluster.format(replicated_topics(2), realm.listeners("INTERNAL", "CONTROLLER"), REAUTHENTICATES, SLOW_FAILOVER, {
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,INTERNAL:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
        "inter.broker.listener.name": "INTERNAL", "min.insync.replicas": 2})
    servers = ["-b", cluster.bootstrap]

    def create(topic):
        vltava("topics", "create", topic, "--partitions", 2, *servers)
        await_metadata(nodes)

    with cluster:
        create("before")
        vltava("produce", "before", *servers, stdin="a\n")
        realm.kill()
        # All sessions between the nodes end in this time.
        time.sleep(2 * SESSION_SECONDS)
        create("during")
        vltava("produce", "during", *servers, stdin="b\n")
        assert read("during", 1, *servers) == ["b"]
        nodes[1].kill()
        nodes[1].spawn()
        eventually("the cause in the log", lambda: "check that the KDC" in nodes[1].log.read_text(), True)
        realm.start()
        vltava(*HEALTH, *WAIT, *servers)


def test_page(realm, folder):
    ports = {number: reserve_port() for number in (9092, 9093)}

    def adapt(text):
        return with_ports(text, ports).replace("/etc/security/keytabs", str(realm.folder))

    environment = realm.environment | {"VLTAVA_BROKERS": f"localhost:{ports[9092]}"}
    with closing(Shell(folder, environment, adapt)) as shell:
        shell.follow("how-to/kerberos.md")
