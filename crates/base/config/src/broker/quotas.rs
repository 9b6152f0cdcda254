//! Quotas: how rates are measured and enforced. The quotas themselves are set at run time, for users and clients.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Broker;
    "quota.window.num" Int = Is("11"), AtLeast(1), Low, ReadOnly, Yes;
        "The number of sample windows for client quotas."
    "quota.window.size.seconds" Int = Is("1"), AtLeast(1), Low, ReadOnly, Yes;
        "The length of each sample window for client quotas, in seconds."
    "replication.quota.window.num" Int = Is("11"), AtLeast(1), Low, ReadOnly, Yes;
        "For how many windows the traffic of in-sync replicas can delay throttled replication."
    "replication.quota.window.size.seconds" Int = Is("1"), AtLeast(1), Low, ReadOnly, Yes;
        "The length of one such window, in seconds. Throttled replication can send one window's bytes in a burst."
    "alter.log.dirs.replication.quota.window.num" Int = Is("11"), AtLeast(1), Low, ReadOnly, EVEN;
        "The number of sample windows for the quota on moves between log directories."
    "alter.log.dirs.replication.quota.window.size.seconds" Int = Is("1"), AtLeast(1), Low, ReadOnly, EVEN;
        "The length of each sample window for the quota on moves between log directories, in seconds."
    "controller.quota.window.num" Int = Is("11"), AtLeast(1), Low, ReadOnly, Yes;
        "The number of sample windows for controller mutation quotas."
    "controller.quota.window.size.seconds" Int = Is("1"), AtLeast(1), Low, ReadOnly, Yes;
        "The length of each sample window for controller mutation quotas, in seconds."
    "client.quota.callback.class" Class = Null, Any, Low, ReadOnly, JVM;
        "The class that determines client quotas."
};
