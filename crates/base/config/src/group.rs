//! Keys of a group. One that is not set falls back to the broker key after `from`.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Group;
    "consumer.assignment.interval.ms" Int = Is("1000"), AtLeast(0), Medium, PerResource, Yes,
        from [same("group.consumer.assignment.interval.ms")];
        "The minimum time between two assignments of the group, in milliseconds."
    "consumer.assignor.offload.enable" Bool = Is("true"), Any, Internal, PerResource, THREADS,
        from [same("group.consumer.assignor.offload.enable")];
        "Whether assignments of consumer groups are computed on a background thread."
    "consumer.heartbeat.interval.ms" Int = Is("5000"), AtLeast(1), Medium, PerResource, Yes,
        from [same("group.consumer.heartbeat.interval.ms")];
        "How often the group's members send heartbeats, in milliseconds."
    "consumer.session.timeout.ms" Int = Is("45000"), AtLeast(1), Medium, PerResource, Yes,
        from [same("group.consumer.session.timeout.ms")];
        "The coordinator removes a member that sends no heartbeat for this long, in milliseconds."
    "share.assignment.interval.ms" Int = Is("1000"), AtLeast(0), Medium, PerResource, Yes,
        from [same("group.share.assignment.interval.ms")];
        "The minimum time between two assignments of the share group, in milliseconds."
    "share.auto.offset.reset" Str = Is("latest"), OffsetReset, Medium, PerResource, Yes;
        "The initial offset of a new share group: `latest`, `earliest`, or `by_duration:` followed by an ISO 8601 \
         duration."
    "share.delivery.count.limit" Int = Is("5"), AtLeast(2), Medium, PerResource, Yes,
        from [same("group.share.delivery.count.limit")];
        "The maximum number of delivery attempts for a record."
    "share.assignor.offload.enable" Bool = Is("true"), Any, Internal, PerResource, THREADS,
        from [same("group.share.assignor.offload.enable")];
        "Whether assignments of share groups are computed on a background thread."
    "share.heartbeat.interval.ms" Int = Is("5000"), AtLeast(1), Medium, PerResource, Yes,
        from [same("group.share.heartbeat.interval.ms")];
        "How often the share group's members send heartbeats, in milliseconds."
    "share.isolation.level" Str = Is("read_uncommitted"), OneOf(&["read_committed", "read_uncommitted"]),
        Medium, PerResource, Yes;
        "Whether records of open and aborted transactions are delivered."
    "share.partition.max.record.locks" Int = Is("2000"), AtLeast(100), Medium, PerResource, Yes,
        from [same("group.share.partition.max.record.locks")];
        "The maximum number of in-flight records (record locks) per share partition."
    "share.record.lock.duration.ms" Int = Is("30000"), AtLeast(1000), Medium, PerResource, Yes,
        from [same("group.share.record.lock.duration.ms")];
        "How long a member holds the lock on a record before the record can be delivered again, in milliseconds."
    "share.renew.acknowledge.enable" Bool = Is("true"), Any, Medium, PerResource, Yes;
        "Whether a member can renew its lock on a record."
    "share.session.timeout.ms" Int = Is("45000"), AtLeast(1), Medium, PerResource, Yes,
        from [same("group.share.session.timeout.ms")];
        "The coordinator removes a member that sends no heartbeat for this long, in milliseconds."
    "streams.assignment.interval.ms" Int = Is("1000"), AtLeast(0), Medium, PerResource, Yes,
        from [same("group.streams.assignment.interval.ms")];
        "The minimum time between two assignments of the streams group, in milliseconds."
    "streams.assignor.offload.enable" Bool = Is("true"), Any, Internal, PerResource, THREADS,
        from [same("group.streams.assignor.offload.enable")];
        "Whether assignments of streams groups are computed on a background thread."
    "streams.heartbeat.interval.ms" Int = Is("5000"), AtLeast(1), Medium, PerResource, Yes,
        from [same("group.streams.heartbeat.interval.ms")];
        "How often the streams group's members send heartbeats, in milliseconds."
    "streams.initial.rebalance.delay.ms" Int = Is("3000"), AtLeast(0), Medium, PerResource, Yes,
        from [same("group.streams.initial.rebalance.delay.ms")];
        "How long the empty streams group waits for more members before its first assignment, in milliseconds."
    "streams.num.standby.replicas" Int = Is("0"), AtLeast(0), Medium, PerResource, Yes,
        from [same("group.streams.num.standby.replicas")];
        "The number of standby replicas for each task of a streams group."
    "streams.session.timeout.ms" Int = Is("45000"), AtLeast(1), Medium, PerResource, Yes,
        from [same("group.streams.session.timeout.ms")];
        "The coordinator removes a member that sends no heartbeat for this long, in milliseconds."
    "streams.acceptable.recovery.lag" Long = Is("10000"), AtLeast(0), Internal, PerResource, TASK_PLACEMENT,
        from [same("group.streams.acceptable.recovery.lag")];
        "The largest lag at which a warm-up task can become active, in records."
    "streams.num.warmup.replicas" Int = Is("2"), AtLeast(0), Internal, PerResource, TASK_PLACEMENT,
        from [same("group.streams.num.warmup.replicas")];
        "The maximum number of warm-up tasks in a streams group."
    "streams.task.offset.interval.ms" Int = Is("60000"), AtLeast(1), Internal, PerResource, TASK_PLACEMENT,
        from [same("group.streams.task.offset.interval.ms")];
        "How often members report the offsets of warm-up tasks, in milliseconds."
    "streams.rack.aware.assignment.tags" List = Is(""), Any, Low, PerResource, Yes,
        from [same("group.streams.rack.aware.assignment.tags")];
        "The client tags that members should have. A member that lacks one gets the status MISSING_CLIENT_TAGS. \
         As in Kafka, the `sticky` assignor ignores the tags."
    "streams.assignor.name" Str = Null, OneOf(&["sticky"]), Medium, PerResource, Yes;
        "The task assignor of the streams group."
    "errors.deadletterqueue.topic.name" Str = Is(""), Any, Medium, PerResource, Yes;
        "The topic for records that the share group rejects or that reach the delivery limit. If it is empty, they are \
         skipped. It requires `share.version` 2."
    "errors.deadletterqueue.copy.record.enable" Bool = Is("false"), Any, Medium, PerResource, Yes;
        "Whether a dead letter contains the key and value of the original record."
    "vltava.heartbeat.hold.ms" Int = Is("0"), Between(0, 60000), Medium, PerResource, Yes,
        from [same("vltava.heartbeat.hold.ms")];
        "The longest time for which the coordinator holds a heartbeat of the group, in milliseconds. 0 turns that off."
    "vltava.share.retry.backoff.ms" Long = Is("0"), AtLeast(0), Medium, PerResource, Yes;
        "The delay before a released or timed-out record is delivered again, in milliseconds. It doubles with each \
         further delivery; 0 turns it off."
    "vltava.share.retry.backoff.max.ms" Long = Is("60000"), AtLeast(0), Medium, PerResource, Yes;
        "The limit up to which the retry delay doubles, in milliseconds."
    "vltava.share.delivery.delay.ms" Long = Is("0"), AtLeast(0), Medium, PerResource, Yes;
        "A record is first delivered this long after the largest timestamp of its batch, in milliseconds."
    "vltava.share.deleted.records.dismissed.ms" Long = Is("0"), AtLeast(0), Low, PerResource, Yes;
        "Dismisses the conditions `share-records-deleted` and `share-records-skipped` for losses up to this time, in \
         milliseconds since 1970."
};
