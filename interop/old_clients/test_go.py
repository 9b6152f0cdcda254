"""Sarama 1.38 and Jaeger's ingester, which send API versions that Apache Kafka 4 has removed."""

import json
import re
import struct
import subprocess
import urllib.request

from confluent_kafka import Producer

from harness.environment import CACHE, VLTAVA
from harness.server import Server
from harness.topics import command, create_topic
from harness.waiting import TIMEOUT_SECONDS, wait_for

SPANS = 200


def sarama(node, scenario):
    program = [CACHE / "go/oldsarama", node.address, scenario]
    return subprocess.check_output(program, text=True, timeout=TIMEOUT_SECONDS).splitlines()


def incompatible_clients(node):
    listing = [VLTAVA, "cluster", "conditions", "--name", "incompatible-client", "--json", "-b", node.address]
    return json.loads(subprocess.run(listing, capture_output=True, check=False).stdout)["conditions"]


def test_sarama_works_with_its_defaults(node):
    consumed = [f"consumed {number}" for number in range(20)]
    expected = ["retention.ms 86400000 cleanup.policy is listed false", *consumed, "committed 20"]
    assert sarama(node, "defaults") == expected
    log = node.log.read_text()
    assert "serving an API version that Apache Kafka 4 has removed" in log
    assert "unsupported API or version" not in log


def test_sarama_that_is_set_to_kafka_0_10_is_named(node):
    create_topic(node, "orders")
    assert sarama(node, "too-old") == ["failed true"]
    assert "client 'legacy-producer' at 127.0.0.1: Produce v2 is rejected" in command(node, "clients")
    [condition] = wait_for("the condition", lambda: incompatible_clients(node))
    assert "legacy-producer" in condition["problem"]
    assert "Config.Version in Sarama" in condition["cause"]


def protobuf_field(number, content):
    return bytes([number << 3 | 2, len(content)]) + content


def span(number):
    """Jaeger's message with a trace id, a span id, an operation and a process."""
    identifier = struct.pack(">Q", number + 1)
    fields = {1: identifier * 2, 2: identifier, 3: b"checkout", 10: protobuf_field(1, b"shop")}
    return b"".join(protobuf_field(*field) for field in fields.items())


def test_jaegers_ingester_works_with_its_defaults(node, folder):
    create_topic(node, "jaeger-spans", 2)
    ingester = Server("jaeger-ingester", folder)
    ingester.command = ["env", "SPAN_STORAGE_TYPE=memory", "JAEGER_DISABLED=true", "jaeger-ingester",
                        f"--kafka.consumer.brokers={node.address}", f"--admin.http.host-port={ingester.address}"]

    def metric(name):
        with urllib.request.urlopen(f"http://{ingester.address}/metrics", timeout=TIMEOUT_SECONDS) as page:
            values = re.findall(rf"^jaeger_ingester_{name}\S* (\S+)$", page.read().decode(), re.MULTILINE)
        return sum(map(float, values)) if values else None

    def committed():
        [group] = json.loads(command(node, "groups", "describe", "jaeger-ingester", "--json"))["groups"]
        return sum(partition["offset"] or 0 for partition in group["offsets"])

    with ingester:
        # The ingester starts at the end of each partition, so the spans are written when it fetches.
        wait_for("the ingester's fetches", lambda: command(node, "clients"), until=lambda text: "Fetch v1" in text)
        wait_for("both partitions", lambda: metric("sarama_consumer_partitions_held"), until=lambda held: held == 2)
        producer = Producer({"bootstrap.servers": node.address, "compression.type": "lz4"})
        for number in range(SPANS):
            producer.produce("jaeger-spans", span(number), partition=number % 2)
        assert producer.flush(TIMEOUT_SECONDS) == 0

        wait_for("the stored spans", lambda: metric("span_processor_latency_count"), until=lambda count: count == SPANS)
        wait_for("the commits", committed, until=lambda total: total == SPANS)
        assert metric("span_processor_errors") == 0
        assert "likely cause" not in command(node, "groups", "describe", "jaeger-ingester")
    assert "unsupported API or version" not in node.log.read_text()
