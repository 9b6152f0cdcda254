"""Confluent's Python serializers and franz-go's `sr` exchange records with `vltava produce` and `vltava consume`."""

import datetime
import decimal
import json
import os
import secrets
import subprocess
import unittest
from collections.abc import Callable
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format

from harness.waiting import TIMEOUT_SECONDS
from registry.registries import Endpoints, cluster

MONEY = {"type": "record", "name": "Money", "namespace": "shop", "fields": [
    {"name": "amount", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}}]}
ORDER = {"type": "record", "name": "Order", "namespace": "shop", "fields": [
    {"name": "price", "type": "shop.Money"},
    {"name": "day", "type": {"type": "int", "logicalType": "date"}},
    {"name": "note", "type": ["null", "string"], "default": None},
    {"name": "sizes", "type": {"type": "map", "values": {"type": "array", "items": "double"}}}]}

# What protoc makes of two files. `Line` is declared after a map field, so the map's entry type comes before it.
PROTO_FILES = ['''name: "shop/money.proto" package: "shop" syntax: "proto3"
    message_type { name: "Money" field { name: "cents" number: 1 type: TYPE_SINT64 } }''',
    '''name: "shop/order.proto" package: "shop" syntax: "proto3" dependency: "shop/money.proto"
    message_type { name: "Empty" }
    message_type { name: "Order"
      field { name: "tags" number: 1 label: LABEL_REPEATED type: TYPE_MESSAGE type_name: ".shop.Order.TagsEntry" }
      field { name: "line" number: 2 type: TYPE_MESSAGE type_name: ".shop.Order.Line" }
      nested_type { name: "TagsEntry" options { map_entry: true }
        field { name: "key" number: 1 type: TYPE_STRING } field { name: "value" number: 2 type: TYPE_STRING } }
      nested_type { name: "Line" field { name: "price" number: 1 type: TYPE_MESSAGE type_name: ".shop.Money" } } }''']

# Each serializer runs with the id in the prefix, and with the GUID in a header.
FRAMINGS: list[dict[str, Any]] = [{}, {"schema.id.serializer": header_schema_id_serializer}]


def message_class(name: str) -> Any:
    pool = descriptor_pool.DescriptorPool()
    for text in PROTO_FILES:
        pool.Add(text_format.Parse(text, descriptor_pb2.FileDescriptorProto()))
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(name))


class Serializers(unittest.TestCase):
    cluster: Endpoints

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = cls.enterClassContext(cluster())
        cls.client = SchemaRegistryClient({"url": cls.cluster.url})
        # The consumer is another application, so it shares no cache with the producer.
        cls.reader = SchemaRegistryClient({"url": cls.cluster.url})

    def exchange(self, new_serializer: Callable[[dict[str, Any]], Any], deserializer: Any, value: Any, as_json: Any,
                 *flags: str) -> None:
        """Python writes a record in each framing, and Vltava writes one. Both read all three."""
        topic = f"registry-{secrets.token_hex(4)}"
        self.cluster.vltava("topics", "create", topic)
        producer = Producer({"bootstrap.servers": self.cluster.bootstrap})
        for framing in FRAMINGS:
            context = SerializationContext(topic, MessageField.VALUE, [])
            payload = new_serializer(dict(framing))(value, context)
            self.assertEqual(bool(context.headers), bool(framing))
            producer.produce(topic, payload, headers=context.headers)
        self.assertEqual(producer.flush(TIMEOUT_SECONDS), 0)
        self.cluster.vltava("produce", topic, "--subject", f"{topic}-value", *flags, text=json.dumps(as_json))
        self.assertEqual(list(map(json.loads, self.cluster.vltava("consume", topic).splitlines())), [as_json] * 3)

        consumer = Consumer({"bootstrap.servers": self.cluster.bootstrap, "group.id": topic, "fetch.wait.max.ms": 20,
                             "enable.auto.commit": False})
        self.addCleanup(consumer.close)
        consumer.assign([TopicPartition(topic, 0, 0)])
        records = consumer.consume(3, 30)
        self.assertEqual(len(records), 3)
        for record in records:
            context = SerializationContext(topic, MessageField.VALUE, record.headers())
            self.assertEqual(deserializer(record.value(), context), value)

    def test_avro_with_a_reference(self) -> None:
        self.client.register_schema("money", Schema(json.dumps(MONEY), "AVRO"))
        schema = Schema(json.dumps(ORDER), "AVRO", [SchemaReference("shop.Money", "money", 1)])
        common = {"note": "čaj", "sizes": {"a": [1.5]}}
        value = {"price": {"amount": decimal.Decimal("-12.25")}, "day": datetime.date(2026, 1, 31), **common}
        as_json = {"price": {"amount": -12.25}, "day": "2026-01-31", **common}
        self.exchange(lambda conf: AvroSerializer(self.client, schema, conf=conf), AvroDeserializer(self.reader),
                      value, as_json)

    def test_json_schema_with_a_reference(self) -> None:
        self.client.register_schema("count", Schema('{"type": "integer", "minimum": 0}', "JSON"))
        text = json.dumps({"title": "Order", "type": "object", "properties": {"count": {"$ref": "count.json"}}})
        schema = Schema(text, "JSON", [SchemaReference("count.json", "count", 1)])
        self.exchange(lambda conf: JSONSerializer(schema, self.client, conf=conf),
                      JSONDeserializer(None, schema_registry_client=self.reader), {"count": 3}, {"count": 3})

    def protobuf(self, name: str, fields: dict[str, Any]) -> None:
        kind = message_class(name)
        self.exchange(lambda conf: ProtobufSerializer(kind, self.client, conf),
                      ProtobufDeserializer(kind, schema_registry_client=self.reader), kind(**fields), fields,
                      "--message", name)

    def test_protobuf_with_an_import(self) -> None:
        self.protobuf("shop.Order", {"tags": {"a": "b"}, "line": {"price": {"cents": -5}}})

    def test_protobuf_message_that_is_declared_after_a_map(self) -> None:
        self.protobuf("shop.Order.Line", {"price": {"cents": 7}})

    def test_franz_go(self) -> None:
        environment = {**os.environ, "BOOTSTRAP": self.cluster.bootstrap, "REGISTRY": self.cluster.url}
        done = subprocess.run(["go", "test", "-mod=readonly", "-count=1", "./registry"], env=environment, text=True,
                              cwd=Path(__file__).resolve().parent.parent / "go", capture_output=True, check=False)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
