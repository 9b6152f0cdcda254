"""A broker validates the schema ids that Confluent's Python serializers write. librdkafka and Java send them."""

import functools
import itertools
import json
import secrets
import subprocess
import tempfile
import unittest
import urllib.error
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, KafkaError, TopicPartition
from confluent_kafka.schema_registry import (
    SchemaRegistryClient,
    header_schema_id_serializer,
    record_subject_name_strategy,
    topic_record_subject_name_strategy,
    topic_subject_name_strategy,
)
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format

from harness.cluster import Cluster
from harness.environment import AGAINST, VLTAVA, Kind
from harness.expectations import CheckError
from harness.node import SLOW_FAILOVER, Node, SingleNode, combined_settings
from harness.pages import Shell
from harness.ports import reserve_address
from harness.waiting import TIMEOUT_SECONDS, wait_for
from registry.producers import OK, JavaProducer, Jvm, PythonProducer, Record
from registry.registries import OPENER, Endpoints, Registry, call

SWITCH = "confluent.value.schema.validation"
STRATEGY_KEY = "confluent.value.subject.name.strategy"
STRATEGIES = {"TopicNameStrategy": topic_subject_name_strategy, "RecordNameStrategy": record_subject_name_strategy,
              "TopicRecordNameStrategy": topic_record_subject_name_strategy}
FORMATS = ("avro", "json", "protobuf")
REJECTED = "INVALID_RECORD|InvalidRecordException: record 0 .*subject"
CLIENTS = ("librdkafka", "java")
# The record is the file's second message, whose name is not the schema's.
PROTO_FILE = '''name: "{0}.proto" package: "shop" syntax: "proto3" message_type {{ name: "First{0}" }}
    message_type {{ name: "{0}" field {{ name: "number" number: 1 type: TYPE_INT32 }} }}'''

pytestmark = pytest.mark.skipif(AGAINST is Kind.KAFKA, reason="Apache Kafka has no schema validation")


@functools.cache
def registry_client(url: str) -> SchemaRegistryClient:
    """Each new client would load the system's CAs."""
    return SchemaRegistryClient({"url": url})


class Writer:
    """A serializer with a schema that no other has."""

    def __init__(self, url: str, topic: str, kind: str = "avro", strategy: str = "TopicNameStrategy",
                 in_header: bool = False) -> None:
        self.topic = topic
        self.message: Any = dict
        name = f"Order{secrets.token_hex(4)}"
        client = registry_client(url)
        conf: dict[str, Any] = {"subject.name.strategy": STRATEGIES[strategy]}
        if in_header:
            conf["schema.id.serializer"] = header_schema_id_serializer

        if kind == "avro":
            fields = [{"name": "number", "type": "int"}]
            schema = {"type": "record", "name": name, "namespace": "shop", "fields": fields}
            self.serializer: Any = AvroSerializer(client, json.dumps(schema), conf=conf)
        elif kind == "json":
            self.serializer = JSONSerializer(json.dumps({"title": name, "type": "object"}), client, conf=conf)
        else:
            pool = descriptor_pool.DescriptorPool()
            pool.Add(text_format.Parse(PROTO_FILE.format(name), descriptor_pb2.FileDescriptorProto()))
            self.message = message_factory.GetMessageClass(pool.FindMessageTypeByName(f"shop.{name}"))
            self.serializer = ProtobufSerializer(self.message, client, conf)

    def record(self, number: int, forwarded: Sequence[tuple[str, bytes]] = ()) -> Record:
        headers: list[Any] = list(forwarded)
        context = SerializationContext(self.topic, MessageField.VALUE, headers)
        return Record(self.serializer(self.message(number=number), context), headers)


def committed_values(bootstrap: str, topic: str) -> list[bytes]:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": topic, "fetch.wait.max.ms": 20,
                         "enable.auto.commit": False, "enable.partition.eof": True})
    consumer.assign([TopicPartition(topic, 0, 0)])
    values = []
    while not (message := consumer.poll(TIMEOUT_SECONDS)).error():
        values.append(message.value())
    consumer.close()
    assert message.error().code() == KafkaError._PARTITION_EOF
    return values


