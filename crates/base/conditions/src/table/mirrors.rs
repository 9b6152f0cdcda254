//! What the mirrors raise.

use crate::Kind;

const READS_COPY: &str = "they read the copy";
/// For a kind whose command depends on the cause.
const CORRECT_OR_RUN: &str = "correct the cause, or run `vltava mirrors {verb} {mirror} {flags...}` to {effect}";

kinds! {
    /// The copy of a [mirrored topic](mirrors.md#states-and-faults) would be wrong if it continued.
    MIRROR_FAILED = Kind::error("mirror-failed")
        .affects_clients_if(READS_COPY)
        .never_clears_by_itself()
        .problem("mirror {mirror} has stopped copying topics")
        .remedy("keep the copy and make it writable with `vltava mirrors failover {mirror} --topics {pattern}`, or \
             delete the copy, so that it is copied again, with `vltava topics delete {topic}`");

    /// A topic of the source matches a mirror, but is not being copied. A failover would lose all of it.
    MIRROR_TOPIC_NOT_COPIED = Kind::error("mirror-topic-not-copied")
        .affects_clients_if(READS_COPY)
        .problem("mirror {mirror} does not copy topics that it selects")
        .remedy(CORRECT_OR_RUN)
        .after_seconds(3)
        .private_cause();

    /// A pattern in `topics.include` or `groups.include` matches nothing at the source.
    MIRROR_PATTERN_UNMATCHED = Kind::warning("mirror-pattern-unmatched")
        .problem("a pattern of mirror {mirror} matches nothing")
        .remedy("correct the pattern, or remove it with `vltava mirrors alter {mirror} --config {setting}`")
        .private_cause();

    /// A mirror does not fetch. It keeps trying. If other brokers reach the source, the problem names the broker that
    /// does not.
    MIRROR_STALLED = Kind::warning("mirror-stalled")
        .affects_clients_if(READS_COPY)
        .problem("mirror {mirror} cannot copy from its source{on_broker}")
        .remedy("correct the cause; if the source is gone, run `vltava mirrors failover {mirror} {flags...}`")
        .after_seconds(5)
        .private_cause();

    /// A mirror is paused.
    MIRROR_PAUSED = Kind::warning("mirror-paused")
        .affects_clients_if(READS_COPY)
        .problem("mirror {mirror} is paused")
        .cause("an operator has paused it, and the source's retention continues")
        .remedy("run `vltava mirrors resume {mirror}`");

    /// A mirror is over a minute behind.
    MIRROR_LAG = Kind::warning("mirror-lag")
        .affects_clients_if(READS_COPY)
        .problem("mirror {mirror} is more than a minute behind")
        .cause("it is catching up, or copies more slowly than the source grows")
        .remedy("remove its rate limit with `vltava mirrors alter {mirror} --rate 0`, and check the network and its \
             quota at the source")
        .after_seconds(5);

    /// A mirror cannot copy configs, group offsets or ACLs, cannot check for missed tombstones, or has suspended
    /// retention after a failover. Or a user that its source has deleted still has a password here.
    MIRROR_SYNC = Kind::warning("mirror-sync")
        .with_stopgap()
        .problem("mirror {mirror} cannot follow its source completely")
        .remedy(CORRECT_OR_RUN)
        .after_seconds(4)
        .private_cause();

    /// A switch, or the truncation on the way back, waits for a broker or a group. The topics are read-only until then.
    MIRROR_WAITING = Kind::warning("mirror-waiting")
        .with_stopgap()
        .affects_clients()
        .problem("topics of mirror {mirror} cannot finish {key}")
        .remedy("correct the cause, then run `vltava mirrors {verb} {mirror} {flags...}`")
        .after_seconds(5)
        .private_cause();

    /// After a switch, the source has records that are not here.
    MIRROR_LEFT_BEHIND = Kind::warning("mirror-left-behind")
        .affects_clients_if(READS_COPY)
        .never_clears_by_itself()
        .problem("the source of mirror {mirror} has records of {topic} that are not here")
        .remedy("stop the source's producers, recover the records, and run `vltava mirrors dismiss {mirror} --topics \
             {pattern}`");

    /// The source has [deleted records](mirrors.md#deleted-records) before they were copied. The copy continues after
    /// them.
    MIRROR_RECORDS_SKIPPED = Kind::warning("mirror-records-skipped")
        .affects_clients_if(READS_COPY)
        .never_clears_by_itself()
        .problem("mirror {mirror} has skipped records of {topic}")
        .remedy("check whether a consumer in this cluster needed them, then run `vltava mirrors dismiss {mirror} \
             --topics {pattern}`");

    /// A failover is being [rehearsed](../how-to/disaster-recovery.md#rehearse), so the standby does not follow the primary.
    MIRROR_REHEARSAL = Kind::warning("mirror-rehearsal")
        .problem("mirror {mirror} does not copy during a rehearsal")
        .cause("an operator has made its topics writable with --rehearse")
        .remedy("stop the applications here, and discard what they wrote with `vltava mirrors rejoin {mirror} --truncate`");
}
