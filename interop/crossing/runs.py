"""Runs a plan: starts everything, plays each round, and keeps the evidence of a failure."""

import random
import shutil
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

from crossing import rules
from crossing.plans import Plan, Round
from crossing.rig import Rig
from crossing.servers import FAULT_SCALE, CommandError, Servers
from crossing.steps import Part
from crossing.tables import CHANGES, FAULTS, KINDS, READERS, SLIPS
from harness.environment import LOGS

# How long the producers write before a round's first change or fault.
LEAD_SECONDS = 1


@contextmanager
def started(plan: Plan) -> Iterator[Rig]:
    """A rig whose readers have processed their first records. Its directory stays if the block fails."""
    folder = LOGS / f"seed-{plan.seed}"
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    with ExitStack() as stack:
        servers = Servers(folder, stack)
        try:
            servers.note(f"seed {plan.seed}: topics {', '.join('+'.join(it) for it in plan.topics)}")
            topics = [[KINDS[name] for name in names] for names in plan.topics]
            rig = Rig(servers, stack, topics, READERS, random.Random(plan.seed))
            play(rig, plan.seed, 0, Round())
            yield rig
        except Exception as error:
            with suppress(CommandError):
                servers.note(servers.shell("vltava cluster health", codes=(0, 3)))
            for log in LOGS.glob("*.log"):
                shutil.copy(log, folder)
            steps = "\n".join(servers.journal)
            (folder / "steps.txt").write_text(f"{steps}\n{error}\n")
            error.add_note(f"seed {plan.seed} failed; its logs and data are in {folder}. The steps were:\n{steps}")
            raise
    shutil.rmtree(folder)


def play(rig: Rig, seed: int, number: int, steps: Round) -> None:
    def chance(name: str) -> random.Random:
        # Each step has its own generator, so that a change to one step leaves the choices of the others.
        return random.Random(f"{seed} {number} {name}")

    rig.servers.note(f"round {number}: {steps}")
    for name in steps.slips:
        if mistake := SLIPS[name](rig, chance(name)):
            rig.mistakes[name] = mistake
    for topic in rig.topics:
        topic.start_producer(chance(topic.name))
    time.sleep(LEAD_SECONDS)
    taken = Part.NONE
    for name in steps.faults:
        taken |= FAULTS[name].takes
    early = [name for name in steps.changes if CHANGES[name].needs & taken]
    for name in early:
        CHANGES[name].apply(rig, chance(name))
    with ExitStack() as faults:
        for name in steps.faults:
            faults.enter_context(FAULTS[name].during(rig, chance(name)))
        for name in steps.changes:
            if name not in early:
                CHANGES[name].apply(rig, chance(name))
        time.sleep(steps.seconds * FAULT_SCALE)
    for topic in rig.topics:
        if topic.producer:
            topic.producer.finish()
    rules.check_work_continues(rig)
    rig.servers.note("  work continues")
    rules.check_records(rig)
    rules.check_nothing_is_left(rig)
    for topic in rig.topics:
        topic.processed = len(topic.ledger.entries)
    for reader in rig.readers:
        reader.end_round()
    rig.servers.note(f"  the rules hold for {sum(len(it.ledger.acknowledged()) for it in rig.topics)} records")
