"""The short form: one seed on one kind of broker."""

from harness.environment import AGAINST
from unusual import plans, runs, verdicts
from unusual.journal import Event
from unusual.plans import SHORT_SEED


def test_short_seed_has_the_settings_that_are_easiest_to_hurt():
    clients = {client.name: client for client in plans.generate(SHORT_SEED).clients()}
    assert clients["librdkafka-busy"].max_in_flight == 1
    assert clients["librdkafka-transactional"].idle_ms > 5000
    assert clients["librdkafka-wide"].fetch_wait_ms < 8
    for library in ("java", "franz-go"):
        assert clients[f"{library}-quiet"].request_timeout_ms <= 3000
    for library in ("java", "librdkafka"):
        assert clients[f"{library}-busy"].protocol != clients[f"{library}-quiet"].protocol
    for setting, value in [("is_static", True), ("heartbeat_ms", 10000), ("round_trip_ms", 80), ("round_trip_ms", 0)]:
        assert any(getattr(client, setting) == value for client in clients.values()), setting


def test_clients_fare_as_with_kafka(folder, checks):
    journal = runs.observe(plans.generate(SHORT_SEED), AGAINST, folder)
    checks.passed("each group consumes all acknowledged records, and no aborted one")
    verdicts.verify(checks, journal, f"seed {SHORT_SEED}")

    counts = journal.counts()
    codes = {detail.split()[-1] for event, detail in counts if event is Event.ERROR_CODE}
    checks.verify("the clients notice the changes", {"NOT_LEADER_OR_FOLLOWER", "NOT_COORDINATOR"} <= codes, str(codes))
    checks.verify("clients re-authenticate", counts[Event.REAUTHENTICATION, ""])
