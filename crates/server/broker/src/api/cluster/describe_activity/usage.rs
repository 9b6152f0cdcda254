//! The writers, readers, rates and growth of topics, as far as this broker has served them.
//!
//! Authorization: Describe on each topic. Without Describe on the cluster, a caller gets the times of the last write
//! and read, but only the clients of its own principal.

use std::collections::BTreeSet;
use std::sync::Arc;

use activity_reports::Values;
use activity_reports::usage::{TopicUse, UsageHandover, UsageQuery, UsageReport, UsageTracker, User};
use broker_state::activity::replica_bytes;
use metadata::image::Topic;
use request_path::request::Context;
use security::{Operation, Resource};
use types::ErrorCode;

use super::client_list::only_principal;
use super::dependents::{self, Found};

/// About the memory of one topic while it is listed.
pub(super) const TOPIC_BYTES: usize = 512;

/// Reports the use of the queried topics that the caller may describe. `dependents` has the groups and connectors that
/// need those topics, if the query has requested them.
pub(super) fn report(context: &Context, query: &UsageQuery, mut dependents: Found) -> UsageReport {
    let node = &*context.node;
    let image = node.cluster.image();
    let mut topics: Vec<&Arc<Topic>> = match &query.topics {
        Some(names) => BTreeSet::from_iter(names).into_iter().filter_map(|name| image.topic(name)).collect(),
        None => image.topics().collect(),
    };
    // `would_allow` only filters: it does not count a denial as a rejected request.
    topics.retain(|topic| context.would_allow(Operation::Describe, Resource::topic(&topic.name)));

    // A user is a client that writes or reads a topic. The tracker remembers the users that this broker has served.
    let only_principal = only_principal(context);
    let is_listed = |user: &User| query.with_users && only_principal.as_ref().is_none_or(|own| *own == user.principal);
    let now_ms = node.clock.now_ms();
    let tracker = node.activity.current_users(&node.cluster, now_ms);

    // The report starts without topics, and with the time since which the tracker is complete.
    let mut report = tracker.report();
    // These fields tell the caller how complete this broker's part is. Each broker searches only some partitions for
    // dependents, and `has_dependents` means that this one has searched all of its own. `leader_epochs` is a sum over
    // the partitions of all brokers: if two reports differ in it, a partition has moved and may have been missed.
    // `needs_tracking` means that a connector may use topics that its configuration does not name, and `status_topics`
    // are the Kafka Connect status topics in which connectors were found.
    report.hides_users = query.with_users && only_principal.is_some();
    report.has_dependents = dependents.is_complete;
    report.needs_tracking = dependents.needs_tracking;
    report.leader_epochs = dependents.leader_epochs;
    report.status_topics = std::mem::take(&mut dependents.status_topics);

    for topic in topics {
        // A topic that the tracker does not know is left out.
        let Some(mut used) = tracker.topic(topic.id, &is_listed) else { continue };
        add_local_state(context, &tracker, topic, &mut used);
        if query.with_dependents {
            let found = dependents.of_topics.remove(topic.name.as_str()).unwrap_or_default();
            // `visible` adds the dependents that the metadata shows, and applies the caller's ACLs.
            used.dependents = dependents::visible(context, &image, &topic.name, found);
        }
        // A busy topic has a rate above zero.
        if !query.only_busy || used.rates != Values::default() {
            used.topic = topic.name.to_string();
            report.topics.push(used);
        }
    }

    report
}

/// Takes the uses that a broker hands over when it stops. That needs ClusterAction.
pub(super) fn take_over(context: &Context, handover: &UsageHandover) -> Result<(), ErrorCode> {
    context.require_cluster_action()?;
    let node = &*context.node;
    // ClusterAction alone is not enough: the sender must be a Vltava node that acts on its own behalf.
    if !context.is_from_node() {
        return Err(ErrorCode::ClusterAuthorizationFailed);
    }

    let now_ms = node.clock.now_ms();
    let is_taken = node.activity.current_users(&node.cluster, now_ms).take_over(node.id, handover, now_ms);
    // `is_taken` is false if the tracker lacks one of the topics. The error tells the sender not to send the rest.
    if is_taken { Ok(()) } else { Err(ErrorCode::UnknownTopicId) }
}

/// Adds the topic's rates, the size of the partitions that this broker leads, and the daily growth.
fn add_local_state(context: &Context, tracker: &UsageTracker, topic: &Topic, used: &mut TopicUse) {
    let node = &*context.node;
    let mut bytes_of_replicas = 0;
    if let Some(local) = node.broker().partitions.topic_by_id(topic.id) {
        used.rates = node.activity.rates.of_topic(topic.id, local.counts()).map(|rate| rate as f32);
        used.bytes = local
            .partitions()
            .iter()
            .filter(|partition| partition.is_leader())
            .map(|partition| partition.size_on_disk())
            .sum();
        bytes_of_replicas = replica_bytes(&local);
    }

    // The growth is extrapolated from an earlier sample of the size, and is `None` until one is old enough.
    let growth = tracker.growth_per_day(topic.id, bytes_of_replicas, node.clock.now_ms());
    // Every replica grows, so the division makes the sum over all brokers count each record once.
    used.growth_per_day = growth.map(|growth| growth / topic.replication_factor().max(1) as i64);
}
