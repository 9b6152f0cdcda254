"""Follows the runbooks for a restore and its rehearsal on the secured cluster of three."""

import json
from collections import Counter

from harness.pages import Step, steps
from harness.waiting import wait_for
from manual.machines import NODES, SPARE, Machines
from manual.rehearsal import rehearse

DRY_RUN = "# On node 1\nvltava restore s3://my-bucket/prod -c /etc/vltava/server.properties --dry-run --json\n"
# These two topics are created after the backup was set up.
WRITE = """\
vltava topics create later --partitions 2
vltava topics create compacted --config cleanup.policy=compact
seq 50 | vltava produce orders
seq 50 | vltava produce later
seq 50 | sed 's/.*/&:&/' | vltava produce compacted --key-separator :
"""
NUMBERS = [str(number) for number in range(1, 51)]
WRITTEN = {"orders": ["hello", *NUMBERS], "later": NUMBERS, "compacted": NUMBERS}


def write_and_await_backup(production: Machines) -> None:
    def is_complete() -> bool:
        ends: Counter[str] = Counter()
        for partition in json.loads(production.run(Step(DRY_RUN)))["partitions"]:
            ends[partition["topic"]] += partition["end"]
        return all(ends[topic] == len(records) for topic, records in WRITTEN.items())

    production.run(Step(WRITE))
    wait_for("the backup of all records", is_complete)


def read(production: Machines, topic: str) -> list[str]:
    return sorted(production.run(Step(f"vltava consume {topic} --format '%s\\n'\n")).splitlines())


def test_store_is_added_later(machines):
    install, _, deploy = steps("how-to/secure-platform.md#start-the-cluster")
    for step in (install, Step("vltava setup init prod node-{1,2,3}.example\n"), deploy):
        machines.run(step)
    machines.follow("how-to/secure-platform.md#add-an-application")

    machines.follow("how-to/back-up.md")


def test_rehearsal_has_the_records_and_production_continues(production):
    write_and_await_backup(production)
    production.hosts.install(SPARE)
    assert sorted(rehearse(production)) == sorted(WRITTEN["orders"])

    production.run(Step("echo afterwards | vltava produce orders\n"))
    assert read(production, "orders") == sorted([*WRITTEN["orders"], "afterwards"])


def test_restore_after_the_loss_of_all_machines(production):
    write_and_await_backup(production)
    production.wipe(*NODES)

    production.follow("how-to/restore.md")
    for topic, records in WRITTEN.items():
        assert read(production, topic) == sorted(records)

    production.run(Step("echo afterwards | vltava produce later\n"))
    assert read(production, "later") == sorted([*NUMBERS, "afterwards"])
