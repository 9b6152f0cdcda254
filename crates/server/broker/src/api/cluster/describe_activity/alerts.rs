//! The problems of this broker's logs, for versions of `cluster health` that do not know conditions. They travel in a
//! tagged field of the status.

use std::collections::BTreeMap;

use conditions::Condition;
use conditions::table::logs::{PRODUCERS_EVICTED, PRODUCERS_REJECTED};
use conditions::table::store::STORE_FAILING;
use request_path::request::Context;
use security::{Operation, Resource};
use types::NO_NODE;
use wire::LogAlerts;
use wire::log_alerts::{Alert, Partition};

use super::conditions::HIDDEN_CAUSE;
use crate::survey;

/// An alert names at most this many partitions.
const MAX_NAMED: usize = 1_000;

/// Returns this broker's conditions (the problems that it has detected) as alerts, or `None` without problems.
/// Also brings the conditions of the logs up to date.
pub(super) async fn list(context: &Context) -> Option<LogAlerts> {
    // One survey finds the strays: logs, truncated records and journals that were set aside. The other inspects the
    // logs in use.
    // Each can take milliseconds with 10,000 partitions, so they run in parallel.
    let node = context.node.clone();
    let strays = tasks::blocking(move || survey::strays(&node));
    let node = context.node.clone();
    // A survey that fails contributes no conditions. `strays` returns `None` if it cannot list a directory.
    let mut found = tasks::blocking(move || survey::logs(&node)).await.unwrap_or_default();
    found.extend(strays.await.ok().flatten().unwrap_or_default());

    // An alert covers one kind of condition, and names the other broker that causes it, if there is one.
    let mut alerts = BTreeMap::new();
    for condition in &found {
        let kind = condition.kind.name;
        let broker_id = condition.subject.node.unwrap_or(NO_NODE);
        let empty = || Alert { kind: kind.into(), broker_id, ..Alert::default() };
        add(context, alerts.entry((kind, broker_id)).or_insert_with(empty), condition);
    }
    (!alerts.is_empty()).then(|| LogAlerts { alerts: alerts.into_values().collect(), ..LogAlerts::default() })
}

/// Adds a condition to the alert of its kind. If the condition is about a partition, that is always counted, but named
/// only if the caller may describe the topic. `would_allow` checks the caller's ACLs without counting a denial as a
/// rejected request.
fn add(context: &Context, alert: &mut Alert, condition: &Condition) {
    // Only the alert for a failing object store has a cause, which is that of its first condition. It can quote the
    // node's configuration, so a caller that may not read that gets the fixed text `HIDDEN_CAUSE`.
    if condition.kind == &STORE_FAILING && alert.cause().is_none() {
        let may_see = context.would_allow(Operation::DescribeConfigs, Resource::CLUSTER);
        let cause = if may_see { &condition.cause } else { HIDDEN_CAUSE };
        alert.set_cause(cause.to_owned());
    }

    let (Some(topic), Some(partition_index)) = (&condition.subject.topic, condition.subject.partition) else { return };
    alert.count += 1;
    if alert.partitions.len() < MAX_NAMED && context.would_allow(Operation::Describe, Resource::topic(topic)) {
        // `path` is the file or directory that the condition is about. These two conditions are about a topic with too
        // many producer ids, for which its partition with the most producers stands. They get the topic's name instead.
        let names_topic = [&PRODUCERS_EVICTED, &PRODUCERS_REJECTED].contains(&condition.kind);
        let path = if names_topic { Some(topic) } else { condition.subject.path.as_ref() };
        let path = path.map_or("", String::as_str).into();
        alert.partitions.push(Partition {
            topic: topic.as_str().into(),
            partition_index,
            path,
            ..Partition::default()
        });
    }
}
