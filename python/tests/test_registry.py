"""Avro, Protobuf and JSON Schema through a registry, against Confluent's serializers."""

import json
import math
import os
import random
from dataclasses import asdict, dataclass
from datetime import datetime, timedelta, timezone
from decimal import Decimal

import msgspec
import pydantic
import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer
from confluent_kafka.serialization import SerializationContext
from google.protobuf.duration_pb2 import Duration
from vltava_streams import App, Avro, JsonSchema, Protobuf, SchemaRegistry
from vltava_streams.testing import TestDriver

from waiting import TIMEOUT_SECONDS

MONEY = {"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 2}


def record(**fields):
    return {"type": "record", "name": "Row", "fields": [{"name": name, "type": it} for name, it in fields.items()]}


@dataclass
class Payment:
    id: int
    amount: Decimal
    at: datetime
    token: bytes | None
    score: float


class PydanticPrice(pydantic.BaseModel):
    amount: Decimal


class MsgspecPrice(msgspec.Struct):
    amount: Decimal


PAYMENT = record(
    id="long", amount=MONEY, at={"type": "long", "logicalType": "timestamp-micros"}, token=["null", "bytes"],
    score="double",
)


def payment(rng):
    return Payment(
        rng.randrange(-(2**63), 2**63),
        Decimal(f"{rng.randrange(10 ** rng.randint(1, 30))}e-2"),
        datetime(2026, 1, 1, tzinfo=timezone.utc) + timedelta(microseconds=rng.randrange(10**12)),
        rng.choice([None, rng.randbytes(rng.randrange(9))]),
        rng.choice([rng.random(), -0.0, math.inf, 5e-324]),
    )


def test_generated_avro_records_keep_their_bytes(kafka_broker, schema_registry, tmp_path):
    payments = [payment(random.Random(seed)) for seed in range(2000 if os.environ.get("LONG") else 60)]
    # The nearest floats print with these digits, but also with fewer.
    payments[0].amount, payments[1].amount = Decimal("80046999920793.59"), Decimal("800469999207935.62")
    serialize = AvroSerializer(SchemaRegistryClient({"url": schema_registry.url}), json.dumps(PAYMENT))
    written = [serialize(asdict(it), SerializationContext("in", "value")) for it in payments]
    app, seen = App("copy", kafka_broker.bootstrap_servers, state_dir=tmp_path), []
    plain, typed = Avro(schema_registry, PAYMENT), Avro(schema_registry, PAYMENT, model=Payment)
    app.stream("in", value=Avro(schema_registry)).map_values(dict).to("plain", value=plain)
    app.stream("plain", value=typed).peek(seen.append).to("typed", value=typed)
    for topic in ["in", "plain", "typed"]:
        kafka_broker.create_topic(topic)
    for value in written:
        kafka_broker.produce("in", value, "key")
    with app:
        assert [it.value for it in kafka_broker.consume("typed", len(written), timeout=TIMEOUT_SECONDS)] == written
    assert seen == payments


def test_formats_pass_through_stores_across_a_restart(kafka_broker, schema_registry, tmp_path):
    protobuf = Protobuf(schema_registry, "syntax = 'proto3'; message Span { int64 seconds = 1; }")
    schema = {"type": "object", "properties": {"seconds": {"type": "integer"}}}
    client = SchemaRegistryClient({"url": schema_registry.url})
    for topic in ["in", "protobuf", "json"]:
        kafka_broker.create_topic(topic)
    for run in [1, 2]:
        app = App("sum", kafka_broker.bootstrap_servers, exactly_once=True, state_dir=tmp_path / str(run))
        spans = app.stream("in").repartition("spans", value=Avro(schema_registry, record(seconds="long")))
        sums = spans.group_by_key().reduce("sums", lambda a, b: {"seconds": a["seconds"] + b["seconds"]})
        sums.to("protobuf", value=protobuf)
        sums.to("json", value=JsonSchema(schema_registry, schema))
        kafka_broker.produce("in", json.dumps({"seconds": 2**53 + 1}), "key")
        with app:
            binary = kafka_broker.consume("protobuf", run, timeout=TIMEOUT_SECONDS)[-1].value
            text = kafka_broker.consume("json", run, timeout=TIMEOUT_SECONDS)[-1].value
    assert ProtobufDeserializer(Duration)(binary, SerializationContext("protobuf", "value")).seconds == 2**54 + 2
    from_json = JSONDeserializer(None, schema_registry_client=client)
    assert from_json(text, SerializationContext("json", "value")) == {"seconds": 2**54 + 2}
    assert "sum-sums-changelog-value" in client.get_subjects()


def write_and_read(serde, value, topic="out"):
    app = App("write")
    app.stream("in").map_values(lambda _: value).to(topic, value=serde)
    with TestDriver(app) as driver:
        driver.send("in", "key", 0)
        return driver.read(topic)[0].value


def test_library_models_keep_decimals_and_can_use_the_latest_schema(schema_registry):
    amount = Decimal("1234567890123456789012345.10")
    for model, options in [(PydanticPrice, {"schema": record(amount=MONEY)}), (MsgspecPrice, {"use_latest": True})]:
        assert write_and_read(Avro(schema_registry, model=model, **options), model(amount=amount)).amount == amount


def test_value_that_the_schema_cannot_hold_is_rejected(schema_registry):
    cases = [
        (Avro, record(it="int"), 2**31, "expected int"),
        (Avro, record(it="float"), 0.1234567890123, "cannot hold"),
        (Avro, record(it=MONEY), 0.001, "at it"),
        (Avro, record(other=["null", "int"]), 1, "no field"),
        (Avro, None, 1, "use_latest"),
        (Protobuf, "syntax = 'proto3'; message Row { int32 it = 1; }", None, "cannot hold"),
        (JsonSchema, {"properties": {"it": {"type": "string"}}}, 1, "does not match"),
    ]
    for index, (serde, schema, value, message) in enumerate(cases):
        with pytest.raises(Exception, match=message):
            write_and_read(serde(schema_registry, schema), {"it": value}, f"out-{index}")


def test_invalid_options_are_rejected(schema_registry):
    with pytest.raises(ValueError, match="unknown key"):
        SchemaRegistry(schema_registry.url, {"basic.auth": "user:password"})
    with pytest.raises(TypeError, match="use a dataclass"):
        Avro(schema_registry, model=pydantic.create_model("Model", data=(list[bytes], ...)))
    with pytest.raises(ValueError, match="lung"):
        write_and_read(Avro(schema_registry, record(it="lung")), {})
