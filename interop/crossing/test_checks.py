"""The ledger and the readers notice each kind of wrong record, and the seeds reach each row. No server runs."""

from types import SimpleNamespace

import pytest

from crossing import plans
from crossing.ledger import Fetched, Ledger, Outcome
from crossing.readers.base import Deliveries, Reader
from crossing.readers.streams import ONE, StreamsApplication
from crossing.tables import CHANGES, FAULTS, KINDS, SLIPS
from crossing.violations import WrongRecords


def written(*actions, is_compacted=False):
    """A ledger with acknowledged records of one key, and the log that has all of them."""
    ledger = Ledger("topic")
    ledger.is_compacted = is_compacted
    for offset, action in enumerate(actions):
        entry = ledger.add(0, "key", action)
        entry.offset = offset
        entry.outcome = Outcome.ACKNOWLEDGED
    return ledger, [Fetched(0, it.offset, it.key, it.value, {"serial": b"%d" % it.serial}) for it in ledger.entries]


def differences(ledger, log):
    return "\n".join(ledger.compare(log))


@pytest.mark.parametrize(("alter", "expected"), [
    (lambda log: log[1:], "is missing"),
    (lambda log: [*log, log[1]], "twice or out of order"),
    (lambda log: log[::-1], "twice or out of order"),
    (lambda log: [log[0], log[1]._replace(offset=7)], "is read at offset 7"),
    (lambda log: [log[0], log[1]._replace(value="other")], "never sent"),
], ids=["lost", "repeated", "reordered", "moved", "changed"])
def test_ledger_notices_a_wrong_log(alter, expected):
    ledger, log = written("accept", "accept")
    assert differences(ledger, log) == ""
    assert expected in differences(ledger, alter(log))


def test_ledger_notices_aborted_records_and_partial_transactions():
    ledger, log = written("accept", "accept")
    for entry in ledger.entries:
        entry.transaction = 0
        entry.outcome = Outcome.UNKNOWN
    assert differences(ledger, log) == differences(ledger, []) == ""
    assert "only a part of transaction 0" in differences(ledger, log[:1])
    ledger.entries[0].outcome = Outcome.ABORTED
    assert "was aborted, and is read" in differences(ledger, log)


def test_compaction_may_remove_only_overwritten_values_and_whole_deleted_keys():
    ledger, log = written("accept", "accept", is_compacted=True)
    assert differences(ledger, log[1:]) == ""
    assert ledger.required() == ledger.entries[1:]
    assert "is the key's last" in differences(ledger, log[:1])
    assert "its key is missing" in differences(ledger, [])
    ledger, log = written("accept", None, is_compacted=True)
    assert differences(ledger, []) == ""
    assert "is the key's last" in differences(ledger, log[:1])


def test_reader_must_not_get_aborted_or_unknown_values():
    ledger, log = written("accept")
    ledger.entries[0].outcome = Outcome.ABORTED
    reader = SimpleNamespace(name="reader", topics=[SimpleNamespace(ledger=ledger)], received={log[0].value, "other"})
    assert sorted(Reader.wrong_records(reader)) == ["reader got other, which was never sent",
                                                    "reader got topic-0-accept, which was aborted"]


def test_confirmed_record_must_not_be_delivered_again(folder):
    value = "<topic-0-accept>"
    log = folder / "member.log"
    log.write_text(f"got {value}\ngot {value}\ndone {value}\n")
    deliveries = Deliveries(SimpleNamespace(name="member", log=log))
    assert list(deliveries.read()) == [value, value]
    log.write_text(f"{log.read_text()}got {value}\n")
    with pytest.raises(WrongRecords, match="again after"):
        list(deliveries.read())


@pytest.mark.parametrize("counts", [[ONE, ONE], [ONE[:-1] + "\x02"]], ids=["result repeated", "input repeated"])
def test_streams_must_count_each_value_once(counts):
    results = [Fetched(0, offset, "value", count, {}) for offset, count in enumerate(counts)]
    application = SimpleNamespace(name="streams", output="output", servers=SimpleNamespace(read=lambda _: results))
    with pytest.raises(WrongRecords, match="more than once"):
        StreamsApplication.collect(application)


def test_seeds_are_repeatable_and_reach_every_row():
    generated = [plans.generate(seed) for seed in range(30)]
    assert generated == [plans.generate(seed) for seed in range(30)]
    steps = {name for plan in generated for it in plan.rounds for name in (*it.slips, *it.changes, *it.faults)}
    assert steps == {*SLIPS, *CHANGES, *FAULTS}
    assert {name for plan in generated for kinds in plan.topics for name in kinds[1:]} == set(list(KINDS)[1:])