class Validation(unittest.TestCase):
    """One node with a REST proxy, and a registry in a process of its own."""

    @classmethod
    def setUpClass(cls) -> None:
        cls.jvm = Jvm()
        cls.addClassCleanup(cls.jvm.close)
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory(prefix="registry-")))
        cls.node = SingleNode(cls.folder)
        cls.registry = Registry(cls.folder, cls.node.address)
        cls.proxy = reserve_address()
        cls.metrics = reserve_address()
        cls.node.configure(combined_settings([cls.node]), {
            "confluent.schema.registry.url": cls.registry.url, "vltava.store.url": f"file://{cls.folder}/bucket",
            "vltava.proxy.listener": cls.proxy, "vltava.proxy.schema.registry.url": cls.registry.url,
            "vltava.metrics.listener": cls.metrics, "offsets.topic.num.partitions": 1,
            "transaction.state.log.num.partitions": 1})
        cls.enterClassContext(cls.node)
        cls.enterClassContext(cls.registry)
        cls.cluster = Endpoints(cls.node.address, cls.registry.url)

    def topic(self, *configs: str) -> str:
        name = f"orders-{secrets.token_hex(4)}"
        self.cluster.vltava("topics", "create", name, *(f"--config={pair}" for pair in (f"{SWITCH}=true", *configs)))
        # Each writer has a schema of its own.
        self.assertEqual(call(f"{self.registry.url}/config/{name}-value", {"compatibility": "NONE"}, "PUT")[0], 200)
        return name

    def producer(self, client: str, **keys: object) -> PythonProducer | JavaProducer:
        config = {"bootstrap.servers": self.node.address, "linger.ms": 0}
        config |= {key.replace("_", "."): value for key, value in keys.items()}
        return JavaProducer(self.jvm, config) if client == "java" else PythonProducer(config)

    def test_every_format_framing_and_strategy(self) -> None:
        producers = [self.producer("librdkafka", compression_type="lz4"),
                     self.producer("java", enable_idempotence="false", compression_type="gzip")]
        for strategy in STRATEGIES:
            topic = self.topic(f"{STRATEGY_KEY}=io.confluent.kafka.serializers.subject.{strategy}")
            accepted = []
            for kind, in_header in itertools.product(FORMATS, (False, True)):
                valid = Writer(self.registry.url, topic, kind, strategy, in_header).record(1)
                others = [Writer(self.registry.url, topic, kind, other, in_header).record(1)
                          for other in STRATEGIES if other != strategy]
                for producer in producers:
                    for record in (*others, Record(b"plain")):
                        producer.send(topic, record)
                        self.assertRegex(producer.results()[0], REJECTED)
                    producer.send(topic, valid)
                    self.assertEqual(producer.results(), [OK], (strategy, kind, in_header))
                    accepted.append(valid.value)
            self.assertEqual(committed_values(self.node.address, topic), accepted)

    def test_header_that_was_forwarded_from_another_topic_does_not_count(self) -> None:
        source, topic = self.topic(), self.topic()
        consumed = Writer(self.registry.url, source, in_header=True).record(1)
        record = Writer(self.registry.url, topic, in_header=True).record(1, consumed.headers)
        self.assertEqual([name for name, _ in record.headers], ["__value_schema_id"] * 2)

        producer = self.producer("java")
        producer.send(topic, record)
        self.assertEqual(producer.results(), [OK])

    def test_alias_and_soft_deleted_version_pass(self) -> None:
        topic, aliased = self.topic(), self.topic()
        call(f"{self.registry.url}/config/{aliased}-value", {"alias": f"{topic}-value"}, "PUT")
        record = Writer(self.registry.url, aliased).record(1)
        self.cluster.vltava("schemas", "delete", f"{topic}-value")

        producer = self.producer("librdkafka")
        producer.send(topic, record)
        producer.send(aliased, record)
        self.assertEqual(producer.results(), [OK, OK])

    def test_batches_behind_a_rejected_one_keep_their_order(self) -> None:
        for client, is_idempotent in itertools.product(CLIENTS, ("true", "false")):
            topic, other = self.topic(), self.topic()
            writer, stranger = Writer(self.registry.url, topic), Writer(self.registry.url, other)
            records = [(stranger if number in (0, 9) else writer).record(number) for number in range(20)]
            # Each record is a batch. Java's producer would fill its buffer with a second short one.
            for record in records:
                record.headers.append(("padding", bytes(100)))
            producer = self.producer(client, enable_idempotence=is_idempotent, batch_size=1)
            for record in records:
                producer.send(topic, record)

            failed = {number: result for number, result in enumerate(producer.results()) if result != OK}
            self.assertEqual(list(failed), [0, 9], (client, is_idempotent, failed))
            valid = [record.value for number, record in enumerate(records) if number not in failed]
            self.assertEqual(committed_values(self.node.address, topic), valid, (client, is_idempotent))

    def test_invalid_record_fails_its_transaction(self) -> None:
        for client, kind in itertools.product(CLIENTS, FORMATS):
            topic = self.topic()
            writer = Writer(self.registry.url, topic, kind)
            producer = self.producer(client, transactional_id=topic)
            self.assertEqual(producer.transaction("begin"), OK, client)
            producer.send(topic, writer.record(1))
            self.assertEqual(producer.results(), [OK])
            producer.send(topic, Record(b"plain"))
            self.assertNotEqual(producer.transaction("commit"), OK, client)
            self.assertEqual([producer.transaction("abort"), producer.transaction("begin")], [OK, OK], client)
            if client == "librdkafka":
                # It skips the sequence numbers of a rejected batch, and takes a new epoch only after the next failure.
                producer.send(topic, writer.record(2))
                self.assertIn("OUT_OF_ORDER_SEQUENCE_NUMBER", producer.transaction("commit"))
                self.assertEqual([producer.transaction("abort"), producer.transaction("begin")], [OK, OK])
            producer.send(topic, writer.record(2))
            self.assertEqual(producer.transaction("commit"), OK, client)
            self.assertEqual(committed_values(self.node.address, topic), [writer.record(2).value])

    def test_killed_registry_rejects_no_valid_record_and_keeps_idempotent_order(self) -> None:
        runs = []
        modes = ("plain", "idempotent", "transactional")
        for index, (client, mode) in enumerate(itertools.product(CLIENTS, modes)):
            topic = self.topic()
            known, unknown = (Writer(self.registry.url, topic, FORMATS[(index + step) % 3]) for step in (0, 1))
            records = [(unknown if number % 50 == 20 else known).record(number + 1) for number in range(300)]
            keys = {"transactional_id": topic} if mode == "transactional" else {}
            producer = self.producer(client, enable_idempotence=str(mode != "plain").lower(), batch_size=200, **keys)
            if mode == "transactional":
                self.assertEqual(producer.transaction("begin"), OK, client)
            producer.send(topic, records[0])
            self.assertEqual(producer.results(), [OK])
            runs.append((client, mode, topic, producer, records))
        steady = self.topic()
        known_record = Writer(self.registry.url, steady).record(1)
        bystander = self.producer("librdkafka")
        bystander.send(steady, known_record)
        self.assertEqual(bystander.results(), [OK])

        self.registry.kill()
        for _, _, topic, producer, records in runs:
            for record in records[1:]:
                producer.send(topic, record)
        for _, _, topic, _, _ in runs:
            wait_for("several retriable errors", lambda topic=topic: self.failed_batches(topic) >= 12)
        wait_for("the condition", lambda: self.metric('vltava_condition{name="schema-lookups-failing"'))
        bystander.send(steady, known_record)
        self.assertEqual(bystander.results(), [OK])
        self.registry.start()

        for client, mode, topic, producer, records in runs:
            self.assertEqual(producer.results(), [OK] * (len(records) - 1), (client, mode))
            if mode == "transactional":
                self.assertEqual(producer.transaction("commit"), OK, client)
            compare = self.assertCountEqual if mode == "plain" else self.assertEqual
            compare(committed_values(self.node.address, topic), [it.value for it in records], (client, mode))

    def metric(self, start: str) -> float:
        with OPENER.open(f"http://{self.metrics}/metrics", timeout=TIMEOUT_SECONDS) as response:
            lines = response.read().decode().splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith(start))

    def failed_batches(self, topic: str) -> float:
        return self.metric(f'kafka_server_brokertopicmetrics_failedproducerequests_total{{topic="{topic}"')

    def test_rest_proxy_and_diskless_topic(self) -> None:
        topic = self.topic("diskless.enable=true")

        def post(kind: str, body: object) -> str:
            headers = {"Content-Type": f"application/vnd.kafka.{kind}.v2+json"}
            request = urllib.request.Request(f"http://{self.proxy}/topics/{topic}", json.dumps(body).encode(), headers)
            try:
                with OPENER.open(request, timeout=TIMEOUT_SECONDS) as response:
                    return str(response.read().decode())
            except urllib.error.HTTPError as error:
                with error:
                    return error.read().decode()

        self.assertIn("its value has no schema id", post("json", {"records": [{"value": 1}]}))
        post("avro", {"value_schema": '"int"', "records": [{"value": 2}]})
        self.assertEqual([value[5:] for value in committed_values(self.node.address, topic)], [b"\x04"])

    def test_copy_of_a_topic_validates_when_it_is_complete(self) -> None:
        topic = self.topic()
        record = Writer(self.registry.url, topic).record(1)
        producer = self.producer("librdkafka", batch_size=1)
        producer.send(topic, record)
        self.assertEqual(producer.results(), [OK])

        self.cluster.vltava("topics", "copy", topic, f"copy-of-{topic}")
        producer.send(f"copy-of-{topic}", Record(b"plain"))
        producer.send(f"copy-of-{topic}", record)
        self.assertEqual([result == OK for result in producer.results()], [False, True])
        self.assertEqual(committed_values(self.node.address, f"copy-of-{topic}"), [record.value] * 2)

    def test_mirror_copies_the_keys_and_all_records(self) -> None:
        topic = self.topic()
        producer = self.producer("librdkafka")
        self.cluster.vltava("configs", "alter", "--topic", topic, "--set", f"{SWITCH}=false")
        producer.send(topic, Record(b"from before"))
        self.assertEqual(producer.results(), [OK])
        self.cluster.vltava("configs", "alter", "--topic", topic, "--set", f"{SWITCH}=true")
        valid = Writer(self.registry.url, topic).record(1)

        settings = {"confluent.schema.registry.url": self.registry.url}
        node = self.enterContext(SingleNode(self.folder, settings, "standby"))
        source = self.folder / "source.properties"
        source.write_text(f"bootstrap.servers={self.node.address}\n")
        # Both commands warn that the source has no groups.
        mirrors = [VLTAVA, "mirrors", "--brokers", node.address]
        subprocess.run([*mirrors, "create", "copy", "--source", source, "--topics", topic], check=True)
        wait_for("the copy", lambda: any(b"from before" in batch for batch in node.batches(f"{topic}-0")))
        subprocess.run([*mirrors, "promote", "copy"], check=True)

        producer = PythonProducer({"bootstrap.servers": node.address, "batch.size": 1})
        producer.send(topic, Record(b"plain"))
        producer.send(topic, valid)
        self.assertEqual([result == OK for result in producer.results()], [False, True])
        self.assertEqual(committed_values(node.address, topic), [b"from before", valid.value])


