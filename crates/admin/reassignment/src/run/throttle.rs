//! Kafka's replication throttles (KIP-73) for the duration of a rebalance or a drain.
//!
//! A throttle is a rate on each broker and a list of replicas on each topic. The lists are set first and removed last, so
//! they mark an unfinished run, and a later run can take its throttle over. A list of `*` belongs to the operator and stays.
//! A broker changes only its own rate, so the lists also stay while a broker that may have the rate is down.

use std::collections::BTreeSet;

use health::finding::{Finding, named, named_are};
use health::snapshot::{
    ALL_REPLICAS, Liveness, Snapshot, THROTTLE_LISTS, THROTTLED_LEADERS, is_deleted, throttled_topics,
};
use types::NodeId;
use vltava_client::{
    Admin, AdminError, ConfigChange, ConfigEntry, ConfigResource, ConfigSource, Execution, RequestError,
};

use super::{Error, Observer, about};
use crate::plan::Move;

const RATES: [&str; 2] = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];

/// A rate that is set for this broker alone.
fn own_rate(configs: &[ConfigEntry]) -> Option<&ConfigEntry> {
    configs.iter().find(|config| RATES.contains(&config.name.as_str()) && config.source == ConfigSource::DynamicBroker)
}

/// The throttle of one run.
pub struct Throttle<'a> {
    pub(super) snapshot: &'a Snapshot,
    rate: Option<u64>,
    /// The topics whose lists must be removed at the end.
    topics: BTreeSet<String>,
    has_set_rates: bool,
    /// The brokers that may have a rate from this run or from an unfinished one.
    brokers: BTreeSet<NodeId>,
}

impl<'a> Throttle<'a> {
    /// Without `rate`, the rate of an unfinished run stays in force.
    pub fn new(snapshot: &'a Snapshot, rate: Option<u64>) -> Throttle<'a> {
        // These topics have lists from an unfinished run. If there are none, a broker's rate is the operator's.
        let topics = throttled_topics(snapshot);
        let existing_rate =
            snapshot.brokers.values().find_map(|broker| own_rate(&broker.configs)?.value.as_ref()?.parse::<u64>().ok());
        // An unlisted broker is named by partitions, but is not registered, and so has no configuration.
        let registered = snapshot.brokers.iter().filter(|(_, broker)| broker.liveness != Liveness::Unlisted);
        let brokers = registered.map(|(id, _)| *id).filter(|_| !topics.is_empty()).collect();
        Throttle {
            snapshot,
            rate: rate.or(existing_rate.filter(|_| !topics.is_empty())),
            topics,
            has_set_rates: false,
            brokers,
        }
    }

    /// Bytes per second for each broker.
    pub fn rate(&self) -> Option<u64> {
        self.rate
    }

    /// Whether the cluster has a throttle that [`Throttle::remove`] would remove.
    pub fn is_set(&self) -> bool {
        self.has_set_rates || !self.topics.is_empty()
    }

    /// The error for a run that would overwrite a rate that the operator has set on a broker.
    /// Rates without lists are the operator's. Overwriting them would lose them, because a run stores no state.
    pub fn conflict(&self) -> Option<Finding> {
        let brokers = self.snapshot.brokers.iter().filter(|(_, broker)| own_rate(&broker.configs).is_some());
        let ids: Vec<NodeId> = brokers.map(|(id, _)| *id).collect();
        if self.rate.is_none() || !self.topics.is_empty() || ids.is_empty() {
            return None;
        }
        let id = if let [id] = ids[..] { id.to_string() } else { "ID".to_owned() };
        let command = format!("vltava configs alter --broker {id} --delete {} --delete {}", RATES[0], RATES[1]);
        let finding = Finding::error("own-throttle", format!("a throttle is already set on {}", named("broker", &ids)))
            .cause(format!("--throttle would overwrite and then remove {} and {}", RATES[0], RATES[1]))
            .remedy(format!("delete these keys with `{command}`, or set them with --broker-defaults instead"));
        Some(finding.nodes(ids))
    }

    /// Throttles the partition moves in `starting`, which are about to begin. `running` has these and the moves that
    /// are still in progress. The lists of the affected topics are replaced with the `running` moves only, because all
    /// moves of the run could exceed the size limit of a configuration value.
    pub(super) async fn apply(&mut self, admin: &Admin, starting: &[&Move], running: &[&Move]) -> Result<(), Error> {
        // A move that adds no broker copies nothing, and needs no throttle.
        let copies = |planned: &&&Move| planned.added().next().is_some();
        let topics: BTreeSet<&str> = starting.iter().filter(copies).map(|planned| &*planned.key.topic).collect();
        let Some(rate) = self.rate.filter(|_| !topics.is_empty()) else { return Ok(()) };
        let mut changes = Vec::new();
        for topic in topics {
            let moves: Vec<&Move> =
                running.iter().filter(copies).filter(|planned| *planned.key.topic == *topic).copied().collect();
            let lists = self.changeable_lists(topic).into_iter().map(|key| ConfigChange::set(key, list(key, &moves)));
            changes.push((ConfigResource::topic(topic), lists.collect()));
            self.topics.insert(topic.to_owned());
        }
        alter(admin, changes).await?;
        // The rates are set once for the run, on every broker in the current metadata, and only after the first lists.
        if !std::mem::replace(&mut self.has_set_rates, true) {
            let ids: Vec<NodeId> = admin.nodes().await?.iter().map(|node| node.id).collect();
            self.brokers.extend(&ids);
            let rates = RATES.map(|key| ConfigChange::set(key, rate.to_string()));
            alter(admin, ids.into_iter().map(|id| (ConfigResource::broker(id), rates.to_vec())).collect()).await?;
        }
        Ok(())
    }

    /// Removes the rates, and then the lists.
    pub async fn remove(&self, admin: &Admin, observer: &dyn Observer) -> Result<(), Error> {
        if !self.is_set() {
            return Ok(());
        }
        // If a broker may keep its rate, the lists stay too, so that a later run recognizes the rate and removes it.
        let missed: Vec<NodeId> = self.brokers.difference(&delete_rates(admin).await?).copied().collect();
        if !missed.is_empty() {
            observer.warn(&format!(
                "{} down and may keep the throttle: after the restart, run `vltava cluster rebalance --cancel`",
                named_are("broker", &missed)
            ));
            return Ok(());
        }
        let changes = self.topics.iter().map(|topic| {
            (ConfigResource::topic(topic), self.changeable_lists(topic).into_iter().map(ConfigChange::delete).collect())
        });
        alter(admin, changes.collect()).await
    }

    /// The keys of the topic's lists that a run may set and delete: those that the operator has not set to `*`.
    fn changeable_lists(&self, topic: &str) -> Vec<&'static str> {
        let value = |key: &str| self.snapshot.topic_configs.get(topic)?.get(key);
        THROTTLE_LISTS.into_iter().filter(|key| value(key).is_none_or(|list| list != ALL_REPLICAS)).collect()
    }
}

