"""The long form: new seeds for CROSSING_MINUTES, or the one in SEED. CROSSING_STEPS keeps only some steps."""

import os
import secrets
import time

from crossing import plans, runs
from crossing.tables import CHANGES, FAULTS, SLIPS
from harness.environment import chosen


def seeds():
    if os.environ.get("SEED"):
        yield int(os.environ["SEED"])
        return
    deadline = time.monotonic() + 60 * float(os.environ.get("CROSSING_MINUTES", "10"))
    while time.monotonic() < deadline:
        yield secrets.randbelow(1_000_000)


def test_new_seeds(checks):
    names = chosen("CROSSING_STEPS", [*SLIPS, *CHANGES, *FAULTS])
    for seed in seeds():
        plan = plans.generate(seed)
        with checks.step(f"seed {seed}"), runs.started(plan) as rig:
            for number, steps in enumerate(plan.rounds, 1):
                runs.play(rig, seed, number, steps.only(names))
