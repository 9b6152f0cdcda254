//! Consumer groups that use the consumer protocol (KIP-848), in which the coordinator computes the assignment.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Broker;
    "group.consumer.assignors" List = Is("uniform,range"), Any, Medium, ReadOnly, Yes;
        "The available server-side assignors. The first is the default."
    "group.consumer.assignment.interval.ms" Int = Is("1000"), AtLeast(0), Medium, ClusterWide, Yes;
        "The minimum time between two assignments of a group, in milliseconds."
    "group.consumer.min.assignment.interval.ms" Int = Is("0"), AtLeast(0), Medium, ReadOnly, Yes;
        "The minimum assignment interval that can be configured for a group, in milliseconds."
    "group.consumer.max.assignment.interval.ms" Int = Is("15000"), AtLeast(0), Medium, ReadOnly, Yes;
        "The maximum assignment interval that can be configured for a group, in milliseconds."
    "group.consumer.heartbeat.interval.ms" Int = Is("5000"), AtLeast(1), Medium, ReadOnly, Yes;
        "How often members send heartbeats, in milliseconds."
    "group.consumer.min.heartbeat.interval.ms" Int = Is("5000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The minimum heartbeat interval that can be configured for a group, in milliseconds."
    "group.consumer.max.heartbeat.interval.ms" Int = Is("15000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The maximum heartbeat interval that can be configured for a group, in milliseconds."
    "group.consumer.session.timeout.ms" Int = Is("45000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The coordinator removes a member that sends no heartbeat for this long, in milliseconds."
    "group.consumer.min.session.timeout.ms" Int = Is("45000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The minimum session timeout that can be configured for a group, in milliseconds."
    "group.consumer.max.session.timeout.ms" Int = Is("60000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The maximum session timeout that can be configured for a group, in milliseconds."
    "group.consumer.max.size" Int = Is("2147483647"), AtLeast(1), Medium, ReadOnly, Yes;
        "The maximum number of members in a group."
    "group.consumer.migration.policy" Str = Is("bidirectional"),
        OneOfAnyCase(&["DISABLED", "DOWNGRADE", "UPGRADE", "BIDIRECTIONAL"]), Medium, ReadOnly, Yes;
        "Whether a running group can be converted between the classic and the consumer protocol, and in which \
         direction."
    "group.consumer.regex.refresh.interval.ms" Int = Is("600000"), AtLeast(10000), Internal, ReadOnly, Yes;
        "How often regular expression subscriptions are re-evaluated, in milliseconds."
    "group.consumer.assignor.offload.enable" Bool = Is("true"), Any, Internal, ClusterWide, THREADS;
        "Whether assignments of consumer groups are computed on a background thread."
};
