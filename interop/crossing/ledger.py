"""What was written to one topic, and therefore what may and must be read from it. It does no I/O."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple

VALUE_BYTES = 400
# Matches only whole values, also after the incomplete line that a killed sink leaves.
VALUE_PATTERN = r"<[a-z]+-\d+-[a-z]+\.*>"


class Outcome(Enum):
    # In flight, or failed with an error that does not rule out the write.
    UNKNOWN = "unknown"
    ACKNOWLEDGED = "acknowledged"
    ABORTED = "aborted"


class Fetched(NamedTuple):
    partition: int
    offset: int
    key: str
    value: str | None
    headers: dict[str, bytes]


@dataclass(eq=False)
class Entry:
    """One record that a producer has sent."""

    serial: int
    partition: int
    key: str
    value: str | None
    transaction: int | None = None
    offset: int | None = None
    outcome: Outcome = Outcome.UNKNOWN
    is_deleted: bool = False

    @property
    def is_rejected(self) -> bool:
        """Whether a share consumer rejects it."""
        return "-reject" in (self.value or "")

    def __str__(self) -> str:
        return f"record {self.serial} (partition {self.partition}, offset {self.offset}, key {self.key})"


class Ledger:
    """The producer's thread appends. Other threads only iterate over copies, or over the list."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.entries: list[Entry] = []
        self.by_value: dict[str, Entry] = {}
        # It stays true after a change of the policy, because the records stay removed.
        self.is_compacted = False

    def add(self, partition: int, key: str, action: str | None, transaction: int | None = None) -> Entry:
        """`action` is `accept` or `reject` for a share consumer, or None for a tombstone."""
        serial = len(self.entries)
        value = action and f"<{self.name}-{serial}-{action}".ljust(VALUE_BYTES - 1, ".") + ">"
        entry = Entry(serial, partition, key, value, transaction)
        self.entries.append(entry)
        if value:
            self.by_value[value] = entry
        return entry

    def acknowledged(self) -> list[Entry]:
        return [it for it in self.entries if it.outcome is Outcome.ACKNOWLEDGED and not it.is_deleted]

    def ends(self) -> dict[int, int]:
        """By partition, the offset after the last acknowledged record."""
        return {it.partition: it.offset + 1 for it in self.acknowledged() if it.offset is not None}

    def delete_before(self, partition: int, offset: int) -> None:
        """Records the deletion of the records before an acknowledged one."""
        kept = next(it for it in self.acknowledged() if (it.partition, it.offset) == (partition, offset))
        for entry in self.entries[:kept.serial]:
            entry.is_deleted |= entry.partition == partition

    def delete_all(self) -> None:
        for entry in self.entries:
            entry.is_deleted = True

    def required(self) -> list[Entry]:
        """The values that every reader must get. Compaction may remove one as soon as its key has a later record."""
        entries = self.acknowledged()
        if self.is_compacted:
            last = {(it.partition, it.key): it for it in self.entries if it.outcome is not Outcome.ABORTED}
            entries = [it for it in entries if last[it.partition, it.key] is it]
        return [it for it in entries if it.value]

    def compare(self, log: Iterable[Fetched]) -> Iterator[str]:
        """The differences from what a `read_committed` consumer has fetched, while no producer writes."""
        found: list[Entry] = []
        last_serials: dict[int, int] = {}
        for record in log:
            # A tombstone has its serial number only in a header.
            serial = int(record.headers.get("serial", -1))
            entry = self.entries[serial] if 0 <= serial < len(self.entries) else None
            if not entry or (entry.partition, entry.key, entry.value) != (record.partition, record.key, record.value):
                yield f"partition {record.partition} has a record at offset {record.offset} that was never sent"
                continue
            if entry.is_deleted or entry.outcome is Outcome.ABORTED:
                yield f"{entry} was {'deleted' if entry.is_deleted else 'aborted'}, and is read"
            if entry.offset not in (None, record.offset):
                yield f"{entry} is read at offset {record.offset}"
            if serial <= last_serials.get(record.partition, -1):
                yield f"{entry} is read twice or out of order"
            last_serials[record.partition] = serial
            found.append(entry)
        yield from self.compare_keys(found) if self.is_compacted else self.compare_records(set(found))

    def compare_records(self, found: set[Entry]) -> Iterator[str]:
        yield from (f"{it} was acknowledged, and is missing" for it in self.acknowledged() if it not in found)
        transactions = defaultdict(set)
        for entry in self.entries:
            if entry.transaction is not None and not entry.is_deleted:
                transactions[entry.transaction].add(entry in found)
        yield from (f"only a part of transaction {it} is read" for it, read in transactions.items() if len(read) > 1)

    def compare_keys(self, found: list[Entry]) -> Iterator[str]:
        last_read = {(it.partition, it.key): it for it in found}
        tombstones = {(it.partition, it.key): it.serial for it in self.entries
                      if it.value is None and it.outcome is not Outcome.ABORTED}
        for key, entry in {(it.partition, it.key): it for it in self.acknowledged()}.items():
            if key in last_read and last_read[key].serial < entry.serial:
                yield f"{entry} was acknowledged, and the older {last_read[key]} is the key's last"
            elif key not in last_read and tombstones.get(key, -1) < entry.serial:
                yield f"{entry} was acknowledged, and its key is missing"
