"""The topics and the rounds of a run. A seed determines them and the target of each step, but not the timing."""

import random
from collections.abc import Collection
from dataclasses import dataclass

from crossing.steps import Part
from crossing.tables import CHANGES, FAULTS, KINDS, SLIPS

ROUNDS = 8


@dataclass(frozen=True)
class Round:
    """The names are those of `tables.py`. The faults last for `seconds` times `FAULT_SCALE` after the last change."""

    slips: tuple[str, ...] = ()
    changes: tuple[str, ...] = ()
    faults: tuple[str, ...] = ()
    seconds: int = 0

    def only(self, names: Collection[str]) -> "Round":
        slips, changes, faults = (tuple(it for it in some if it in names)
                                  for some in (self.slips, self.changes, self.faults))
        return Round(slips, changes, faults, self.seconds)

    def __str__(self) -> str:
        return ", ".join([*self.slips, *self.changes, *self.faults, f"{self.seconds} s"])


@dataclass(frozen=True)
class Plan:
    seed: int
    # The kinds of each topic.
    topics: list[tuple[str, ...]]
    rounds: list[Round]


def generate_kinds(first: str, chance: random.Random) -> tuple[str, ...]:
    names = [first]
    for name in list(KINDS)[1:]:
        fits = all(name != it and name not in KINDS[it].excludes and it not in KINDS[name].excludes for it in names)
        if fits and chance.random() < 0.25:
            names.append(name)
    return tuple(names)


def generate_round(chance: random.Random) -> Round:
    faults = []
    taken = Part.NONE
    for name in chance.sample(list(FAULTS), chance.choice([0, 1, 1, 2, 2, 3])):
        if not FAULTS[name].takes & taken:
            faults.append(name)
            taken |= FAULTS[name].takes
    return Round(slips=tuple(chance.sample(list(SLIPS), chance.choice([0, 1]))),
                 changes=tuple(chance.sample(list(CHANGES), chance.randint(0, 3))),
                 faults=tuple(faults),
                 # Below and above the session timeouts.
                 seconds=chance.choice([1, 3, 8, 15]))


def generate(seed: int) -> Plan:
    chance = random.Random(seed)
    first, *others = KINDS
    topics = [(first,), *(generate_kinds(it, chance) for it in others)]
    return Plan(seed, topics, [generate_round(chance) for _ in range(ROUNDS)])
