//! Share groups: groups whose members share partitions record by record, and where their state is kept.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Broker;
    "group.share.assignors" List = Is("simple"), Any, Medium, ReadOnly, BUILT_IN_ASSIGNOR;
        "The available assignors for share groups."
    "group.share.assignment.interval.ms" Int = Is("1000"), AtLeast(0), Medium, ClusterWide, Yes;
        "The minimum time between two assignments of a share group, in milliseconds."
    "group.share.min.assignment.interval.ms" Int = Is("0"), AtLeast(0), Medium, ReadOnly, Yes;
        "The minimum assignment interval that can be configured for a share group, in milliseconds."
    "group.share.max.assignment.interval.ms" Int = Is("15000"), AtLeast(0), Medium, ReadOnly, Yes;
        "The maximum assignment interval that can be configured for a share group, in milliseconds."
    "group.share.delivery.count.limit" Int = Is("5"), Between(2, 10), Medium, ReadOnly, Yes;
        "The maximum number of delivery attempts for a record."
    "group.share.min.delivery.count.limit" Int = Is("2"), Between(2, 5), Medium, ReadOnly, Yes;
        "The minimum delivery limit that can be configured for a share group."
    "group.share.max.delivery.count.limit" Int = Is("10"), Between(5, 25), Medium, ReadOnly, Yes;
        "The maximum delivery limit that can be configured for a share group."
    "group.share.heartbeat.interval.ms" Int = Is("5000"), AtLeast(1), Medium, ReadOnly, Yes;
        "How often members of share groups send heartbeats, in milliseconds."
    "group.share.min.heartbeat.interval.ms" Int = Is("5000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The minimum heartbeat interval that can be configured for a share group, in milliseconds."
    "group.share.max.heartbeat.interval.ms" Int = Is("15000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The maximum heartbeat interval that can be configured for a share group, in milliseconds."
    "group.share.initialize.retry.interval.ms" Int = Is("30000"), AtLeast(1), Internal, ReadOnly, Yes;
        "The delay before a failed initialization of a share partition's state is retried, in milliseconds."
    "group.share.partition.max.record.locks" Int = Is("2000"), Between(100, 10000), Medium, ReadOnly, Yes;
        "The maximum number of in-flight records (record locks) per share partition."
    "group.share.min.partition.max.record.locks" Int = Is("100"), Between(100, 2000), Medium, ReadOnly, Yes;
        "The minimum record lock limit that can be configured for a share group."
    "group.share.max.partition.max.record.locks" Int = Is("4000"), Between(2000, 10000), Medium, ReadOnly, Yes;
        "The maximum record lock limit that can be configured for a share group."
    "group.share.record.lock.duration.ms" Int = Is("30000"), Between(1000, 3600000), Medium, ReadOnly, Yes;
        "How long a member holds the lock on a record before the record can be delivered again, in milliseconds."
    "group.share.min.record.lock.duration.ms" Int = Is("15000"), Between(1000, 30000), Medium, ReadOnly, Yes;
        "The minimum record lock duration that can be configured for a share group, in milliseconds."
    "group.share.max.record.lock.duration.ms" Int = Is("60000"), Between(30000, 3600000), Medium, ReadOnly, Yes;
        "The maximum record lock duration that can be configured for a share group, in milliseconds."
    "group.share.session.timeout.ms" Int = Is("45000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The coordinator removes a share group member that sends no heartbeat for this long, in milliseconds."
    "group.share.min.session.timeout.ms" Int = Is("45000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The minimum session timeout that can be configured for a share group, in milliseconds."
    "group.share.max.session.timeout.ms" Int = Is("60000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The maximum session timeout that can be configured for a share group, in milliseconds."
    "group.share.max.share.sessions" Int = Is("2000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The maximum number of share sessions per broker."
    "group.share.max.size" Int = Is("200"), Between(1, 1000), Medium, ReadOnly, Yes;
        "The maximum number of members in a share group."
    "group.share.persister.class.name" Str = Is("org.apache.kafka.server.share.persister.DefaultStatePersister"), Any,
        Internal, ReadOnly, JVM;
        "The class that stores the state of share groups."
    "share.coordinator.append.linger.ms" Int = Is("-1"), AtLeast(-1), Medium, ReadOnly, COMMIT_NOW;
        "How long the share coordinator collects records before it writes them, in milliseconds; -1 adapts to the load."
    "share.coordinator.cached.buffer.max.bytes" Int = Is("1048588"), AtLeast(524288), Medium, ClusterWide, COMMIT_NOW;
        "The largest write buffer the share coordinator keeps for reuse, in bytes."
    "share.coordinator.cold.partition.snapshot.interval.ms" Int = Is("300000"), AtLeast(1), Internal, ReadOnly, Yes;
        "How often a new snapshot is written for an idle share partition, in milliseconds."
    "share.coordinator.load.buffer.size" Int = Is("5242880"), AtLeast(1), High, ReadOnly, FIXED;
        "The read size for loading the share group state topic into a coordinator, in bytes."
    "share.coordinator.snapshot.update.records.per.snapshot" Int = Is("500"), Between(0, 500), Medium, ReadOnly, Yes;
        "The number of update records between two snapshots of a share partition."
    "share.coordinator.state.topic.compression.codec" Int = Is("0"), Between(0, 4), High, ReadOnly, Yes;
        "The compression codec of the share group state topic: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd."
    "share.coordinator.state.topic.min.isr" Short = Is("2"), AtLeast(1), High, ReadOnly, Yes;
        "The `min.insync.replicas` of the share group state topic."
    "share.coordinator.state.topic.num.partitions" Int = Is("50"), AtLeast(1), High, ReadOnly, Yes;
        "The number of partitions that the share group state topic is created with."
    "share.coordinator.state.topic.prune.interval.ms" Int = Is("300000"), AtLeast(1), Internal, ReadOnly, Yes;
        "How often state that is no longer needed is removed, in milliseconds."
    "share.coordinator.state.topic.replication.factor" Short = Is("3"), AtLeast(1), High, ReadOnly, Yes;
        "The replication factor that the share group state topic is created with."
    "share.coordinator.state.topic.segment.bytes" Int = Is("104857600"), AtLeast(1), High, ReadOnly, Yes;
        "The segment size the share group state topic is created with, in bytes."
    "share.coordinator.threads" Int = Is("1"), AtLeast(1), Medium, ReadOnly, THREADS;
        "The number of share coordinator threads."
    "share.coordinator.write.timeout.ms" Int = Is("5000"), AtLeast(1), High, ReadOnly, Yes;
        "How long a share coordinator write waits for replication, in milliseconds."
    "group.share.assignor.offload.enable" Bool = Is("true"), Any, Internal, ClusterWide, THREADS;
        "Whether assignments of share groups are computed on a background thread."
    "group.share.dlq.manager.class.name" Str = Is("org.apache.kafka.server.share.dlq.DefaultShareGroupDLQManager"), Any,
        Internal, ReadOnly, JVM;
        "The class that writes dead letters."
    "errors.deadletterqueue.auto.create.topics.enable" Bool = Is("false"), Any, Medium, ClusterWide, Yes;
        "Whether a share group's dead-letter topic is created if it does not exist."
    "errors.deadletterqueue.topic.name.prefix" Str = Is("dlq."), Any, Medium, ClusterWide, Yes;
        "The prefix that the name of a dead-letter topic must have. An empty prefix allows any name."
};
