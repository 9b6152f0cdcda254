"""Java and librdkafka use the files of `users add` through a rotation, and Apache Kafka opens the rotated user."""

import shutil

import pytest
from confluent_kafka import Producer

from harness.cluster import Cluster
from harness.environment import VLTAVA, Kind
from harness.expectations import CheckError
from harness.java import client_java
from harness.node import Node, combined_settings
from harness.ports import reserve_address
from harness.waiting import TIMEOUT_SECONDS, outlasting, wait_for
from security.authority import Authority
from security.node import SCRAM_LOGIN, call

REAUTHENTICATION_MS = outlasting(2000)


def secured_node(folder, address):
    Authority(folder, "ca").sign("node", "node")
    node = Node("node", folder)
    node.configure(combined_settings([node]), {
        "listeners": ",".join([*node.listeners(), f"SASL_SSL://{address}"]),
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": folder / "node.store.pem",
        "sasl.enabled.mechanisms": "SCRAM-SHA-512",
        "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": f"{SCRAM_LOGIN} required;",
        "connections.max.reauth.ms": REAUTHENTICATION_MS,
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin;User:ANONYMOUS",
        "offsets.topic.num.partitions": 1,
        "metadata.log.max.record.bytes.between.snapshots": 1024,
    })
    node.format("-S", "SCRAM-SHA-512=[name=admin,password=admin-secret]")
    return node


class Librdkafka:
    def __init__(self, directory):
        lines = (directory / "librdkafka.properties").read_text().splitlines()
        self.errors = []
        self.producer = Producer(dict(line.split("=", 1) for line in lines if not line.startswith("#")),
                                 error_cb=self.errors.append)

    def send(self):
        results = []
        self.producer.produce("orders", b"librdkafka", on_delivery=lambda error, _: results.append(error))
        self.producer.flush(TIMEOUT_SECONDS)
        assert (results, self.errors) == ([None], [])


def read_with_java(directory, address):
    return call(*client_java(), "org.apache.kafka.tools.consumer.ConsoleConsumer", "--bootstrap-server", address,
                "--command-config", directory / "client.properties", "--topic", "orders", "--group", "shop",
                "--from-beginning", "--max-messages", 1)


def test_clients_work_through_a_rotation_and_kafka_opens_its_record(folder):
    address = reserve_address()
    node = secured_node(folder, address)
    login = ["security.protocol=SASL_SSL", "sasl.mechanism=SCRAM-SHA-512", "sasl.username=admin",
             "sasl.password=admin-secret", f"ssl.ca.location={folder}/ca.pem"]

    def vltava(*words):
        return call(VLTAVA, *words, "-b", address, *(f"-X{setting}" for setting in login), cwd=folder)

    def conditions():
        return vltava("cluster", "conditions", "--name", "old-password-in-use")

    with Cluster(node.name, folder, [node]) as cluster:
        vltava("topics", "create", "orders")
        vltava("users", "add", "shop", "--role", "producer,consumer", "--topic", "orders", "--group", "shop")
        old, new = shutil.copytree(folder / "shop", folder / "old"), folder / "shop"
        running = Librdkafka(old)
        running.send()

        vltava("users", "rotate", "shop", "--keep-old", "7d")
        wait_for("the old client to be named", lambda: running.send() or '"rdkafka"' in conditions())
        for directory in [old, new]:
            Librdkafka(directory).send()
            assert "librdkafka" in read_with_java(directory, address)
        running.send()
        running.producer.close()

        # These records cause a snapshot, from which both programs then start.
        vltava("topics", "create", "filler", "--partitions", "20")
        rotated_key = b"\xdd\x4e\x40"  # The varints of tag 10077 and of its length
        snapshots = node.data / "__cluster_metadata-0"
        wait_for("a snapshot", lambda: any(rotated_key in file.read_bytes() for file in snapshots.glob("*.checkpoint")))
        node.stop()
        cluster.start()
        Librdkafka(old).send()

        node.stop()
        node.kind = Kind.KAFKA
        cluster.start()
        Librdkafka(new).send()
        with pytest.raises(CheckError, match="the old password no longer works(?s:.*)cannot close them"):
            vltava("users", "rotate", "shop", "--keep-old", "0")
        vltava("users", "add", "other")
