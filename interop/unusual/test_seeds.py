"""The long form: new seeds, or the one in SEED, on both Apache Kafka and Vltava."""

import os
import secrets
from collections import Counter
from dataclasses import replace

import pytest

from harness.environment import Kind
from unusual import plans, runs, verdicts
from unusual.plans import Step

NEW_SEEDS = 4


def print_counts(pairs):
    kafka, vltava = (sum((journal.counts() for journal in side), Counter()) for side in zip(*pairs, strict=True))
    print(" Kafka Vltava")
    for key in sorted(kafka | vltava):
        print(f"{kafka[key]:6} {vltava[key]:6}", *key)


def test_clients_fare_no_worse_than_with_kafka(folder, checks):
    chosen = os.environ.get("SEED")
    seeds = [int(chosen)] if chosen else [secrets.randbelow(1_000_000) for _ in range(NEW_SEEDS)]
    pairs = []
    for seed in seeds:
        pair = [runs.observe(plans.generate(seed), kind, folder) for kind in (Kind.KAFKA, Kind.VLTAVA)]
        verdicts.verify(checks, pair[0], f"seed {seed} on Apache Kafka")
        verdicts.verify(checks, pair[1], f"seed {seed} on Vltava")
        pairs.append(pair)

    print_counts(pairs)
    problems = verdicts.excess(pairs)
    checks.verify("Vltava causes no more disruptions", not problems, f"seeds {seeds}: {'; '.join(problems)}")


@pytest.mark.skipif(bool(os.environ.get("SEED")), reason="SEED selects one run")
def test_held_heartbeats_are_noticed(folder):
    # The other steps wait for the members, which may then never get their work done.
    plan = replace(plans.generate(plans.SHORT_SEED), steps=[Step.START, *[Step.CHANGE_LEADERS] * 8])
    journal = runs.observe(plan, Kind.VLTAVA, folder, {"vltava.heartbeat.hold.ms": 5000})
    assert any("Heartbeat" in problem for problem in verdicts.habitual_delays(journal))
