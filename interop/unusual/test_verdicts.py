"""Each rule finds its fault in a journal, and excuses what a stall can cause."""

import io

import pytest

from unusual import responses, verdicts
from unusual.connections import EXPIRED_SESSION, UNEXPLAINED
from unusual.journal import Entry, Event, Journal
from unusual.programs import Reports


def journal_of(event, detail, steps, stalled_steps=()):
    journal = Journal(io.StringIO())
    journal.entries = [Entry(step, "client", event, detail) for step in steps]
    journal.stalled_steps = set(stalled_steps)
    return journal


@pytest.mark.parametrize(("code", "problems"), [(6, []), (56, ["client got Fetch KAFKA_STORAGE_ERROR"])])
def test_storage_error_of_a_partition_is_foreign_even_in_a_stall(code, problems):
    # Fetch version 4: the throttle time, one topic named "t", and one partition without offsets or records.
    body = bytes.fromhex(f"00000000 00000001 000174 00000001 00000000 {code:04x}") + bytes(24)
    [error] = responses.errors("Fetch", 4, body)
    assert verdicts.foreign_error_codes(journal_of(Event.ERROR_CODE, f"Fetch {error}", [1], [1])) == problems


@pytest.mark.parametrize(("steps", "requests", "is_habitual"), [([1, 2, 3], 9, True), ([1, 2, 3], 10, False),
                                                                ([1, 1, 2, 2], 4, False)])
def test_delays_count_if_they_are_frequent_and_in_three_steps(steps, requests, is_habitual):
    journal = journal_of(Event.DELAY, "Heartbeat", steps)
    journal.entries += [Entry(1, "client", Event.REQUEST, "Heartbeat")] * requests
    assert bool(verdicts.habitual_delays(journal)) == is_habitual


def test_one_disconnect_counts_if_it_has_no_cause():
    assert verdicts.unexplained_disconnects(journal_of(Event.BROKER_CLOSE, UNEXPLAINED, [1]))
    assert not verdicts.unexplained_disconnects(journal_of(Event.BROKER_CLOSE, UNEXPLAINED, [1], stalled_steps=[1]))
    assert not verdicts.unexplained_disconnects(journal_of(Event.BROKER_CLOSE, EXPIRED_SESSION, [1]))


@pytest.mark.parametrize("event", [Event.TIMEOUT, Event.LOST, Event.CLIENT_ERROR])
def test_failures_count_in_three_steps_without_a_stall(event):
    assert verdicts.recurring_failures(journal_of(event, "", [1, 2, 3]))
    assert not verdicts.recurring_failures(journal_of(event, "", [1, 2, 3], stalled_steps=[2]))


def test_errors_count_again_only_after_a_success():
    reports = Reports(Journal(io.StringIO()))
    for report in ("error A", "error A", "consumed busy/1", "error A", "committed", "error A"):
        reports.add(f"client {report}")
    assert reports.journal.counts() == {(Event.CLIENT_ERROR, "A"): 2, (Event.FURTHER_ERROR, "A"): 2}


def test_comparison_leaves_out_the_steps_in_which_either_side_stalled():
    vltava = journal_of(Event.LOST, "", [1, 2])
    assert verdicts.excess([(journal_of(Event.LOST, "", []), vltava)])
    assert not verdicts.excess([(journal_of(Event.LOST, "", [3]), vltava)])
    assert not verdicts.excess([(journal_of(Event.LOST, "", [], stalled_steps=[2]), vltava)])
