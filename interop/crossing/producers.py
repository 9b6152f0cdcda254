"""A slow librdkafka producer for one topic, which writes each outcome into the ledger."""

import random
import threading
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import confluent_kafka
from confluent_kafka import KafkaException

from crossing.ledger import Entry, Ledger, Outcome

TICK_SECONDS = 0.7
KEYS = 6
MAX_UNACKNOWLEDGED = 40


class Producer(threading.Thread):
    """Writes to every partition in each tick. After `finish`, it ends with a tick that is acknowledged in full."""

    def __init__(self, topic: str, ledger: Ledger, partitions: Callable[[], int], settings: dict[str, Any],
                 chance: random.Random) -> None:
        super().__init__(daemon=True)
        self.topic = topic
        self.ledger = ledger
        self.partitions = partitions
        self.chance = chance
        # A batch must fit into a segment.
        self.settings = settings | {"enable.idempotence": True, "batch.size": 2000}
        self.client: Any = None
        self.last_error = "no error"
        self.failure: Exception | None = None
        self.is_finishing = threading.Event()
        self.is_cancelled = False

    def connect(self) -> None:
        self.client = confluent_kafka.Producer(self.settings | {"message.timeout.ms": 0})

    def finish(self) -> None:
        self.is_finishing.set()

    def cancel(self) -> None:
        self.is_cancelled = True
        self.finish()
        self.join()

    def run(self) -> None:
        try:
            self.connect()
            while not self.is_finishing.wait(TICK_SECONDS * self.chance.uniform(0.5, 1.5)):
                self.tick(is_last=False)
            while not self.is_cancelled and not self.tick(is_last=True):
                threading.Event().wait(TICK_SECONDS)
        except Exception as error:  # noqa: BLE001 - the main thread reports it
            self.failure = error
        finally:
            self.client = None

    def tick(self, is_last: bool) -> bool:
        """Returns whether all of its records are acknowledged."""
        self.client.poll(0)
        if len(self.client) > MAX_UNACKNOWLEDGED:
            return False
        entries = self.send(is_last)
        if is_last:
            self.flush()
        return all(it.outcome is Outcome.ACKNOWLEDGED for it in entries)

    def new_entries(self, is_last: bool, transaction: int | None = None) -> Iterator[Entry]:
        """The last tick needs every path to work, so it gives each partition a job to accept and one to reject."""
        for partition in range(self.partitions()):
            choices = [*["accept"] * 6, "reject", None if self.ledger.is_compacted else "accept"]
            actions = ["accept", "reject"] if is_last else self.chance.choices(choices, k=2)
            for key, action in zip(self.chance.sample(range(KEYS), 2), actions, strict=True):
                yield self.ledger.add(partition, f"k{partition}-{key}", action, transaction)

    def send(self, is_last: bool, transaction: int | None = None) -> list[Entry]:
        entries = list(self.new_entries(is_last, transaction))
        for entry in entries:
            try:
                self.client.produce(self.topic, entry.value, entry.key, entry.partition,
                                    headers={"serial": str(entry.serial)}, on_delivery=partial(self.report, entry))
            except KafkaException as error:
                # The client may not know a new partition yet.
                if error.args[0].code() != confluent_kafka.KafkaError._UNKNOWN_PARTITION:
                    raise
                self.last_error = str(error)
                entry.outcome = Outcome.ABORTED
                entry.transaction = None
        return entries

    def flush(self) -> None:
        while self.client.flush(0.5) and not self.is_cancelled:
            self.last_error = "records are not acknowledged"

    def report(self, entry: Entry, error: Any, message: Any) -> None:
        if error:
            self.last_error = error.str()
            return
        # The response to a retry may lack the offset.
        if message.offset() is not None and message.offset() >= 0:
            entry.offset = message.offset()
        if entry.transaction is None:
            entry.outcome = Outcome.ACKNOWLEDGED


class TransactionalProducer(Producer):
    """Each tick is a transaction, and a third of them are aborted."""

    def connect(self) -> None:
        self.client = confluent_kafka.Producer(self.settings | {"transactional.id": self.topic})
        self.complete(self.client.init_transactions)

    def complete(self, call: Callable[[float], None]) -> None:
        while True:
            try:
                return call(2)
            except KafkaException as error:
                self.last_error = str(error)
                if self.is_cancelled or not error.args[0].retriable():
                    raise

    def tick(self, is_last: bool) -> bool:
        commits = is_last or self.chance.random() > 1 / 3
        first = len(self.ledger.entries)
        outcome = Outcome.ABORTED
        try:
            self.client.begin_transaction()
            self.send(is_last, transaction=first)
            self.flush()
            # Faults and changes should also meet open transactions.
            self.is_finishing.wait(TICK_SECONDS / 2)
            if commits:
                outcome = Outcome.UNKNOWN
                self.complete(self.client.commit_transaction)
                outcome = Outcome.ACKNOWLEDGED
            else:
                self.complete(self.client.abort_transaction)
        except KafkaException as error:
            # As an application does after a timeout of its transaction. The new producer ends the open one.
            self.last_error = str(error)
            self.connect()
        entries = self.ledger.entries[first:]
        for entry in entries:
            if entry.outcome is Outcome.UNKNOWN:
                entry.outcome = outcome
        return all(it.outcome is Outcome.ACKNOWLEDGED for it in entries)
