"""Compares the rows that an engine has read with the records of a topic. It does no I/O."""

import math
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from enum import Enum, Flag, auto
from typing import Any, NamedTuple

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class Fit(Enum):
    """Whether a value's row has an error instead of all its fields."""

    ALWAYS = auto()
    EITHER = auto()
    NEVER = auto()


class Slack(Flag):
    """What a comparison accepts besides equality."""

    NONE = 0
    # In a row with an error, any part may be null.
    NULLS = auto()
    # PyIceberg 0.12 returns a null list or map of structs as an empty one. DuckDB tells them apart.
    EMPTY_FOR_NULL = auto()


@dataclass(frozen=True)
class Sample:
    """A record's value, and the fields that it encodes. Without fields, its row keeps the bytes."""

    value: bytes | None
    fields: dict[str, Any] | None
    fit: Fit = Fit.ALWAYS


@dataclass(frozen=True)
class Branch:
    """The value of a union, whose column is a struct with one member that is not null."""

    value: Any


class Record(NamedTuple):
    partition: int
    offset: int
    timestamp: datetime
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]]


TOMBSTONE = Sample(None, {})


def is_same_number(wanted: float | Decimal, found: float | Decimal) -> bool:
    if isinstance(wanted, float) and isinstance(found, float):
        return repr(wanted) == repr(found)
    # A double stands for the decimal that it prints as, such as 0.1.
    printed = [Decimal(repr(it)) if isinstance(it, float) and math.isfinite(it) else it for it in (wanted, found)]
    return wanted == found or printed[0] == printed[1]


def is_same(wanted: Any, found: Any, slack: Slack = Slack.NONE) -> bool:
    """An absent field equals null."""
    if found is None:
        return wanted is None or Slack.NULLS in slack
    if found == [] and Slack.EMPTY_FOR_NULL in slack and is_same(wanted, None, slack):
        return True
    if isinstance(wanted, Branch):
        members = [it for it in found.values() if it is not None] if isinstance(found, dict) else []
        return len(members) == 1 and is_same(wanted.value, members[0])
    if isinstance(wanted, dict):
        # pyarrow returns a map as a list of pairs.
        if isinstance(found, list) and all(isinstance(it, tuple) for it in found) and len(found) == len(wanted):
            found = dict(found)
            if found.keys() != wanted.keys():
                return False
        return isinstance(found, dict) and all(is_same(wanted.get(it), found.get(it), slack)
                                               for it in wanted.keys() | found.keys())
    if isinstance(wanted, list):
        return (isinstance(found, list) and len(found) == len(wanted)
                and all(is_same(one, other, slack) for one, other in zip(wanted, found, strict=True)))
    if all(type(it) in (int, float, Decimal) for it in (wanted, found)):
        return is_same_number(wanted, found)
    return type(wanted) is type(found) and bool(wanted == found)


def row_problem(record: Record, sample: Sample, row: Mapping[str, Any], slack: Slack) -> str | None:
    columns = dict(row)
    kafka = columns.pop("_kafka")
    headers = [(it["key"], it["value"]) for it in kafka["headers"] or []]
    if (kafka["key"], headers) != (record.key, record.headers):
        return "has another key or other headers"
    has_error = kafka["error"] is not None
    if sample.fit is (Fit.ALWAYS if has_error else Fit.NEVER):
        return "has an error" if has_error else "lacks an error"
    if (has_error or sample.fields is None) and kafka["value"] != record.value:
        return "lacks the raw value"
    slack |= Slack.NULLS if has_error else Slack.NONE
    pairs = {it: ((sample.fields or {}).get(it), columns.get(it)) for it in [*(sample.fields or {}), *columns]}
    unequal = {name: pair for name, pair in pairs.items() if not is_same(*pair, slack)}
    return f"has other values, as (sent, read): {unequal!r:.1500}" if unequal else None


def last_by_key(records: Iterable[Record]) -> list[Record]:
    """The records that an upsert table has. One without a key cannot be replaced."""
    last = {(it.partition, it.offset if it.key is None else it.key): it for it in records}
    return [it for it in last.values() if it.value is not None or it.key is None]


def differences(records: Iterable[Record], samples: Mapping[bytes | None, Sample],
                rows: Iterable[Mapping[str, Any]], slack: Slack = Slack.NONE) -> Iterator[str]:
    """Each record must have exactly one row. The timestamp tells records apart whose offset a restore has reused."""
    missing = {(it.partition, it.offset, it.timestamp): it for it in records}
    for row in rows:
        kafka = row["_kafka"]
        record = missing.pop((kafka["partition"], kafka["offset"], kafka["timestamp"]), None)
        problem = row_problem(record, samples[record.value], row, slack) if record else "is repeated or not committed"
        if problem:
            yield f"the row at offset {kafka['offset']} of partition {kafka['partition']} {problem}; {kafka['error']=}"
    yield from (f"no row has {it!r:.300}" for it in missing.values())


def instant(milliseconds: int) -> datetime:
    return EPOCH + timedelta(milliseconds=milliseconds)
