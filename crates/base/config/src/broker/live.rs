//! Keys that exist only as dynamic configs. Tools set them during a reassignment, and they never appear in a file.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Broker;
    "leader.replication.throttled.rate" Long = Is("9223372036854775807"), AtLeast(0), Medium, ClusterWide, Yes;
        "The limit on replication traffic that a leader sends for throttled replicas, in bytes per second."
    "follower.replication.throttled.rate" Long = Is("9223372036854775807"), AtLeast(0), Medium, ClusterWide, Yes;
        "The limit on replication traffic that a follower fetches for throttled replicas, in bytes per second."
    "replica.alter.log.dirs.io.max.bytes.per.second" Long = Is("9223372036854775807"), AtLeast(0),
        Medium, ClusterWide, Yes;
        "The limit on data moved between log directories, in bytes per second."
};
