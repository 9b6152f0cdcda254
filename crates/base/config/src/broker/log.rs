//! Logs on disk: directories, segments, indexes, flushing and retention.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Broker;
    "log.dir" List = Is("/tmp/kafka-logs"), Any, High, ReadOnly, Yes;
        "The log directory, used if `log.dirs` is not set."
    "log.dirs" List = Null, Any, High, ReadOnly, Yes;
        "A comma-separated list of log directories. Partitions are distributed across them."
    "cordoned.log.dirs" List = Is(""), Any, Medium, PerBroker, Yes;
        "Log directories that receive no new partitions. `*` means all of them."
    "log.dir.failure.timeout.ms" Long = Is("30000"), AtLeast(1), Low, ReadOnly, DIRECTORY_HANDLING;
        "How long a broker tries to report a failed log directory to the controller before it shuts down, in \
         milliseconds."
    "log.segment.bytes" Int = Is("1073741824"), AtLeast(1048576), High, ClusterWide, Yes;
        "The size at which a log rolls a new segment, in bytes."
    "log.segment.delete.delay.ms" Long = Is("60000"), AtLeast(0), High, ClusterWide, Yes;
        "The delay before the files of a deleted segment are removed from disk, in milliseconds."
    "log.roll.ms" Long = Null, Any, High, ClusterWide, Yes, from [times("log.roll.hours", HOUR)];
        "The age at which a log rolls a new segment, in milliseconds. If not set, `log.roll.hours` is used."
    "log.roll.hours" Int = Is("168"), AtLeast(1), High, ReadOnly, Yes;
        "The age at which a log rolls a new segment, in hours."
    "log.roll.jitter.ms" Long = Null, Any, High, ClusterWide, Yes, from [times("log.roll.jitter.hours", HOUR)];
        "The maximum random jitter subtracted from the roll time, in milliseconds, so that segments do not all roll \
         at once. If not set, `log.roll.jitter.hours` is used."
    "log.roll.jitter.hours" Int = Is("0"), AtLeast(0), High, ReadOnly, Yes;
        "The maximum random jitter subtracted from the roll time, in hours."
    "log.index.interval.bytes" Int = Is("4096"), AtLeast(0), Medium, ClusterWide, Yes;
        "The approximate number of log bytes between two offset index entries."
    "log.index.size.max.bytes" Int = Is("10485760"), AtLeast(4), Medium, ClusterWide, Yes;
        "The maximum size of an offset or time index, in bytes."
    "log.preallocate" Bool = Is("false"), Any, Medium, ClusterWide, GROWING;
        "Whether disk space is preallocated for a new segment."
    "log.cleanup.policy" List = Is("delete"), EachOf(&["compact", "delete"]), Medium, ClusterWide, Yes;
        "The cleanup policy: `delete` removes old segments, and `compact` retains the latest record of each key. Both \
         can be set."
    "log.retention.ms" Long = Null, Any, High, ClusterWide, Yes,
        from [times("log.retention.minutes", MINUTE), times("log.retention.hours", HOUR)];
        "How long records are retained, in milliseconds. -1 means no limit. If not set, `log.retention.minutes` is \
         used."
    "log.retention.minutes" Int = Null, Any, High, ReadOnly, Yes;
        "How long records are retained, in minutes. If not set, `log.retention.hours` is used."
    "log.retention.hours" Int = Is("168"), Any, High, ReadOnly, Yes;
        "How long records are retained, in hours."
    "log.retention.bytes" Long = Is("-1"), Any, High, ClusterWide, Yes;
        "The number of bytes retained per partition. -1 means no limit."
    "log.retention.check.interval.ms" Long = Is("300000"), AtLeast(1), Medium, ReadOnly, Yes;
        "How often logs are checked for segments to delete, in milliseconds."
    "log.local.retention.ms" Long = Is("-2"), AtLeast(-2), Medium, ClusterWide, Yes;
        "How long records are retained locally after they are copied to remote storage, in milliseconds. -2 uses the \
         total retention time."
    "log.local.retention.bytes" Long = Is("-2"), AtLeast(-2), Medium, ClusterWide, Yes;
        "The number of bytes retained locally after they are copied to remote storage. -2 uses the total retention \
         size."
    "log.flush.interval.messages" Long = Is("9223372036854775807"), AtLeast(1), High, ClusterWide, Yes;
        "The number of records after which a log is flushed to disk (fsync)."
    "log.flush.interval.ms" Long = Null, Any, High, ClusterWide, Yes, from [same("log.flush.scheduler.interval.ms")];
        "The time after which written records are flushed to disk (fsync), in milliseconds. If not set, \
         `log.flush.scheduler.interval.ms` is used."
    "log.flush.scheduler.interval.ms" Long = Is("9223372036854775807"), Any, High, ReadOnly, Yes;
        "How often logs are checked for records to flush, in milliseconds."
    "log.flush.offset.checkpoint.interval.ms" Int = Is("60000"), AtLeast(0), High, ReadOnly, Yes;
        "How often recovery points are checkpointed, in milliseconds."
    "log.flush.start.offset.checkpoint.interval.ms" Int = Is("60000"), AtLeast(0), High, ReadOnly, WITH_RECOVERY_POINTS;
        "How often log start offsets are checkpointed, in milliseconds."
    "log.initial.task.delay.ms" Long = Is("30000"), AtLeast(0), Internal, ReadOnly, FIXED;
        "The delay after startup before the first retention and flush tasks run, in milliseconds."
    "log.message.timestamp.type" Str = Is("CreateTime"), OneOf(&["CreateTime", "LogAppendTime"]),
        Medium, ClusterWide, Yes;
        "Whether a record's timestamp is set by the producer (`CreateTime`) or by the broker (`LogAppendTime`)."
    "log.message.timestamp.before.max.ms" Long = Is("9223372036854775807"), AtLeast(0), Medium, ClusterWide, Yes;
        "How far a record's timestamp can be behind the broker's clock, in milliseconds."
    "log.message.timestamp.after.max.ms" Long = Is("3600000"), AtLeast(0), Medium, ClusterWide, Yes;
        "How far a record's timestamp can be ahead of the broker's clock, in milliseconds."
    "num.recovery.threads.per.data.dir" Int = Is("2"), AtLeast(1), High, ClusterWide, Yes;
        "The number of logs per directory that are recovered concurrently at startup. Only the value in the \
         configuration file takes effect."
};
