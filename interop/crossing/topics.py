"""A topic of one or more kinds, with its producer and its ledger."""

import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from crossing.ledger import Ledger
from crossing.producers import Producer
from crossing.servers import Servers, client_settings, flags
from crossing.violations import WorkStopped
from harness.waiting import TIMEOUT_SECONDS

MIRROR = "upstream"
PARTITIONS = 2
# A segment rolls every few seconds, so that compaction and tiering have work.
SMALL_SEGMENTS: dict[str, object] = {"internal.segment.bytes": 4096, "min.cleanable.dirty.ratio": 0.01}


@dataclass(frozen=True)
class Kind:
    name: str
    # Set on the cluster that the producer writes to.
    configs: dict[str, object] = field(default_factory=dict)
    # Set on the main cluster, also for a mirrored topic.
    storage_configs: dict[str, object] = field(default_factory=dict)
    producer: type[Producer] | None = None
    is_compacted: bool = False
    is_mirrored: bool = False
    # The kinds that one topic cannot have together with this one.
    excludes: tuple[str, ...] = ()


class Topic:
    """It is named after its first kind. The suffix lets it be the input of the Streams program."""

    def __init__(self, servers: Servers, kinds: Sequence[Kind]) -> None:
        self.servers = servers
        self.kinds = kinds
        self.name = f"{kinds[0].name}.input"
        self.is_mirrored = any(it.is_mirrored for it in kinds)
        self.origin = servers.source if self.is_mirrored else servers.main
        self.producer_class = next((it.producer for it in kinds if it.producer), Producer)
        self.storage_configs = {key: value for it in kinds for key, value in it.storage_configs.items()}
        self.ledger = Ledger(kinds[0].name)
        self.producer: Producer | None = None
        self.partitions = PARTITIONS
        # The number of ledger entries that all readers had processed at the end of the last round.
        self.processed = 0
        self.was_recreated = False
        # The log start offsets that a mirror has yet to copy.
        self.awaited_starts: dict[int, int] = {}

    def create(self) -> None:
        configs = SMALL_SEGMENTS | {key: value for it in self.kinds for key, value in it.configs.items()}
        self.partitions = PARTITIONS
        self.ledger.is_compacted = any(it.is_compacted for it in self.kinds)
        configs |= {} if self.is_mirrored else self.storage_configs
        self.servers.change(f"topics create {self.name} --partitions {PARTITIONS} {flags('--config', configs)}",
                            self.origin, done_if="already exists")
        if self.is_mirrored:
            self.configure_copy()

    def configure_copy(self) -> None:
        """Waits until the mirror has created the topic on the main cluster."""
        self.servers.configure(f"--topic {self.name}", SMALL_SEGMENTS | self.storage_configs)

    def recreate(self) -> None:
        self.servers.change(f"topics delete {self.name}", self.origin, done_if="does not exist")
        self.ledger.delete_all()
        self.was_recreated = True
        self.create()

    def start_producer(self, chance: random.Random) -> None:
        self.producer = self.producer_class(self.name, self.ledger, lambda: self.partitions,
                                            client_settings(self.origin), random.Random(chance.random()))
        self.producer.start()

    def stop_producer(self) -> None:
        """Waits until no record is in flight."""
        if self.producer:
            self.producer.finish()
            self.producer.join(TIMEOUT_SECONDS)
        if unfinished := list(self.unfinished_writes()):
            raise WorkStopped(*unfinished)

    def cancel_producer(self) -> None:
        if self.producer:
            self.producer.cancel()
            self.producer = None

    def unfinished_writes(self) -> Iterator[str]:
        if self.producer and self.producer.is_alive():
            yield f"the producer of {self.name} does not finish: {self.producer.last_error}"
        elif self.producer and self.producer.failure:
            raise WorkStopped(f"the producer of {self.name} has failed: {self.producer.failure!r}")

    def unfinished(self) -> Iterator[str]:
        """The work that has yet to be done, after the producer was told to finish."""
        yield from self.unfinished_writes()
        if self.awaited_starts:
            offsets = self.servers.query(f"topics offsets {self.name} --at earliest")["offsets"]
            starts = {it["partition"]: it["offset"] for it in offsets}
            self.awaited_starts = {it: start for it, start in self.awaited_starts.items() if starts.get(it, 0) < start}
            if self.awaited_starts:
                yield f"{self.name} does not follow the source's log start offsets {self.awaited_starts}"
