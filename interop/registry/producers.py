"""librdkafka's and Java's producers behind one interface. Both send values that a serializer has already framed."""

import secrets
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from confluent_kafka import KafkaException, Producer

from harness.expectations import expect, expect_equal
from harness.java import client_java
from harness.waiting import TIMEOUT_SECONDS

OK = "ok"


@dataclass
class Record:
    value: bytes
    headers: list[tuple[str, bytes]] = field(default_factory=list)


class PythonProducer:
    def __init__(self, config: Mapping[str, object]) -> None:
        self.producer = Producer({"log_level": 0, "max.in.flight.requests.per.connection": 5, **config})
        self.outcomes: list[str] = []
        if "transactional.id" in config:
            self.producer.init_transactions(TIMEOUT_SECONDS)

    def send(self, topic: str, record: Record) -> None:
        outcomes, index = self.outcomes, len(self.outcomes)
        outcomes.append("no result")

        def note(error: Any, _: Any) -> None:
            outcomes[index] = str(error) if error else OK

        self.producer.produce(topic, record.value, partition=0, headers=list(record.headers), on_delivery=note)

    def results(self) -> list[str]:
        """Waits for the records since the last call. Returns `OK` or the error of each."""
        expect_equal("the unsent records", self.producer.flush(TIMEOUT_SECONDS), 0)
        outcomes, self.outcomes = self.outcomes, []
        return outcomes

    def transaction(self, step: str) -> str:
        """`step` is `begin`, `commit` or `abort`. Returns `OK` or the error."""
        try:
            getattr(self.producer, f"{step}_transaction")()
        except KafkaException as error:
            return str(error)
        return OK


class Jvm:
    """One process for all Java producers of a test class."""

    def __init__(self) -> None:
        command = [*client_java(), str(Path(__file__).with_name("Sender.java"))]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def run(self, *words: str) -> str:
        print(*words, file=self.process.stdin, flush=True)
        response = self.process.stdout.readline() if self.process.stdout else ""
        expect(response, "the JVM has ended")
        return response.rstrip("\n")

    def close(self) -> None:
        self.process.kill()
        self.process.communicate()


class JavaProducer:
    def __init__(self, jvm: Jvm, config: Mapping[str, object]) -> None:
        self.jvm = jvm
        self.name = secrets.token_hex(4)
        expect_equal("the start", jvm.run(self.name, "open", *(f"{key}={value}" for key, value in config.items())), OK)

    def send(self, topic: str, record: Record) -> None:
        headers = (word for name, value in record.headers for word in (name, value.hex()))
        expect_equal("the send", self.jvm.run(self.name, "send", topic, record.value.hex(), *headers), OK)

    def results(self) -> list[str]:
        return self.jvm.run(self.name, "results").split("\t")

    def transaction(self, step: str) -> str:
        return self.jvm.run(self.name, step)
