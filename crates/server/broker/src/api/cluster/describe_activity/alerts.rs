//! The problems of this broker's logs, for versions of `cluster health` that do not know conditions. They travel in a tagged
//! field of the status.

use std::collections::BTreeMap;

use conditions::Condition;
use conditions::table::logs::{PRODUCERS_EVICTED, PRODUCERS_REJECTED};
use conditions::table::store::STORE_FAILING;
use request_path::request::Context;
use security::{Operation, Resource};
use types::NO_NODE;
use wire::log_alerts::{Alert, Partition};
use wire::{LOG_ALERTS_TAG, LogAlerts, Message, UnknownTags};

use super::conditions::HIDDEN_CAUSE;
use crate::survey;

/// An alert names at most this many partitions.
const MAX_NAMED: usize = 1_000;

/// Also brings the conditions of the logs up to date.
pub(super) async fn tags(context: &Context) -> UnknownTags {
    // Each can take milliseconds with 10,000 partitions, so they run in parallel.
    let node = context.node.clone();
    let strays = tasks::blocking(move || survey::strays(&node));
    let node = context.node.clone();
    let mut found = tasks::blocking(move || survey::logs(&node)).await.unwrap_or_default();
    found.extend(strays.await.ok().flatten().unwrap_or_default());
    let mut alerts = BTreeMap::new();
    for condition in &found {
        let (kind, broker_id) = (condition.kind.name, condition.subject.node.unwrap_or(NO_NODE));
        let empty = || Alert { kind: kind.into(), broker_id, ..Alert::default() };
        add(context, alerts.entry((kind, broker_id)).or_insert_with(empty), condition);
    }
    let alerts = LogAlerts { alerts: alerts.into_values().collect(), ..LogAlerts::default() };
    let mut tags = UnknownTags::default();
    if !alerts.alerts.is_empty()
        && let Ok(bytes) = alerts.to_bytes(0)
    {
        tags.push(LOG_ALERTS_TAG, bytes);
    }
    tags
}

fn add(context: &Context, alert: &mut Alert, condition: &Condition) {
    if condition.kind == &STORE_FAILING && alert.unknown_tags.is_empty() {
        let may_see = context.would_allow(Operation::DescribeConfigs, Resource::CLUSTER);
        let cause = if may_see { &condition.cause } else { HIDDEN_CAUSE };
        alert.unknown_tags.push(LOG_ALERTS_TAG, cause.to_owned().into());
    }
    let (Some(topic), Some(partition_index)) = (&condition.subject.topic, condition.subject.partition) else { return };
    alert.count += 1;
    if alert.partitions.len() < MAX_NAMED && context.would_allow(Operation::Describe, Resource::topic(topic)) {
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
