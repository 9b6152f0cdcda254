"""Judges journals. A rule returns the problems that it finds.

A stall can cause any single timeout, but a fault of the broker recurs. A step ends only when every producer
has made progress, so one stall cannot reach three steps.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Sequence

from harness.checks import Checks
from unusual import codes
from unusual.connections import IDLE_TRANSACTION, UNEXPLAINED
from unusual.journal import Entry, Event, Journal

RECURRING_STEPS = 3
# A commit fails if it overlaps a rebalance or a coordinator change. Each library has its own names for that.
FAILED_COMMITS = {"CommitFailedError", "CommitFailedException", "RebalanceInProgressException", "REBALANCE_IN_PROGRESS",
                  "ILLEGAL_GENERATION", "STALE_MEMBER_EPOCH", "NOT_COORDINATOR"}


def calm_entries(journal: Journal) -> list[Entry]:
    """Those of the steps without a stall, in which no client had a reason to time out."""
    return [entry for entry in journal.entries if entry.step not in journal.stalled_steps]


def recurring(entries: Iterable[Entry], events: Collection[Event]) -> dict[tuple[str, Event, str], list[int]]:
    """The steps of each event that one client has had in several steps."""
    steps = defaultdict(set)
    for entry in entries:
        if entry.event in events:
            steps[entry.client, entry.event, entry.detail].add(entry.step)
    return {key: sorted(found) for key, found in steps.items() if len(found) >= RECURRING_STEPS}


def foreign_error_codes(journal: Journal) -> list[str]:
    return sorted({f"{entry.client} got {entry.detail}" for entry in journal.entries
                   if entry.event is Event.ERROR_CODE and not codes.is_allowed(entry.detail)})


def habitual_delays(journal: Journal) -> list[str]:
    """A change of the leader or the coordinator also delays requests, but only a small share of them."""
    counts = Counter((entry.client, entry.event, entry.detail) for entry in journal.entries)
    problems = []
    for client, event, api in recurring(journal.entries, [Event.DELAY]):
        delayed = counts[client, event, api]
        requests = counts[client, Event.REQUEST, api]
        if 3 * delayed >= requests:
            problems.append(f"{client}: {delayed} of {requests} {api} responses were delayed")
    return problems


def unexplained_disconnects(journal: Journal) -> list[str]:
    return [f"{entry.client} in step {entry.step}" for entry in calm_entries(journal)
            if entry.event is Event.BROKER_CLOSE and entry.detail == UNEXPLAINED]


def recurring_failures(journal: Journal) -> list[str]:
    entries = [entry for entry in calm_entries(journal) if entry.detail not in FAILED_COMMITS]
    found = recurring(entries, [Event.TIMEOUT, Event.LOST, Event.CLIENT_ERROR])
    return [f"{client} in steps {steps}: {event} {detail}".rstrip() for (client, event, detail), steps in found.items()]


RULES = {
    "the error codes are Kafka's": foreign_error_codes,
    "no kind of response is delayed habitually": habitual_delays,
    "brokers close no connection without a cause": unexplained_disconnects,
    "no client keeps timing out, failing or losing its partitions": recurring_failures,
}

# How many more of an event Vltava may have than Kafka in one run, on top of half of Kafka's count.
MARGINS = {Event.DELAY: 5, Event.TIMEOUT: 1, Event.CLIENT_CLOSE: 5, Event.BROKER_CLOSE: 1, Event.LOST: 0.5,
           Event.CLIENT_ERROR: 1}


def excess(pairs: Sequence[tuple[Journal, Journal]]) -> list[str]:
    """The events that Vltava has much more often. Each pair has the journals of Kafka and Vltava for one seed."""
    kafka: Counter[Event] = Counter()
    vltava: Counter[Event] = Counter()
    for pair in pairs:
        stalled_steps = pair[0].stalled_steps | pair[1].stalled_steps
        for counts, journal in zip((kafka, vltava), pair, strict=True):
            # docs/reference/compatibility.md lists the close of an idle connection as a deliberate difference.
            counts.update(entry.event for entry in journal.entries
                          if entry.step not in stalled_steps and entry.detail != IDLE_TRANSACTION)
    return [f"{event}: {vltava[event]} times with Vltava, {kafka[event]} times with Apache Kafka"
            for event, margin in MARGINS.items() if vltava[event] > 1.5 * kafka[event] + margin * (len(pairs) + 1)]


def verify(checks: Checks, journal: Journal, name: str) -> None:
    """Reports the rules as checks of the run with this name."""
    for rule, find_problems in RULES.items():
        problems = find_problems(journal)
        checks.verify(f"{name}: {rule}", not problems, "; ".join(problems))