/// The value of the leaders' or the followers' list, as `PARTITION:BROKER` entries.
/// Any present replica may be the leader that sends. Only the new replicas are throttled as followers.
fn list(key: &str, moves: &[&Move]) -> String {
    let entries = moves.iter().flat_map(|planned| {
        let brokers: Vec<NodeId> =
            if key == THROTTLED_LEADERS { planned.from.clone() } else { planned.added().collect() };
        brokers.into_iter().map(move |broker| format!("{}:{broker}", planned.key.partition))
    });
    entries.collect::<Vec<_>>().join(",")
}

/// Deletes the rates of all brokers that respond, and returns these brokers.
async fn delete_rates(admin: &Admin) -> Result<BTreeSet<NodeId>, Error> {
    let brokers = admin.nodes().await?.into_iter();
    let changes = brokers.map(|node| (ConfigResource::broker(node.id), RATES.map(ConfigChange::delete).to_vec()));
    let mut cleared = BTreeSet::new();
    for (broker, outcome) in admin.alter_configs(changes, Execution::Apply).await {
        match outcome {
            Ok(()) => cleared.extend(broker.name.parse::<NodeId>().ok()),
            Err(error @ AdminError::Refused { .. }) => {
                return Err(about(error, format!("cannot change the throttle of broker {}", broker.name)));
            }
            // The broker has not responded, and so is left out of `cleared`.
            Err(_) => {}
        }
    }
    Ok(cleared)
}

/// Applies the changes. A deleted topic and a broker that is down are no failure.
async fn alter(admin: &Admin, mut changes: Vec<(ConfigResource, Vec<ConfigChange>)>) -> Result<(), Error> {
    changes.retain(|(_, changes)| !changes.is_empty());
    // A dead broker is listed until it is fenced.
    let is_down = |error: &AdminError| matches!(error, AdminError::Request(RequestError::UnknownNode(_)));
    for (resource, outcome) in admin.alter_configs(changes, Execution::Apply).await {
        if let Some(error) = outcome.err().filter(|error| !is_deleted(error) && !is_down(error)) {
            let kind = format!("{:?}", resource.kind).to_lowercase();
            return Err(about(error, format!("cannot change the throttle of {kind} {}", resource.name)));
        }
    }
    Ok(())
}
