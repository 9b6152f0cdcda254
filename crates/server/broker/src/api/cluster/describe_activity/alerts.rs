//! The problems of this broker's logs, for `cluster health`. They travel in a tagged field of the status.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use replicas::partition::LaterStart;
use security::{Operation, Resource};
use storage::Truncation;
use types::{NO_NODE, NodeId, TopicPartition};
use wire::log_alerts::{Alert, Partition as Named};
use wire::{LOG_ALERTS_TAG, LogAlerts, Message, UnknownTags};

use crate::node::Node;
use crate::request::Context;

/// An alert names at most this many partitions.
const MAX_NAMED: usize = 1_000;

/// The affected partitions with a path each, by the kind of alert and the other broker that causes it.
type Found = BTreeMap<(&'static str, NodeId), Vec<(TopicPartition, String)>>;

pub(super) async fn tags(context: &Context) -> UnknownTags {
    let node = context.node.clone();
    // Each can take milliseconds with 10,000 partitions, so they run in parallel.
    let strays = tasks::blocking(move || find_strays(&node));
    let node = context.node.clone();
    let (mut found, has_tiered) = tasks::blocking(move || examine_logs(&node)).await.unwrap_or_default();
    found.extend(strays.await.unwrap_or_default());
    let alerts = found.into_iter().map(|((kind, broker_id), all)| {
        let count = all.len() as i32;
        let visible =
            all.into_iter().filter(|it| context.would_allow(Operation::Describe, Resource::topic(&it.0.topic)));
        let partitions = visible.take(MAX_NAMED).map(|(name, path)| Named {
            topic: (&*name.topic).into(),
            partition_index: name.partition,
            path: path.into(),
            ..Named::default()
        });
        Alert { kind: kind.into(), broker_id, count, partitions: partitions.collect(), ..Alert::default() }
    });
    let alerts = alerts.chain(store_alert(context, has_tiered));
    let (alerts, mut tags) = (LogAlerts { alerts: alerts.collect(), ..LogAlerts::default() }, UnknownTags::default());
    if !alerts.alerts.is_empty()
        && let Ok(bytes) = alerts.to_bytes(0)
    {
        tags.push(LOG_ALERTS_TAG, bytes);
    }
    tags
}

/// The cause is text in a tagged field of the alert.
fn store_alert(context: &Context, has_tiered: bool) -> Option<Alert> {
    let node = &context.node;
    let mut cause = match &node.broker().remote {
        Some(remote) => remote.problem().or_else(|| remote.store.failure().map(Into::into))?.to_string(),
        None if has_tiered => "it has replicas of tiered topics, but no vltava.store.url".to_owned(),
        None => return None,
    };
    // It contains the store's URL, and can name a topic.
    if !context.would_allow(Operation::DescribeConfigs, Resource::CLUSTER) {
        "the broker's log has the details".clone_into(&mut cause);
    }
    let mut alert = Alert { kind: "store-failing".into(), ..Alert::default() };
    alert.unknown_tags.push(LOG_ALERTS_TAG, cause.into());
    Some(alert)
}

fn find_strays(node: &Node) -> Found {
    let mut found = Found::new();
    let online = node.directories.with_metadata().filter(|directory| directory.failure().is_none());
    for stray in online.flat_map(|directory| directory.strays().unwrap_or_default()) {
        let kind = match stray.truncation {
            Some(Truncation::Committed) => "truncated-committed",
            Some(Truncation::Unconfirmed) => "truncated-unconfirmed",
            Some(Truncation::AfterOutage) => "truncated-after-outage",
            Some(Truncation::Refetched) | None => "stray-log",
        };
        found.entry((kind, NO_NODE)).or_default().push((stray.partition, stray.path.display().to_string()));
    }
    found
}

/// Also returns whether a log is tiered, if the broker has no object store.
fn examine_logs(node: &Node) -> (Found, bool) {
    let (mut found, mut has_tiered, image) = (Found::new(), false, node.cluster.image());
    let mut add = |kind, broker, name: &TopicPartition, path: String| {
        found.entry((kind, broker)).or_default().push((name.clone(), path));
    };
    for name in node.directories.damaged() {
        add("corrupt-log", NO_NODE, &name, name.to_string());
    }
    let partitions = &node.broker().partitions;
    for topic in node.memory.logs.flooded_topics(node.clock.monotonic()) {
        let kind = if topic.is_rejecting { "producers-rejected" } else { "producers-evicted" };
        // The partition with the most producers stands for the topic.
        let count = image.topic(&topic.name).map_or(0, |it| it.partitions.len() as i32);
        let local = partitions.topic(&topic.name);
        let replicas = (0..count).filter_map(|number| local.as_ref()?.partition(number));
        if let Some(largest) = replicas.max_by_key(|it| it.log().producer_count()) {
            add(kind, NO_NODE, largest.log().partition(), topic.name);
        }
    }
    if !partitions.activity().has_had_alerts.load(Ordering::Relaxed) {
        return (found, false);
    }
    partitions.for_each(|partition| {
        has_tiered |= partition.log().is_tiered();
        let name = partition.log().partition();
        if partition.is_damaged() {
            add("corrupt-log", NO_NODE, name, partition.log().path().display().to_string());
        }
        if matches!(partition.later_start(), Some(LaterStart::Confirmed | LaterStart::Replaceable)) {
            add("missing-records", NO_NODE, name, partition.log().path().display().to_string());
        }
        for broker in replicas::compaction::awaited(&image, partition) {
            add("compaction-waits", broker, name, String::new());
        }
    });
    (found, has_tiered)
}
