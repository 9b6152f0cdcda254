//! Compaction: the cleaner, which keeps the last record of every key in compacted topics.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Broker;
    "log.cleaner.enable" Bool = Is("true"), Any, Medium, ReadOnly, Yes;
        "Whether the log cleaner runs on compacted topics."
    "log.cleaner.threads" Int = Is("1"), AtLeast(0), Medium, ClusterWide, Yes;
        "The number of logs that are compacted concurrently."
    "log.cleaner.backoff.ms" Long = Is("15000"), AtLeast(0), Medium, ClusterWide, Yes;
        "How long the cleaner sleeps when there are no logs to clean, in milliseconds."
    "log.cleaner.dedupe.buffer.size" Long = Is("134217728"), Any, Medium, ClusterWide, Yes;
        "Memory for the cleaner's offset map (key to latest offset), in bytes, shared by all cleaner threads."
    "log.cleaner.io.buffer.size" Int = Is("524288"), AtLeast(0), Medium, ClusterWide, Yes;
        "Memory for the cleaner's I/O buffers, in bytes."
    "log.cleaner.io.buffer.load.factor" Double = Is("0.9"), Any, Medium, ClusterWide, Yes;
        "The maximum load factor of the cleaner's offset map, from 0 to 1."
    "log.cleaner.io.max.bytes.per.second" Double = Is("1.7976931348623157E308"), Any, Medium, ClusterWide, Yes;
        "The limit on the cleaner's combined read and write rate, in bytes per second."
    "log.cleaner.min.cleanable.ratio" Double = Is("0.5"), Within(0.0, 1.0), Medium, ClusterWide, Yes;
        "The minimum ratio of dirty bytes to total bytes at which a log is eligible for compaction, from 0 to 1."
    "log.cleaner.min.compaction.lag.ms" Long = Is("0"), AtLeast(0), Medium, ClusterWide, Yes;
        "The minimum time that a record remains uncompacted, in milliseconds."
    "log.cleaner.max.compaction.lag.ms" Long = Is("9223372036854775807"), AtLeast(1), Medium, ClusterWide, Yes;
        "The maximum time that a record remains ineligible for compaction, in milliseconds."
    "log.cleaner.delete.retention.ms" Long = Is("86400000"), AtLeast(0), Medium, ClusterWide, Yes;
        "How long tombstones are retained in a compacted topic, in milliseconds."
};
