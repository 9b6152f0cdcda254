//! The coordinators' topics that clients wait for, because the cluster has fewer brokers than their replication factor.

use std::time::Duration;

use broker_state::node::{MissingTopic, Node};
use conditions::table::nodes::INTERNAL_TOPIC_MISSING;
use wire::create_topics_request::Topic;

/// Clients retry within seconds, so after this time none waits any more.
const FORGET_AFTER: Duration = Duration::from_secs(60);

/// Raises the condition, a problem that is reported to operators, for a missing topic. A client needs the topic `name`,
/// and the controller has rejected `wanted`, the request to create it with the configured replication factor.
pub(crate) fn note_missing_topic(node: &Node, name: &'static str, wanted: &Topic) {
    let brokers = active_brokers(node);
    // The remedy's flags create the topic with the brokers that run, so `min.insync.replicas` must not exceed their
    // number.
    let mut flags = format!("--partitions {} --replication-factor {brokers}", wanted.num_partitions);
    for config in &wanted.configs {
        let value = config.value.as_deref().unwrap_or_default();
        let min_isr = value.parse().ok().filter(|_| config.name == "min.insync.replicas");
        let value = min_isr.map_or(value.to_owned(), |count| brokers.min(count).to_string());
        flags += &format!(" --config {}={value}", config.name);
    }

    let cause = format!("its replication factor is {}, and {brokers} of the brokers run", wanted.replication_factor);
    let mut missing = node.surveyed.missing_topics.lock();
    let needed_at = node.clock.monotonic();
    // A raiser keeps one condition raised until it is dropped. Requests wait for this lock, so its holder must not
    // write to the node's log file. A non-blocking raiser leaves its log lines to a periodic task.
    let first_need = || MissingTopic { needed_at, raiser: node.conditions.non_blocking_raiser() };
    let topic = missing.entry(name).or_insert_with(first_need);
    topic.needed_at = needed_at;
    // `key` names the topic as the condition's subject, and `with` fills the placeholder `flags` in its remedy.
    topic.raiser.raise(INTERNAL_TOPIC_MISSING.because(cause).key(name).with("flags", flags));
}

/// Ends the conditions of the topics that exist now, or that no client has needed lately. Dropping a raiser clears its
/// condition.
pub(super) fn clear_ended(node: &Node) {
    let image = node.cluster.image();
    let now = node.clock.monotonic();
    let mut missing = node.surveyed.missing_topics.lock();
    missing.retain(|name, topic| image.topic(name).is_none() && now < topic.needed_at + FORGET_AFTER);
}

fn active_brokers(node: &Node) -> usize {
    node.cluster.image().brokers().values().filter(|broker| broker.is_active()).count().max(1)
}