class OwnRegistry(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="registry-")))
        self.registry = reserve_address()

    def test_manual(self) -> None:
        node = self.enterContext(SingleNode(self.folder, {"vltava.registry.listener": self.registry}))
        wait_for("the registry", lambda: call(f"http://{self.registry}/subjects")[0] == 200)
        environment = {"VLTAVA_BROKERS": node.address, "VLTAVA_SCHEMA_REGISTRY_URL": f"http://{self.registry}"}
        shell = Shell(self.folder, environment)
        self.addCleanup(shell.close)
        shell.follow("how-to/validate-schemas.md")

    def test_cluster_with_apache_kafka_rejects_the_keys(self) -> None:
        own, apache = Node("own", self.folder, 1), Node("apache", self.folder, 2, Kind.KAFKA, "broker")
        cluster = Cluster("mixed", self.folder, [own, apache])
        cluster.format(combined_settings([own]), SLOW_FAILOVER, {"vltava.registry.listener": self.registry})
        self.addCleanup(cluster.close)
        own.start()
        commands = Endpoints(own.address, f"http://{self.registry}")
        commands.vltava("topics", "create", "before", f"--config={SWITCH}=true")

        cluster.start()
        for node in (own, apache):
            with self.assertRaisesRegex(CheckError, "broker 2 cannot validate schema ids"):
                Endpoints(node.address, "").vltava("topics", "create", "after", f"--config={SWITCH}=true")

        command = [VLTAVA, "cluster", "conditions", "--brokers", own.address]
        wait_for("the condition", lambda: subprocess.run(command, capture_output=True, text=True, check=False).stdout,
                 until=lambda listed: "schema-validation-missing" in listed)
