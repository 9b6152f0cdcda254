//! Consumer groups and offsets: the classic group protocol and the offsets of all groups.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Broker;
    "group.coordinator.rebalance.protocols" List = Is("classic,consumer,streams"),
        EachOf(&["consumer", "classic", "share", "streams"]), Medium, ReadOnly, Yes;
        "The enabled rebalance protocols. Share groups depend only on the feature `share.version`."
    "group.min.session.timeout.ms" Int = Is("6000"), Any, Medium, ReadOnly, Yes;
        "The minimum session timeout that a member can request, in milliseconds."
    "group.max.session.timeout.ms" Int = Is("1800000"), Any, Medium, ReadOnly, Yes;
        "The maximum session timeout that a member can request, in milliseconds."
    "group.initial.rebalance.delay.ms" Int = Is("3000"), Any, Medium, ReadOnly, Yes;
        "How long an empty group waits for more members before its first rebalance, in milliseconds."
    "group.max.size" Int = Is("2147483647"), AtLeast(1), Medium, ReadOnly, Yes;
        "The maximum number of members in a group."
    "group.coordinator.threads" Int = Is("4"), AtLeast(1), High, ReadOnly, THREADS;
        "The number of group coordinator threads."
    "group.coordinator.background.threads" Int = Is("2"), AtLeast(1), High, ReadOnly, THREADS;
        "The number of threads for the group coordinator's background tasks."
    "group.coordinator.append.linger.ms" Int = Is("-1"), AtLeast(-1), Medium, ReadOnly, COMMIT_NOW;
        "How long the group coordinator collects records before it writes them, in milliseconds; -1 adapts to the load."
    "group.coordinator.cached.buffer.max.bytes" Int = Is("1048588"), AtLeast(524288), Medium, ClusterWide, COMMIT_NOW;
        "The largest write buffer the group coordinator keeps for reuse, in bytes."
    "offset.metadata.max.bytes" Int = Is("4096"), Any, High, ReadOnly, Yes;
        "The maximum size of the metadata stored with a committed offset, in bytes."
    "offsets.commit.timeout.ms" Int = Is("5000"), AtLeast(1), High, ReadOnly, Yes;
        "How long an offset commit waits for replication, in milliseconds."
    "offsets.load.buffer.size" Int = Is("5242880"), AtLeast(1), High, ReadOnly, FIXED;
        "The read size for loading the offsets topic into a coordinator, in bytes."
    "offsets.retention.minutes" Int = Is("10080"), AtLeast(1), High, ReadOnly, Yes;
        "How long the committed offsets of an empty group are retained, in minutes."
    "offsets.retention.check.interval.ms" Long = Is("600000"), AtLeast(1), High, ReadOnly, Yes;
        "How often the coordinator checks for expired offsets, in milliseconds."
    "offsets.topic.num.partitions" Int = Is("50"), AtLeast(1), High, ReadOnly, Yes;
        "The number of partitions of the offsets topic. Do not change it after the topic is created."
    "offsets.topic.replication.factor" Short = Is("3"), AtLeast(1), High, ReadOnly, Yes;
        "The replication factor that the offsets topic is created with."
    "offsets.topic.segment.bytes" Int = Is("104857600"), AtLeast(1), High, ReadOnly, Yes;
        "The segment size the offsets topic is created with, in bytes."
    "offsets.topic.compression.codec" Int = Is("0"), Between(0, 4), High, ReadOnly, Yes;
        "The compression codec of the offsets topic: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd."
};
