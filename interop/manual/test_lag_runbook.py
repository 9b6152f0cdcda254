"""Follows the runbook for a lagging or stuck group on the cluster of the production guides."""

from harness.pages import Step
from harness.waiting import becomes_true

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
    scrape = "curl -sS --noproxy '*' http://node-{1,2,3}.example:9644/metrics | sed -n /_lag_/p\n"
    page = production.run(Step(scrape))
    return [line.removeprefix(RECORDS) for line in page.splitlines() if line.startswith(RECORDS)]


def test_a_stuck_group_skips_only_the_bad_record(production):
    production.run(Step(INCIDENT))
    assert becomes_true(lambda: reported_lags(production) == ["990"])

    for step in STEPS:
        production.follow(f"{PAGE}#{step}")
    production.run(Step(RESTART))

    production.follow(f"{PAGE}#check-the-result")
    assert becomes_true(lambda: reported_lags(production) == ["0"])
