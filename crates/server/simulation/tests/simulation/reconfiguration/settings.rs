//! The operator's changes to the settings that replication or the controller reads.

use metadata::controller::{
    ConfigChange, ConfigOperation, FeatureUpdate, IncrementalAlterConfigs, ResourceChanges, UpdateFeatures, UpgradeType,
};
use metadata::features::ELIGIBLE_LEADER_REPLICAS_VERSION;
use metadata::image::Topic;
use metadata::{Command, ConfigResource};
use types::{LeaderEpoch, NodeId};

use super::{BROKERS, Run, TOPICS};

pub(super) const MIN_IN_SYNC: &str = "min.insync.replicas";
const UNCLEAN: &str = "unclean.leader.election.enable";

/// Keys with the values that the operator chooses from.
type Keys = &'static [(&'static str, &'static [&'static str])];

const TOPIC_KEYS: Keys = &[
    ("flush.messages", &["1", "3"]),
    ("flush.ms", &["0", "500"]),
    ("leader.replication.throttled.replicas", &["*"]),
    ("follower.replication.throttled.replicas", &["*"]),
];

const BROKER_KEYS: Keys = &[
    ("log.flush.interval.messages", &["1", "3"]),
    ("num.replica.fetchers", &["1", "2"]),
    ("leader.replication.throttled.rate", &["5000"]),
    ("follower.replication.throttled.rate", &["5000"]),
];

/// The keys that take a restart. The first changes only where the power never fails.
const PROPERTIES: Keys =
    &[("vltava.durability", &["kafka", "replicated-or-synced", "synced"]), (MIN_IN_SYNC, &["1", "2", "3"])];

fn clean_since(topic: &Topic) -> Vec<LeaderEpoch> {
    topic.partitions.values().map(|partition| partition.clean_since).collect()
}

impl Run {
    pub(super) fn change_setting(&mut self) {
        match self.below(10) {
            0..=5 => self.change_min_in_sync(),
            6..=7 => self.switch_eligible_leader_replicas(),
            8 => self.change_unclean_elections(),
            _ => {
                self.change_any(ConfigResource::topic(self.pick(&TOPICS)), TOPIC_KEYS);
                self.change_any(ConfigResource::cluster(), BROKER_KEYS);
            }
        }
    }

    pub(super) fn change_min_in_sync(&mut self) {
        let resource = match self.below(6) {
            0..=2 => ConfigResource::cluster(),
            3 => ConfigResource::broker(self.pick(&BROKERS)),
            _ => ConfigResource::topic(self.pick(&TOPICS)),
        };
        self.configure(resource, MIN_IN_SYNC, self.pick(&[Some("1"), Some("1"), Some("2"), Some("3"), None]));
    }

    fn switch_eligible_leader_replicas(&mut self) {
        let (level, upgrade_type) = match self.image().feature_level(ELIGIBLE_LEADER_REPLICAS_VERSION) {
            0 => (1, UpgradeType::Upgrade),
            _ => (0, UpgradeType::SafeDowngrade),
        };
        let update = FeatureUpdate { feature: ELIGIBLE_LEADER_REPLICAS_VERSION.into(), level, upgrade_type };
        let updates = vec![update];
        self.ask(Command::UpdateFeatures(UpdateFeatures { updates, validate_only: false, voters: Vec::new() }));
    }

    /// Turns unclean elections on for a while.
    fn change_unclean_elections(&mut self) {
        let image = self.image();
        let topics = TOPICS.map(ConfigResource::topic);
        let mut resources = topics.into_iter().chain([ConfigResource::cluster()]);
        if let Some(resource) = resources.find(|resource| image.config(resource, UNCLEAN).is_some()) {
            self.configure(resource, UNCLEAN, None);
            return self.follow_unclean_elections();
        }

        // The checks end first, because an election can follow at once.
        let name = self.pick(&[Some(TOPICS[0]), Some(TOPICS[1]), None]);
        for topic in image.topics().filter(|topic| name.is_none_or(|name| name == topic.name.as_str())) {
            self.unclean.insert(topic.id, clean_since(topic));
            self.world.invariants.topics_with_accepted_loss().insert(topic.id);
        }
        self.configure(name.map_or(ConfigResource::cluster(), ConfigResource::topic), UNCLEAN, Some("true"));
    }

    /// Tells the invariants which topics may lose records. A topic is checked again if it had no doubtful election
    /// while unclean ones were on.
    pub(super) fn follow_unclean_elections(&mut self) {
        let image = self.image();
        for topic in image.topics() {
            let resources = [ConfigResource::topic(topic.name.clone()), ConfigResource::cluster()];
            if resources.iter().any(|resource| image.config(resource, UNCLEAN).is_some()) {
                self.unclean.entry(topic.id).or_insert_with(|| clean_since(topic));
            } else if self.unclean.remove(&topic.id).is_some_and(|before| before != clean_since(topic)) {
                self.given_up.insert(topic.id);
            }
        }
        let accepted = self.unclean.keys().chain(&self.given_up).copied().collect();
        *self.world.invariants.topics_with_accepted_loss() = accepted;
    }

    /// Sometimes changes the properties file of a broker that is down.
    pub(super) fn edit_properties(&mut self, broker: NodeId) {
        if self.below(4) == 0 {
            let (key, values) = self.pick(&PROPERTIES[usize::from(self.world.shape.is_synced)..]);
            let value = self.pick(values);
            self.world.note(format!("broker {broker} gets {key}={value}"));
            self.world.machines[broker as usize - 1].set(key, value, &self.world.shape);
        }
    }

    fn change_any(&mut self, resource: ConfigResource, keys: Keys) {
        let (key, values) = self.pick(keys);
        let value = Some(self.pick(values)).filter(|_| self.below(3) > 0);
        self.configure(resource, key, value);
    }

    /// Sets a key, or deletes it.
    pub(super) fn configure(&mut self, resource: ConfigResource, key: &str, value: Option<&str>) {
        let operation = if value.is_some() { ConfigOperation::Set } else { ConfigOperation::Delete };
        let changes = vec![ConfigChange { name: key.into(), operation, value: value.map(Into::into) }];
        let resources = vec![ResourceChanges { resource, changes }];
        self.ask(Command::IncrementalAlterConfigs(IncrementalAlterConfigs { resources, validate_only: false }));
    }
}
