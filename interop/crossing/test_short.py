"""The short form: fixed rounds. Then the test breaks each rule on purpose, and expects the check to notice."""

import random
from contextlib import contextmanager

import pytest

from crossing import rules, runs, slips
from crossing.mistakes import Mistake
from crossing.plans import Plan, Round
from crossing.readers.groups import ConsumerGroup
from crossing.servers import CommandError
from crossing.topics import MIRROR
from crossing.violations import Leftovers, WorkStopped, WrongRecords
from harness.waiting import wait_for

PLAN = Plan(
    seed=1,
    topics=[("plain",), ("compacted", "tiered", "posted"), ("diskless", "transactional"),
            ("mirrored", "transactional")],
    rounds=[
        Round(slips=("pause-mirror", "misconfigure-connector"),
              changes=("add-partition", "reassign", "change-storage"), faults=("kill-broker", "kill-store"), seconds=2),
        Round(slips=("delete-dead-letter-topic",),
              changes=("recreate-topic", "delete-records"), faults=("kill-all-readers", "pause-source"), seconds=1),
    ],
)


def await_condition(rig, name):
    wait_for(name, lambda: any(it.name == name for it in rules.conditions(rig)), transient=(CommandError,))


def lose_and_revive_records(rig):
    topic = rig.topics[0]
    first, second, *_ = [it for it in topic.ledger.acknowledged() if it.partition == 0 and it.offset is not None]
    rig.servers.change(f"topics delete-records {topic.name}:0={second.offset}")
    second.is_deleted = True
    with pytest.raises(WrongRecords) as raised:
        rules.check_records(rig)
    assert f"{first} was acknowledged, and is missing" in str(raised.value)
    assert f"{second} was deleted, and is read" in str(raised.value)


def stop_a_reader_in_silence(rig):
    rig.reader(ConsumerGroup).process.pause()
    rig.topics[0].start_producer(random.Random(1))
    rig.topics[0].stop_producer()
    with pytest.raises(WorkStopped, match="consumer lacks"):
        rules.check_work_continues(rig, seconds=0)


def break_a_remedy(rig):
    @contextmanager
    def missing_profile():
        rig.servers.variables["VLTAVA_PROFILE"] = "missing"
        yield

    rig.mistakes["pause-mirror"] = Mistake(slips.pause_mirror(rig, random.Random(1)).clues, missing_profile)
    with pytest.raises(WorkStopped, match=f"the remedy of mirror-paused fails: `vltava mirrors resume {MIRROR}`"):
        rules.check_work_continues(rig)


def leave_something_behind(rig):
    slips.leave_throttle(rig, random.Random(1))
    await_condition(rig, "throttle-left")
    (rig.servers.main.brokers[0].data / "gone-0").mkdir()
    (rig.servers.main.brokers[0].data / "gone-0/0.log").touch()
    with pytest.raises(Leftovers, match="(?s)throttle-left.*keeps the directory gone-0"):
        rules.check_nothing_is_left(rig, seconds=0)


def test_fixed_rounds(checks):
    with runs.started(PLAN) as rig:
        for number, steps in enumerate(PLAN.rounds, 1):
            with checks.step(str(steps)):
                runs.play(rig, PLAN.seed, number, steps)
        with checks.step("rule 1 fails for a record that is lost, and for a deleted one that is read"):
            lose_and_revive_records(rig)
        with checks.step("rule 3 fails for a warning and for a log without a replica"):
            leave_something_behind(rig)
        with checks.step("rule 2 fails for a reader that stops without a condition"):
            stop_a_reader_in_silence(rig)
        with checks.step("rule 2 fails for a printed command that fails"):
            break_a_remedy(rig)
