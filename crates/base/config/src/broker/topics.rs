//! Topics, produce and fetch: topic creation, and the limits on writes and reads.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Broker;
    "auto.create.topics.enable" Bool = Is("true"), Any, High, ReadOnly, Yes;
        "Whether a topic that does not exist is created automatically when a client requests it."
    "delete.topic.enable" Bool = Is("true"), Any, High, ReadOnly, Yes;
        "Whether topics can be deleted."
    "num.partitions" Int = Is("1"), AtLeast(1), Medium, ReadOnly, Yes;
        "The default number of partitions of a new topic."
    "default.replication.factor" Int = Is("1"), Any, Medium, ReadOnly, Yes;
        "The default replication factor of a new topic."
    "min.insync.replicas" Int = Is("1"), AtLeast(1), High, ClusterWide, Yes;
        "The minimum number of in-sync replicas required to accept a write with acks=all."
    "compression.type" Str = Is("producer"), OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]),
        High, ClusterWide, Yes;
        "The compression codec of stored records. `producer` retains the producer's codec."
    "compression.gzip.level" Int = Is("-1"), BetweenOr(1, 9, -1), Medium, ClusterWide, Yes;
        "The gzip compression level that the broker uses. -1 uses the library's default."
    "compression.lz4.level" Int = Is("9"), Between(1, 17), Medium, ClusterWide, Yes;
        "The lz4 compression level that the broker uses."
    "compression.zstd.level" Int = Is("3"), Between(-131072, 22), Medium, ClusterWide, Yes;
        "The zstd compression level that the broker uses."
    "message.max.bytes" Int = Is("1048588"), AtLeast(0), High, ClusterWide, Yes;
        "The maximum size of a record batch after compression, in bytes."
    "max.decompressed.message.bytes" Int = Is("2147483639"), Between(1, 2147483639), Medium, ClusterWide, Yes;
        "The maximum decompressed size of one record in a produced compressed batch, in bytes."
    "fetch.max.bytes" Int = Is("57671680"), AtLeast(1024), Medium, ReadOnly, Yes;
        "The maximum number of bytes that one fetch returns, even if the client requests more."
    "max.incremental.fetch.session.cache.slots" Int = Is("1000"), AtLeast(0), Medium, ReadOnly, Yes;
        "The maximum number of cached incremental fetch sessions."
    "max.request.partition.size.limit" Int = Is("2000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The maximum number of partitions in one DescribeTopicPartitions response."
    "unclean.leader.election.enable" Bool = Is("false"), Any, High, ClusterWide, Yes;
        "Whether a replica outside the ISR can be elected leader as a last resort. This can lose records."
    "unclean.leader.election.interval.ms" Long = Is("300000"), AtLeast(1), Internal, ReadOnly, ONE_ELECTION_INTERVAL;
        "How often the controller checks for partitions that need an unclean leader election, in milliseconds."
    "auto.leader.rebalance.enable" Bool = Is("true"), Any, High, ReadOnly, Yes;
        "Whether the controller automatically moves leadership back to preferred replicas."
    "leader.imbalance.check.interval.seconds" Long = Is("300"), AtLeast(1), High, ReadOnly, Yes;
        "How often the controller checks for partitions that are not led by their preferred replica, in seconds."
    "delete.records.purgatory.purge.interval.requests" Int = Is("1"), Any, Medium, ReadOnly, EVENTS;
        "The purge interval of the DeleteRecords purgatory, in requests."
    "fetch.purgatory.purge.interval.requests" Int = Is("1000"), Any, Medium, ReadOnly, EVENTS;
        "The purge interval of the fetch purgatory, in requests."
    "producer.purgatory.purge.interval.requests" Int = Is("1000"), Any, Medium, ReadOnly, EVENTS;
        "The purge interval of the produce purgatory, in requests."
    "share.fetch.purgatory.purge.interval.requests" Int = Is("1000"), Any, Medium, ReadOnly, EVENTS;
        "The purge interval of the share fetch purgatory, in requests."
};
