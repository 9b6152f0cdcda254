"""The manual's commands show Kafka's tools and librdkafka at work. Then an Apache Kafka broker joins."""

import json
import os
import subprocess

from confluent_kafka import Consumer, Producer, TopicPartition

from harness.cluster import Cluster
from harness.environment import VLTAVA, Kind
from harness.kafka_tools import KafkaTools
from harness.node import Node, voters
from harness.pages import steps
from harness.waiting import wait_for

TOPICS = "org.apache.kafka.tools.TopicCommand"
CONFIGS = "org.apache.kafka.tools.ConfigCommand"
GROUPS = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"


def test_commands_show_real_clients_and_say_what_they_cannot_know(folder):
    node, kafka = Node("usage-vltava", folder, 1), Node("usage-kafka", folder, 2, Kind.KAFKA, "broker")
    both = Cluster("usage", folder, [node, kafka])
    both.format(voters([node]), {"vltava.history.enable": "true", "offsets.topic.replication.factor": 1})
    variables = os.environ | {"VLTAVA_BROKERS": node.address, "PATH": f"{VLTAVA.parent}:{os.environ['PATH']}"}

    def vltava(words):
        return json.loads(subprocess.check_output([VLTAVA, *words.split(), "--json"], env=variables))

    def actions():
        return [(it["action"], it["name"], it["after"]) for it in vltava("cluster history")["changes"]]

    with Cluster("usage", folder, [node]), KafkaTools(folder) as tools:
        server = ["--bootstrap-server", node.address]
        tools.output(TOPICS, *server, "--create", "--topic", "orders", "--partitions", "1", "--replication-factor", "1")
        tools.output(CONFIGS, *server, "--alter", "--topic", "orders", "--add-config", "retention.ms=86400000")
        producer = Producer({"bootstrap.servers": node.address, "client.id": "checkout"})
        reader = Consumer({"bootstrap.servers": node.address, "client.id": "spark", "group.id": "unused",
                           "enable.auto.commit": False})
        reader.assign([TopicPartition("orders", 0, 0)])

        def exchange():
            producer.produce("orders", b"x" * 100)
            producer.flush()
            reader.poll(0.2)
            return vltava("top")

        top = wait_for("both clients", exchange, until=lambda it: len(it["clients"]) == 2)
        assert top["topics"][0]["name"] == "orders"
        clients = {it["client_id"]: it for it in vltava("clients --topic orders")["clients"]}
        assert (clients["checkout"]["writes"], clients["spark"]["reads"]) == (["orders"], ["orders"])
        assert clients["checkout"]["software"] == "confluent-kafka-python"
        assert "Fetch" in clients["spark"]["oldest_versions"]
        users = vltava("topics describe orders --long")["topics"][0]["users"]
        assert sorted(it["client_id"] for it in users) == ["checkout", "spark"]
        reader.close()

        reset = ["--reset-offsets", "--to-offset", "1", "--execute"]
        tools.output(GROUPS, *server, "--group", "g", "--topic", "orders", *reset)
        expected = [("create", "orders", {"partitions": "1", "replication factor": "1"}),
                    ("alter", "orders", {"retention.ms": "86400000"}), ("set-offsets", "g", {"partition 0": "1"})]
        wait_for("the history", actions, until=lambda it: it == expected)
        for step in steps("how-to/who-uses-what.md"):
            subprocess.run(["bash", "-ec", step.commands], env=variables, check=True, stdout=subprocess.DEVNULL)

        with both:
            tools.output(TOPICS, "--bootstrap-server", kafka.address, "--create", "--topic", "quiet")
            commands = ["clients", "top", "topics describe orders --long", "topics list --unused 1s", "cluster history"]
            for words in commands:
                assert "broker 2 runs Apache Kafka" in vltava(words)["unknown"][0], words
            assert vltava("topics list --unused 1s")["topics"] == []
