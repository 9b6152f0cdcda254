"""aiokafka's producers and group members. It has no setting for the requests in flight, and reports no lost
assignment."""

import asyncio
import traceback
from typing import Any

import aiokafka  # type: ignore[import-not-found]

from unusual.clients.commands import (
    BURST,
    GAP_SECONDS,
    METADATA_MAX_AGE_MS,
    PAUSE_SECONDS,
    SESSION_TIMEOUT_MS,
    Task,
    serve,
)


def common_settings(task: Task) -> dict[str, Any]:
    return {"bootstrap_servers": task.settings["bootstrap"], "client_id": task.name,
            "request_timeout_ms": task.number("request_timeout_ms"), "metadata_max_age_ms": METADATA_MAX_AGE_MS}


def report_error(task: Task, error: Exception) -> None:
    task.report("error", type(error).__name__, error)


async def produce(task: Task) -> None:
    async with aiokafka.AIOKafkaProducer(**common_settings(task), enable_idempotence=True) as producer:
        while not task.stopped.is_set():
            deliveries = {}
            for topic in BURST:
                value = task.new_value(topic)
                deliveries[value] = await producer.send(topic, value.encode(), key=value.encode())
                await asyncio.sleep(GAP_SECONDS)
            for value, delivery in deliveries.items():
                await delivery
                task.report("acknowledged", value)
            await asyncio.sleep(PAUSE_SECONDS)


async def transact(task: Task) -> None:
    async with aiokafka.AIOKafkaProducer(**common_settings(task), transactional_id=task.name) as producer:
        while not task.stopped.is_set():
            number = next(task.transactions)
            value = task.new_value("busy")
            await producer.begin_transaction()
            await producer.send_and_wait("busy", value.encode(), key=value.encode())
            await producer.send_offsets_to_transaction({aiokafka.TopicPartition("quiet", 0): number}, task.name)
            if number == 2:
                await asyncio.sleep(task.number("idle_ms") / 1000)
            if number % 4 == 3:
                await producer.abort_transaction()
                task.report("aborted", value)
            else:
                await producer.commit_transaction()
                task.report("acknowledged", value)
            # Every other transaction begins while the previous one is completing.
            if number % 2 == 1:
                await asyncio.sleep(PAUSE_SECONDS)


class Listener(aiokafka.ConsumerRebalanceListener):  # type: ignore[misc]
    def __init__(self, task: Task) -> None:
        self.task = task

    def on_partitions_revoked(self, _partitions: object) -> None:
        pass

    def on_partitions_assigned(self, partitions: object) -> None:
        if partitions:
            self.task.report("assigned")


async def consume(task: Task) -> None:
    consumer = aiokafka.AIOKafkaConsumer(
        **common_settings(task),
        group_id=task.settings["group"],
        group_instance_id=task.name if task.is_set("is_static") else None,
        session_timeout_ms=SESSION_TIMEOUT_MS,
        heartbeat_interval_ms=task.number("heartbeat_ms"),
        fetch_max_wait_ms=task.number("fetch_wait_ms"),
        isolation_level="read_committed",
        auto_offset_reset="earliest",
        enable_auto_commit=False,
    )
    consumer.subscribe([task.settings["topic"]], listener=Listener(task))
    async with consumer:
        while not task.stopped.is_set():
            batches = await consumer.getmany(timeout_ms=PAUSE_SECONDS * 1000)
            for records in batches.values():
                for record in records:
                    task.report("consumed", record.value.decode())
            if batches:
                await commit(task, consumer)
                await asyncio.sleep(PAUSE_SECONDS)


async def commit(task: Task, consumer: Any) -> None:
    try:
        await consumer.commit()
        task.report("committed")
    except aiokafka.errors.KafkaError as error:
        report_error(task, error)


def run(task: Task) -> None:
    roles = {"producer": produce, "transactional": transact, "member": consume}
    try:
        asyncio.run(roles[task.settings["role"]](task))
    except Exception as error:  # noqa: BLE001 - a timeout is not always a KafkaError
        traceback.print_exc()
        report_error(task, error)


if __name__ == "__main__":
    serve(run)
