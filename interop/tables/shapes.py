"""Seeded types that change over time, and their values. `formats.py` encodes them."""

import math
import random
import struct
import uuid
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import date, time, timedelta
from decimal import Decimal
from typing import Any

from tables.expected import EPOCH, Branch

TEXTS = ["", "a", "null", "NaN", "1.5", "2026-01-01", 'ř"\\\n\0😀', "z" * 70, "\U0010ffff" * 20]
SYMBOLS = ["A", "B", "C"]
PROMOTIONS = {"int": "long", "float": "double"}
MAX_DEPTH = 2


def integer(chance: random.Random, bits: int, is_signed: bool = True) -> int:
    low = -(1 << bits - 1) if is_signed else 0
    return chance.choice([0, 1, low, low + (1 << bits) - 1, low + chance.getrandbits(bits), chance.getrandbits(7)])


def real(chance: random.Random, code: str) -> float:
    [anything] = struct.unpack(code, chance.randbytes(struct.calcsize(code)))
    return float(chance.choice([0.0, -0.0, 2.75, math.inf, -math.inf, math.nan, anything, anything]))


def finite(chance: random.Random) -> float:
    return number if math.isfinite(number := real(chance, "d")) else 0.1


def elapsed(chance: random.Random, step: int) -> timedelta:
    """Up to a century before or after 1970, in steps of microseconds."""
    return timedelta(microseconds=chance.randint(-3 * 10**15, 3 * 10**15) // step * step)


SCALARS: dict[str, Callable[[random.Random], Any]] = {
    "boolean": lambda it: it.random() < 0.5,
    "int": lambda it: integer(it, 32),
    "long": lambda it: integer(it, 64),
    "uint": lambda it: integer(it, 32, is_signed=False),
    "ulong": lambda it: integer(it, 64, is_signed=False),
    "float": lambda it: real(it, "f"),
    "double": lambda it: real(it, "d"),
    "finite": finite,
    "string": lambda it: it.choice(TEXTS),
    "bytes": lambda it: it.choice([b"", b"\0", b"\xff" * 70, it.randbytes(9)]),
    "fixed": lambda it: it.randbytes(5),
    "enum": lambda it: it.choice(SYMBOLS),
    "uuid": lambda it: str(uuid.UUID(int=it.getrandbits(128))),
    "cents": lambda it: Decimal(f"{integer(it, 29)}e-2"),
    "decimal": lambda it: Decimal(f"{integer(it, 126)}e-10"),
    "date": lambda it: date(1970, 1, 1) + timedelta(days=it.randint(-100_000, 100_000)),
    "time": lambda it: time(it.randrange(24), it.randrange(60), it.randrange(60), it.randrange(10**6)),
    "millis": lambda it: EPOCH + elapsed(it, 1000),
    "micros": lambda it: EPOCH + elapsed(it, 1),
    "local": lambda it: EPOCH.replace(tzinfo=None) + elapsed(it, 1),
    "union": lambda it: Branch(it.choice([integer(it, 64), it.choice(TEXTS)])),
}


@dataclass
class Type:
    """`kind` is a scalar's name, `struct`, `list` or `map`. The last two have one member, their item."""

    kind: str
    is_optional: bool = False
    members: dict[str, "Type"] = field(default_factory=dict)

    @property
    def item(self) -> "Type":
        return self.members["item"]

    def walk(self) -> Iterator["Type"]:
        yield self
        for member in self.members.values():
            yield from member.walk()


class Shape:
    """A struct with a field of each scalar, and random containers. `names` are odd field names that it may use."""

    def __init__(self, chance: random.Random, scalars: Sequence[str], containers: Sequence[str],
                 names: Sequence[str] = (), has_flat_containers: bool = False) -> None:
        self.chance = chance
        self.scalars = scalars
        self.containers = containers
        self.names = list(names)
        # Protobuf has no list of lists, no null item, and no null list.
        self.has_flat_containers = has_flat_containers
        self.root = Type("struct", members={it: self.new_type(0, it) for it in [*scalars, *containers]})

    def new_type(self, depth: int, kind: str = "", is_item: bool = False) -> Type:
        is_flat = is_item and self.has_flat_containers
        containers = [] if depth >= MAX_DEPTH else ["struct"] if is_flat else self.containers
        kind = kind or self.chance.choice(containers if containers and self.chance.random() < 0.5 else self.scalars)
        can_be_null = not is_flat and not (self.has_flat_containers and kind in ("list", "map"))
        created = Type(kind, can_be_null and self.chance.random() < 0.7)
        if kind == "struct":
            for _ in range(self.chance.randint(1, 3)):
                self.add_field(created, depth + 1)
        elif kind in ("list", "map"):
            created.members["item"] = self.new_type(depth + 1, is_item=True)
        return created

    def add_field(self, parent: Type, depth: int) -> None:
        name = self.names.pop() if self.names and self.chance.random() < 0.5 else f"f{len(parent.members)}"
        parent.members[name] = self.new_type(depth)

    def evolve(self) -> None:
        """Adds a field to the root and one anywhere, and widens a number."""
        self.add_field(self.root, 0)
        self.add_field(self.chance.choice([it for it in self.root.walk() if it.kind == "struct"]), 1)
        if narrow := [it for it in self.root.walk() if it.kind in PROMOTIONS]:
            chosen = self.chance.choice(narrow)
            chosen.kind = PROMOTIONS[chosen.kind]

    def value(self, of: Type, is_full: bool) -> Any:
        """A full value has no null and no empty container, so it shows every type."""
        if of.is_optional and not is_full and self.chance.random() < 0.25:
            return None
        length = self.chance.randint(int(is_full), 3)
        match of.kind:
            case "struct":
                return {name: self.value(member, is_full) for name, member in of.members.items()}
            case "list":
                return [self.value(of.item, is_full) for _ in range(length)]
            case "map":
                return {f"key {number}": self.value(of.item, is_full) for number in range(length)}
        return SCALARS[of.kind](self.chance)
