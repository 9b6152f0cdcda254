//! Keys of a topic. One that is not set falls back to the broker keys after `from`, in that order.

use crate::key::row::*;
use crate::schema_options::{STRATEGIES, TOPIC_NAME};

pub(crate) const KEYS: &[Key] = rows! { Topic;
    "cleanup.policy" List = Is("delete"), EachOf(&["compact", "delete"]), Medium, PerResource, Yes,
        from [same("log.cleanup.policy")];
        "The cleanup policy: `delete` removes old segments, and `compact` retains the latest record of each key. Both \
         can be set. An empty list retains everything."
    "compression.type" Str = Is("producer"), OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]),
        Medium, PerResource, Yes, from [same("compression.type")];
        "The compression codec of stored records. `producer` retains the producer's codec."
    "compression.gzip.level" Int = Is("-1"), BetweenOr(1, 9, -1), Medium, PerResource, Yes,
        from [same("compression.gzip.level")];
        "The gzip compression level that the broker uses. -1 uses the library's default."
    "compression.lz4.level" Int = Is("9"), Between(1, 17), Medium, PerResource, Yes,
        from [same("compression.lz4.level")];
        "The lz4 compression level that the broker uses."
    "compression.zstd.level" Int = Is("3"), Between(-131072, 22), Medium, PerResource, Yes,
        from [same("compression.zstd.level")];
        "The zstd compression level that the broker uses."
    "retention.ms" Long = Is("604800000"), AtLeast(-1), Medium, PerResource, Yes,
        from [same("log.retention.ms"), times("log.retention.minutes", MINUTE), times("log.retention.hours", HOUR)];
        "How long records are retained, in milliseconds. -1 means no limit."
    "retention.bytes" Long = Is("-1"), Any, Medium, PerResource, Yes, from [same("log.retention.bytes")];
        "The number of bytes retained per partition. -1 means no limit."
    "segment.bytes" Int = Is("1073741824"), AtLeast(1048576), Medium, PerResource, Yes,
        from [same("log.segment.bytes")];
        "The size at which a log rolls a new segment, in bytes."
    "segment.ms" Long = Is("604800000"), AtLeast(1), Medium, PerResource, Yes,
        from [same("log.roll.ms"), times("log.roll.hours", HOUR)];
        "The age at which a log rolls a new segment, in milliseconds."
    "segment.jitter.ms" Long = Is("0"), AtLeast(0), Medium, PerResource, Yes,
        from [same("log.roll.jitter.ms"), times("log.roll.jitter.hours", HOUR)];
        "The maximum random jitter subtracted from `segment.ms`, in milliseconds, so that segments do not all roll at \
         once."
    "segment.index.bytes" Int = Is("10485760"), AtLeast(4), Medium, PerResource, Yes,
        from [same("log.index.size.max.bytes")];
        "The maximum size of an offset or time index, in bytes."
    "index.interval.bytes" Int = Is("4096"), AtLeast(0), Medium, PerResource, Yes,
        from [same("log.index.interval.bytes")];
        "The approximate number of log bytes between two offset index entries."
    "internal.segment.bytes" Int = Null, Any, Internal, PerResource, Yes;
        "Overrides `segment.bytes` in tests, in bytes, without its lower bound."
    "errors.deadletterqueue.group.enable" Bool = Is("false"), Any, Medium, PerResource, Yes;
        "Whether share groups can write dead letters to the topic."
    "file.delete.delay.ms" Long = Is("60000"), AtLeast(0), Medium, PerResource, Yes,
        from [same("log.segment.delete.delay.ms")];
        "The delay before the files of a deleted segment are removed from disk, in milliseconds."
    "flush.messages" Long = Is("9223372036854775807"), AtLeast(1), Medium, PerResource, Yes,
        from [same("log.flush.interval.messages")];
        "The number of records after which a log is flushed to disk (fsync)."
    "flush.ms" Long = Is("9223372036854775807"), AtLeast(0), Medium, PerResource, Yes,
        from [same("log.flush.interval.ms"), same("log.flush.scheduler.interval.ms")];
        "The time after which written records are flushed to disk (fsync), in milliseconds."
    "preallocate" Bool = Is("false"), Any, Medium, PerResource, GROWING, from [same("log.preallocate")];
        "Whether disk space is preallocated for a new segment."
    "max.decompressed.message.bytes" Int = Is("2147483639"), Between(1, 2147483639), Medium, PerResource, Yes,
        from [same("max.decompressed.message.bytes")];
        "The maximum decompressed size of one record in a produced compressed batch, in bytes."
    "max.message.bytes" Int = Is("1048588"), AtLeast(0), Medium, PerResource, Yes, from [same("message.max.bytes")];
        "The maximum size of a record batch after compression, in bytes."
    "message.timestamp.type" Str = Is("CreateTime"), OneOf(&["CreateTime", "LogAppendTime"]), Medium, PerResource, Yes,
        from [same("log.message.timestamp.type")];
        "Whether a record's timestamp is set by the producer (`CreateTime`) or by the broker (`LogAppendTime`)."
    "message.timestamp.before.max.ms" Long = Is("9223372036854775807"), AtLeast(0), Medium, PerResource, Yes,
        from [same("log.message.timestamp.before.max.ms")];
        "How far a record's timestamp can be behind the broker's clock, in milliseconds."
    "message.timestamp.after.max.ms" Long = Is("3600000"), AtLeast(0), Medium, PerResource, Yes,
        from [same("log.message.timestamp.after.max.ms")];
        "How far a record's timestamp can be ahead of the broker's clock, in milliseconds."
    "min.insync.replicas" Int = Is("1"), AtLeast(1), Medium, PerResource, Yes, from [same("min.insync.replicas")];
        "The minimum number of in-sync replicas required to accept a write with acks=all."
    "unclean.leader.election.enable" Bool = Is("false"), Any, Medium, PerResource, Yes,
        from [same("unclean.leader.election.enable")];
        "Whether a replica outside the ISR can be elected leader as a last resort. This can lose records."
    "leader.replication.throttled.replicas" List = Is(""), ThrottledReplicas, Medium, PerResource, Yes;
        "The replicas that are throttled on the leader side, as a comma-separated list of `partition:broker`. `*` \
         means all."
    "follower.replication.throttled.replicas" List = Is(""), ThrottledReplicas, Medium, PerResource, Yes;
        "The replicas that are throttled on the follower side, as a comma-separated list of `partition:broker`. `*` \
         means all."
    "min.cleanable.dirty.ratio" Double = Is("0.5"), Within(0.0, 1.0), Medium, PerResource, Yes,
        from [same("log.cleaner.min.cleanable.ratio")];
        "The minimum ratio of dirty bytes to total bytes at which a log is eligible for compaction, from 0 to 1."
    "min.compaction.lag.ms" Long = Is("0"), AtLeast(0), Medium, PerResource, Yes,
        from [same("log.cleaner.min.compaction.lag.ms")];
        "The minimum time that a record remains uncompacted, in milliseconds."
    "max.compaction.lag.ms" Long = Is("9223372036854775807"), AtLeast(1), Medium, PerResource, Yes,
        from [same("log.cleaner.max.compaction.lag.ms")];
        "The maximum time that a record remains ineligible for compaction, in milliseconds."
    "delete.retention.ms" Long = Is("86400000"), AtLeast(0), Medium, PerResource, Yes,
        from [same("log.cleaner.delete.retention.ms")];
        "How long tombstones are retained in a compacted topic, in milliseconds."
    "remote.storage.enable" Bool = Is("false"), Any, Medium, PerResource, Yes;
        "Whether tiered storage is enabled for this topic."
    "diskless.enable" Bool = Is("false"), Any, Medium, PerResource, Yes;
        "Whether the topic replicates through the object store. It also sets `remote.storage.enable`, and lowers the \
         defaults of `segment.bytes`, `segment.ms` and `local.retention.ms` to 128 MiB, one hour and five minutes."
    "vltava.diskless.direct" Str = Is("never"), OneOf(&["never", "auto", "always"]), Medium, PerResource, Yes,
        from [same("vltava.diskless.direct")];
        "When a diskless topic replicates directly and uploads afterwards: `never`, `always`, or `auto` for when that \
         is cheaper or the store is slow."
    "confluent.key.schema.validation" Bool = Is("false"), Any, Medium, PerResource, Yes;
        "Whether the leader rejects a batch with a key whose schema id is not registered under the topic's subject."
    "confluent.value.schema.validation" Bool = Is("false"), Any, Medium, PerResource, Yes;
        "Whether the leader rejects a batch with a value whose schema id is not registered under the topic's subject."
    "confluent.key.subject.name.strategy" Str = Is(TOPIC_NAME), OneOf(STRATEGIES), Medium, PerResource, Yes;
        "How the subject for the validation of keys is named. It must be the strategy of the producers' serializers."
    "confluent.value.subject.name.strategy" Str = Is(TOPIC_NAME), OneOf(STRATEGIES), Medium, PerResource, Yes;
        "How the subject for the validation of values is named. It must be the strategy of the producers' serializers."
    "vltava.deletion.protection.enable" Bool = Is("false"), Any, Medium, PerResource, Yes;
        "Whether the controller rejects the deletion of the topic, from any client. Only a request that names this \
         key changes it. Retention and DeleteRecords still delete records."
    "vltava.balancer.pinned" Bool = Is("false"), Any, Low, PerResource, Yes;
        "Whether the balancer moves only the topic's lost and drained replicas."
    "vltava.table.enable" Bool = Is("false"), Any, Medium, PerResource, Yes;
        "Whether the topic is written to an Iceberg table. It needs `vltava.tables.listener` or `vltava tables serve`."
    "vltava.table.mode" Str = Is("auto"), OneOf(&["auto", "append", "upsert", "upsert-by-partition"]), Medium,
        PerResource, Yes;
        "Whether a new table has every record or the last of each key. `auto` upserts compacted topics and Debezium's \
         events."
    "vltava.table.format" Str = Is("auto"), OneOf(&["auto", "registry", "json", "bytes"]), Medium, PerResource, Yes;
        "How values become columns. `auto` tries a registered schema, then a JSON object, then bytes."
    "vltava.table.name" Str = Is(""), TableName, Medium, PerResource, Yes;
        "The table's name, if it is not the topic's. `{topic}` is the topic's name with `_` in place of `.` and `-`."
    "vltava.table.columns" Str = Is(""), TableColumns, Medium, PerResource, Yes;
        "The types of columns. The other columns get their types from the records."
    "vltava.table.partition.by" Str = Is("day"), TablePartitioning, Medium, PerResource, Yes;
        "How a new table is partitioned. An item without a column uses the records' timestamps, in append tables only."
    "vltava.table.commit.interval.ms" Int = Is("60000"), AtLeast(1000), Medium, PerResource, Yes;
        "The longest time that a record waits for the table's next commit, in milliseconds."
    "vltava.table.retention.ms" Long = Is("-1"), AtLeast(-1), Medium, PerResource, Yes;
        "The age of its newest row at which a file leaves an append table, in milliseconds. -1 means no limit."
    "remote.copy.lag.bytes" Long = Is("-1"), AtLeast(-1), Medium, PerResource, Yes,
        from [same("log.remote.copy.lag.bytes")];
        "A segment is copied to remote storage once this many newer bytes follow it."
    "remote.copy.lag.ms" Long = Is("0"), AtLeast(-1), Medium, PerResource, Yes,
        from [same("log.remote.copy.lag.ms")];
        "A segment is copied to remote storage once its newest record is this old, in milliseconds."
    "remote.log.copy.disable" Bool = Is("false"), Any, Medium, PerResource, Yes;
        "Whether copying to remote storage is disabled. Existing remote segments remain readable."
    "remote.log.delete.on.disable" Bool = Is("false"), Any, Medium, PerResource, Yes;
        "Whether remote segments are deleted when tiered storage is disabled for this topic."
    "local.retention.ms" Long = Is("-2"), AtLeast(-2), Medium, PerResource, Yes,
        from [same("log.local.retention.ms")];
        "How long records are retained locally after they are copied to remote storage, in milliseconds. -2 uses \
         `retention.ms`."
    "local.retention.bytes" Long = Is("-2"), AtLeast(-2), Medium, PerResource, Yes,
        from [same("log.local.retention.bytes")];
        "The number of bytes retained locally after they are copied to remote storage. -2 uses `retention.bytes`."
};
