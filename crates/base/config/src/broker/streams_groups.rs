//! Streams groups: groups of stream processing applications, whose tasks the coordinator assigns.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Broker;
    "group.streams.assignment.interval.ms" Int = Is("1000"), AtLeast(0), Medium, ClusterWide, Yes;
        "The minimum time between two assignments of a streams group, in milliseconds."
    "group.streams.min.assignment.interval.ms" Int = Is("0"), AtLeast(0), Medium, ReadOnly, Yes;
        "The minimum assignment interval that can be configured for a streams group, in milliseconds."
    "group.streams.max.assignment.interval.ms" Int = Is("15000"), AtLeast(0), Medium, ReadOnly, Yes;
        "The maximum assignment interval that can be configured for a streams group, in milliseconds."
    "group.streams.heartbeat.interval.ms" Int = Is("5000"), AtLeast(1), Medium, ReadOnly, Yes;
        "How often members of streams groups send heartbeats, in milliseconds."
    "group.streams.min.heartbeat.interval.ms" Int = Is("5000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The minimum heartbeat interval that can be configured for a streams group, in milliseconds."
    "group.streams.max.heartbeat.interval.ms" Int = Is("15000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The maximum heartbeat interval that can be configured for a streams group, in milliseconds."
    "group.streams.initial.rebalance.delay.ms" Int = Is("3000"), AtLeast(0), Medium, ReadOnly, Yes;
        "How long an empty streams group waits for more members before its first assignment, in milliseconds."
    "group.streams.session.timeout.ms" Int = Is("45000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The coordinator removes a streams group member that sends no heartbeat for this long, in milliseconds."
    "group.streams.min.session.timeout.ms" Int = Is("45000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The minimum session timeout that can be configured for a streams group, in milliseconds."
    "group.streams.max.session.timeout.ms" Int = Is("60000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The maximum session timeout that can be configured for a streams group, in milliseconds."
    "group.streams.max.size" Int = Is("2147483647"), AtLeast(1), Medium, ReadOnly, Yes;
        "The maximum number of members in a streams group."
    "group.streams.num.standby.replicas" Int = Is("0"), AtLeast(0), Medium, ReadOnly, Yes;
        "The number of standby replicas for each task of a streams group."
    "group.streams.max.standby.replicas" Int = Is("2"), AtLeast(0), Medium, ReadOnly, Yes;
        "The maximum number of standby replicas that can be configured for a streams group."
    "group.streams.assignor.offload.enable" Bool = Is("true"), Any, Internal, ClusterWide, THREADS;
        "Whether assignments of streams groups are computed on a background thread."
    "group.streams.acceptable.recovery.lag" Long = Is("10000"), AtLeast(0), Internal, ReadOnly, TASK_PLACEMENT;
        "The largest lag at which a warm-up task can become active, in records."
    "group.streams.num.warmup.replicas" Int = Is("2"), AtLeast(0), Internal, ReadOnly, TASK_PLACEMENT;
        "The maximum number of warm-up tasks in a streams group."
    "group.streams.task.offset.interval.ms" Int = Is("60000"), AtLeast(1), Internal, ReadOnly, TASK_PLACEMENT;
        "How often members report the offsets of warm-up tasks, in milliseconds."
    "group.streams.rack.aware.assignment.tags" List = Is(""), Any, Low, ReadOnly, Yes;
        "The client tags that members should have. A member that lacks one gets the status MISSING_CLIENT_TAGS. \
         As in Kafka, the `sticky` assignor ignores the tags."
    "group.streams.max.warmup.replicas" Int = Is("20"), AtLeast(0), Internal, ReadOnly, TASK_PLACEMENT;
        "The maximum number of warm-up tasks that can be configured for a streams group."
    "group.streams.min.task.offset.interval.ms" Int = Is("15000"), AtLeast(1), Internal, ReadOnly, TASK_PLACEMENT;
        "The minimum task offset interval that can be configured for a streams group, in milliseconds."
    "group.streams.assignors" List = Is("sticky"), Any, Medium, ReadOnly, BUILT_IN_ASSIGNOR;
        "The available task assignors for streams groups."
    "group.streams.topology.description.plugin.class" Class = Null, Any, Medium, ReadOnly, JVM;
        "The class that stores the topology descriptions of streams groups."
};
