//! What the mirrors raise.

use crate::Kind;
use crate::Source::Cluster;

kinds! {
    /// A [mirrored topic](mirrors.md#states-and-faults) needs an operator.
    MIRROR_FAILED = Kind::error("mirror-failed").source(Cluster(None)).remedy("run `vltava mirrors describe {mirror}`");

    /// A mirror does not fetch.
    MIRROR_STALLED = Kind::warning("mirror-stalled")
        .source(Cluster(None))
        .remedy("if the source is gone, run `vltava mirrors failover {mirror}`");

    /// A mirror is paused.
    MIRROR_PAUSED = Kind::warning("mirror-paused").source(Cluster(None)).remedy("run `vltava mirrors resume {mirror}`");

    /// A mirror is over a minute behind.
    MIRROR_LAG = Kind::warning("mirror-lag").source(Cluster(None)).remedy("run `vltava mirrors describe {mirror}`");

    /// A mirror cannot copy topics, offsets or ACLs, or has suspended retention after a failover.
    MIRROR_SYNC = Kind::warning("mirror-sync").source(Cluster(None)).remedy("run `vltava mirrors describe {mirror}`");

    /// After a switch, the source has records that are not here.
    MIRROR_LEFT_BEHIND = Kind::warning("mirror-left-behind")
        .source(Cluster(None))
        .remedy("stop the source's producers, recover the records, and run `vltava mirrors delete {mirror}`");
}
