"""The cases: each field of each sample, with each edge value of its type."""

import random
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from edges.batches import BATCH_FIELDS
from edges.codec import MESSAGES, ZERO_UUID, Field, Struct
from edges.samples import SAMPLES

MAX_STRING = 0x7FFF
MAX_TOPIC_NAME = 249
# The first and last bytes of each class that a UTF-8 decoder distinguishes.
UTF8_EDGES = b"a\x80\x8f\x90\x9f\xa0\xbf\xc0\xc2\xdf\xe0\xe1\xed\xef\xf0\xf1\xf4\xf5\xff"
INTEGER_BITS = {"int8": 8, "int16": 16, "int32": 32, "int64": 64}
LABELS = {
    "bool": ["0", "1", "2"],
    "string": ["null", "empty", "blank", "control", "unicode", "latin-1", "invalid", "249", "250", "max"],
    "bytes": ["null", "empty", "short"],
    "records": ["null", "empty", "short"],
    "uuid": ["zero", "one", "max"],
    "{}": ["null"],
    **{kind: ["min", "-2", "-1", "0", "1", "2", "max"] for kind in INTEGER_BITS},
}
ARRAY_LABELS = ["null", "empty", "twice"]
CLIENT_ID = Field("ClientId", "string")
# The client id is decoded in one place, and only groups store it.
SAMPLES_WITH_CLIENT_ID = {"Metadata", "JoinGroup static", "ConsumerGroupHeartbeat"}
# This request is a valid join of a second member, which waits until the first has joined again.
SECOND_MEMBER = re.compile(r"JoinGroup member v[0-3] MemberId=empty")


@dataclass(frozen=True)
class Case:
    sample: str
    version: int
    # Field names, and 0 for the first element of an array. It is empty for the unchanged sample.
    path: tuple[str | int, ...] = ()
    type: str = ""
    label: str = ""

    @property
    def api(self) -> str:
        return self.sample.split()[0]

    def __str__(self) -> str:
        field = ".".join(step for step in self.path if isinstance(step, str))
        element = "[0]" if self.path[-1:] == (0,) else ""
        return f"{self.sample} v{self.version} " + (f"{field}{element}={self.label}" if self.path else "unchanged")

    def edge_value(self, usual: Any, name: str, seed: int) -> Any:
        """A string is derived from `name`, so that the groups and topics of different cases stay apart."""
        if self.label == "null":
            return None
        if self.type.startswith("[]"):
            return list(usual or []) * 2 if self.label == "twice" else []
        if self.type == "string":
            noise = bytes(random.Random(f"{seed} {self}").choices(UTF8_EDGES, k=40))
            blank = f"{int.from_bytes(name.encode()):b}".replace("0", " ").replace("1", "\t")
            return {"empty": "", "blank": blank, "control": f"{name}\0\n", "unicode": f"{name}-\u017e\U0001f30a",
                    "latin-1": f"{name}-b\xfcro".encode("latin-1"), "invalid": name.encode() + noise,
                    "249": name.ljust(MAX_TOPIC_NAME, "x"), "250": name.ljust(MAX_TOPIC_NAME + 1, "x"),
                    "max": name.ljust(MAX_STRING, "x")}[self.label]
        if self.type == "uuid":
            return {"zero": ZERO_UUID, "one": (1).to_bytes(16), "max": b"\xff" * 16}[self.label]
        if self.type in ("bytes", "records"):
            return b"" if self.label == "empty" else b"\xff"
        if self.label in ("min", "max"):
            limit = 1 << INTEGER_BITS[self.type] - 1
            return -limit if self.label == "min" else limit - 1
        return int(self.label)

    def apply(self, request: Struct, name: str, seed: int) -> Struct:
        """A copy of the request with the edge value."""

        def replaced(value: Any, path: tuple[str | int, ...]) -> Any:
            if not path:
                return self.edge_value(value, name, seed)
            if path[0] == 0:
                return [replaced(value[0] if value else None, path[1:])]
            # A struct that the sample lacks has its defaults.
            fields = value or {}
            return {**fields, path[0]: replaced(fields.get(path[0]), path[1:])}

        return dict(replaced(request, self.path)) if self.path else request


def edges(spec: Field, version: int, path: tuple[str | int, ...]) -> Iterator[tuple[tuple[str | int, ...], str, str]]:
    """The path, type and label of each edge value of a field and of the fields in it."""
    is_array = spec.type.startswith("[]")
    if spec.type != "{}" or version in spec.nullable:
        yield from ((path, spec.type, label) for label in (ARRAY_LABELS if is_array else LABELS[spec.type]))

    if is_array:
        yield from edges(spec.element(), version, (*path, 0))
        return
    for child in BATCH_FIELDS if spec.type == "records" else spec.children(version):
        yield from edges(child, version, (*path, child.name))


def all_cases(versions: Mapping[int, Iterable[int]]) -> Iterator[Case]:
    """`versions` has those of each API key."""
    for sample in SAMPLES:
        message = MESSAGES[f"{sample.split()[0]}Request"]
        for version in versions[message.key]:
            yield Case(sample, version)
            found = list(edges(message.body, version, ()))
            if sample in SAMPLES_WITH_CLIENT_ID:
                found += edges(CLIENT_ID, version, (CLIENT_ID.name,))
            cases = (Case(sample, version, *edge) for edge in found)
            yield from (case for case in cases if not SECOND_MEMBER.match(str(case)))


def one_of_each(cases: Iterable[Case], key: Callable[[Case], object], seed: int) -> list[Case]:
    """Of the cases with the same key, the seed chooses one. Their order stays."""
    alternatives: dict[object, list[Case]] = {}
    for case in cases:
        alternatives.setdefault(key(case), []).append(case)
    generator = random.Random(seed)
    return [generator.choice(found) for found in alternatives.values()]


# What a run covers, and the key of the cases that then stand for each other.
EXTENTS: dict[str, Callable[[Case], object]] = {
    "fields": lambda case: (case.sample, case.path),
    "values": lambda case: (case.sample, case.path, case.label),
    "versions": lambda case: case,
}
