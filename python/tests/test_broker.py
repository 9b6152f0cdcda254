"""The fixture `kafka_broker`, with each of the three Python clients."""

import asyncio
import os
import socket
import subprocess
import sys

import aiokafka
import confluent_kafka
import kafka
import pytest
from vltava_streams import KafkaBroker

from waiting import wait_until


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_confluent_kafka_reads_committed_transactions(kafka_broker, protocol):
    servers = {"bootstrap.servers": kafka_broker.bootstrap_servers}
    producer = confluent_kafka.Producer({**servers, "transactional.id": "writer"})
    producer.init_transactions()
    for value, end in [("aborted", producer.abort_transaction), ("committed", producer.commit_transaction)]:
        producer.begin_transaction()
        producer.produce("orders", value)
        producer.flush()
        end()
    group = {"group.id": "readers", "group.protocol": protocol, "auto.offset.reset": "earliest"}
    consumer = confluent_kafka.Consumer(servers | group)
    consumer.subscribe(["orders"])
    assert consumer.poll(60).value() == b"committed"
    consumer.close()
    assert [record.value for record in kafka_broker.consume("orders")] == [b"committed"]


def test_kafka_python_produces_and_consumes(kafka_broker):
    servers = kafka_broker.bootstrap_servers
    producer = kafka.KafkaProducer(bootstrap_servers=servers)
    assert producer.send("orders", b"tea").get(60).offset == 0
    producer.close()
    consumer = kafka.KafkaConsumer("orders", bootstrap_servers=servers, group_id="g", auto_offset_reset="earliest")
    assert next(consumer).value == b"tea"
    consumer.close()


def test_aiokafka_produces_and_consumes(kafka_broker):
    async def run(**servers):
        async with aiokafka.AIOKafkaProducer(**servers) as producer:
            assert (await producer.send_and_wait("orders", b"tea")).offset == 0
        async with aiokafka.AIOKafkaConsumer("orders", **servers, group_id="g", auto_offset_reset="earliest") as group:
            return await group.getone()

    assert asyncio.run(run(bootstrap_servers=kafka_broker.bootstrap_servers)).value == b"tea"


def test_restart_keeps_records_and_port(kafka_broker):
    kafka_broker.create_topic("orders", 3)
    kafka_broker.produce("orders", None, "key", timestamp=7, headers={"trace": b"1"}, partition=2)
    kafka_broker.restart()
    kafka_broker.produce("orders", b"\xff", timestamp=0, partition=0)
    assert kafka_broker.consume("orders") == [(None, b"\xff", 0, [], 0, 0), (b"key", None, 7, [("trace", b"1")], 2, 0)]


@pytest.mark.parametrize("kafka_broker_config", [{"message.max.bytes": 100}])
def test_errors_name_their_cause(kafka_broker):
    with pytest.raises(LookupError, match="does not exist"):
        kafka_broker.consume("orders")
    kafka_broker.create_topic("orders")
    with pytest.raises(RuntimeError, match="already exists"):
        kafka_broker.create_topic("orders")
    with pytest.raises(RuntimeError, match="MESSAGE_TOO_LARGE"):
        kafka_broker.produce("orders", "x" * 200)
    with pytest.raises(TimeoutError, match="0 of 1 records"):
        kafka_broker.consume("orders", 1, timeout=0)
    for config in [{"num.partition": 1}, {"num.partitions": "many"}]:
        with pytest.raises(ValueError, match="num.partition"):
            KafkaBroker(config)
    kafka_broker.stop()
    with pytest.raises(RuntimeError, match="has stopped"):
        kafka_broker.consume("orders")


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_stopped_brokers_leave_no_threads_or_sockets():
    def use_broker():
        with KafkaBroker() as broker:
            broker.create_topic("orders")
            broker.produce("orders", broker.schema_registry_url)
            return socket.create_connection(broker.bootstrap_servers.split(":"))

    def resources():
        return len(os.listdir("/proc/self/task")) + len(os.listdir("/proc/self/fd"))

    use_broker().close()
    before = resources()
    for _ in range(10):
        use_broker().close()
    wait_until(resources, lambda count: count <= before)


def test_forked_child_gets_an_error_and_leaves_the_broker_running():
    script = """
import os, vltava_streams
broker = vltava_streams.KafkaBroker()
if os.fork():
    assert os.wait()[1] == 0
try:
    broker.produce("orders", "tea")
    print(len(broker.consume("orders")))
except RuntimeError as error:
    print(error)
    del broker
"""
    child, parent = subprocess.check_output([sys.executable, "-c", script], text=True).splitlines()
    assert "after fork" in child and parent == "1"
