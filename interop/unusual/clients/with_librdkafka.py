"""librdkafka's producers and group members."""

import time
from contextlib import closing
from functools import partial
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

from unusual.clients.commands import (
    BURST,
    GAP_SECONDS,
    METADATA_MAX_AGE_MS,
    PAUSE_SECONDS,
    SESSION_TIMEOUT_MS,
    Task,
    serve,
)

SASL = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.username": "client",
        "sasl.password": "secret"}
# A call that fails with a timeout ends the client, and its successor continues.
CALL_SECONDS = 30


def common_settings(task: Task) -> dict[str, Any]:
    return {
        "bootstrap.servers": task.settings["bootstrap"],
        "client.id": task.name,
        "socket.timeout.ms": task.number("request_timeout_ms"),
        "max.in.flight": task.number("max_in_flight"),
        # docs/reference/clients.md explains why librdkafka needs these two with any broker.
        "retry.backoff.ms": 300,
        "topic.metadata.refresh.interval.ms": METADATA_MAX_AGE_MS,
        "reconnect.backoff.max.ms": 1000,
        **(SASL if task.is_set("reauthenticates") else {}),
    }


def producer_settings(task: Task) -> dict[str, Any]:
    return common_settings(task) | {"enable.idempotence": True, "linger.ms": 0,
                                    "request.timeout.ms": task.number("request_timeout_ms")}


def report_error(task: Task, error: KafkaError) -> None:
    task.report("error", error.name(), error.str())


def produce(task: Task) -> None:
    def delivered(value: str, error: KafkaError | None, _message: object) -> None:
        if error:
            report_error(task, error)
        else:
            task.report("acknowledged", value)

    producer = Producer(producer_settings(task))
    while not task.stopped.wait(PAUSE_SECONDS):
        for topic in BURST:
            value = task.new_value(topic)
            producer.produce(topic, value, key=value, on_delivery=partial(delivered, value))
            time.sleep(GAP_SECONDS)
        producer.flush()


def transact(task: Task) -> None:
    with closing(Consumer({"group.id": task.name, "log_level": 2})) as unconnected:
        group = unconnected.consumer_group_metadata()
    producer = Producer(producer_settings(task) | {"transactional.id": task.name})
    producer.init_transactions(CALL_SECONDS)
    while not task.stopped.is_set():
        number = next(task.transactions)
        value = task.new_value("busy")
        producer.begin_transaction()
        producer.produce("busy", value, key=value)
        producer.flush()
        producer.send_offsets_to_transaction([TopicPartition("quiet", 0, number)], group, CALL_SECONDS)
        if number == 2:
            time.sleep(task.number("idle_ms") / 1000)
        if number % 4 == 3:
            producer.abort_transaction(CALL_SECONDS)
            task.report("aborted", value)
        else:
            producer.commit_transaction(CALL_SECONDS)
            task.report("acknowledged", value)
        # Every other transaction begins while the previous one is completing.
        if number % 2 == 1:
            time.sleep(PAUSE_SECONDS)


def member_settings(task: Task) -> dict[str, Any]:
    settings = common_settings(task) | {
        "group.id": task.settings["group"],
        "group.protocol": task.settings["protocol"],
        "fetch.wait.max.ms": task.number("fetch_wait_ms"),
        "auto.offset.reset": "earliest",
        "enable.auto.commit": False,
    }
    if task.settings["protocol"] == "classic":
        settings |= {"session.timeout.ms": SESSION_TIMEOUT_MS, "heartbeat.interval.ms": task.number("heartbeat_ms")}
    if task.is_set("is_static"):
        settings["group.instance.id"] = task.name
    return settings


def consume(task: Task) -> None:
    def assigned(_consumer: Consumer, partitions: list[TopicPartition]) -> None:
        if partitions:
            task.report("assigned")

    with closing(Consumer(member_settings(task))) as consumer:
        consumer.subscribe([task.settings["topic"]], on_assign=assigned, on_lost=lambda *_: task.report("lost"))
        while not task.stopped.is_set():
            has_records = False
            for message in consumer.consume(1000, PAUSE_SECONDS):
                error = message.error()
                if error is None:
                    has_records = True
                    task.report("consumed", (message.value() or b"").decode())
                elif error.fatal() or error.code() == KafkaError._FATAL:
                    raise KafkaException(error)
                else:
                    report_error(task, error)
            if has_records:
                commit(task, consumer)


def commit(task: Task, consumer: Consumer) -> None:
    try:
        consumer.commit(asynchronous=False)
        task.report("committed")
    except KafkaException as error:
        report_error(task, error.args[0])


def run(task: Task) -> None:
    roles = {"producer": produce, "transactional": transact, "member": consume}
    try:
        roles[task.settings["role"]](task)
    except KafkaException as error:
        report_error(task, error.args[0])


if __name__ == "__main__":
    serve(run)
