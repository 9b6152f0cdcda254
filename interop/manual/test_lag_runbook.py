"""Follows the runbook for a lagging or stuck group on the cluster of the production guides."""

import urllib.request

from harness.pages import Step
from harness.waiting import TIMEOUT_SECONDS, becomes_true
from manual.machines import NETWORK

PAGE = "how-to/lagging-group.md"
RECORDS = 'vltava_group_lag_records{group="billing",topic="payments",type="consumer"} '
STEPS = (
    "1-check-the-cluster",
    "2-see-whether-the-offsets-move",
    "3-give-a-lagging-group-more-consumers",
    "4-read-the-record-at-which-the-group-is-stuck",
    "5-skip-the-record",
)
# The application processes ten payments and then fails on a bad record.
INCIDENT = """\
# On the workstation
vltava topics create payments --partitions 1
{ seq 0 9; echo 'not a payment'; seq 11 999; } | vltava produce payments
vltava consume payments --group billing --from earliest --count 10 > processed
"""
RESTART = """\
# On the workstation
vltava consume payments --group billing >> processed
{ seq 0 9; seq 11 999; } | cmp - processed
grep -q 'not a payment' skipped-record.json
grep -qx payments,0,10 billing-offsets.csv
"""


def reported_lags(production) -> list[str]:
    """The value of the group's series on each node that has it."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    lags = []
    for node in (1, 2, 3):
        url = f"http://{NETWORK}{node}:{production.ports[9644]}/metrics"
        with opener.open(url, timeout=TIMEOUT_SECONDS) as response:
            lines = response.read().decode().splitlines()
        lags += [line.removeprefix(RECORDS) for line in lines if line.startswith(RECORDS)]
    return lags


def test_a_stuck_group_skips_only_the_bad_record(production):
    production.run(Step(INCIDENT))
    assert becomes_true(lambda: reported_lags(production) == ["990"])

    for step in STEPS:
        production.follow(f"{PAGE}#{step}")
    production.run(Step(RESTART))

    production.follow(f"{PAGE}#check-the-result")
    assert becomes_true(lambda: reported_lags(production) == ["0"])
