"""The three kinds of step. `tables.py` has their rows."""

import random
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from enum import Flag, auto

from crossing.mistakes import Mistake
from crossing.rig import Rig


class Part(Flag):
    """What a fault takes away, and what a change needs."""

    NONE = 0
    # All three brokers.
    BROKERS = auto()
    # A majority of them.
    QUORUM = auto()
    STORE = auto()
    SOURCE = auto()
    READERS = auto()


@dataclass(frozen=True)
class Change:
    """A routine change. It happens during the round's faults, or before them if they take a part that it needs."""

    apply: Callable[[Rig, random.Random], None]
    needs: Part


@dataclass(frozen=True)
class Fault:
    """It lasts for its block. Faults of one round overlap, and take different parts."""

    during: Callable[[Rig, random.Random], AbstractContextManager[None]]
    takes: Part


# It happens at the start of a round, when no work is in flight. It returns None if it finds no target.
Slip = Callable[[Rig, random.Random], Mistake | None]
