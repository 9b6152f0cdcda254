//! The state of mirrors, which copy topics from another cluster.
//!
//! It is stored in ConfigRecords of the resource type UNKNOWN, which Apache Kafka replays and ignores, and which no
//! config request can read or change. A mirrored topic's resource has the topic's name. The others have a colon in
//! theirs.
//!
//! The *switch* ends the copy and makes a topic writable here: a promotion if the copy is complete, and otherwise a
//! failover.

use std::sync::Arc;

use types::{LeaderEpoch, Offset, Str, Uuid};

use super::{ClusterImage, ConfigResource, ConfigResourceType, Configs};

/// The type of all resources here.
pub const RESOURCE_TYPE: ConfigResourceType = ConfigResourceType(0);
const MIRROR_PREFIX: &str = "mirror:";
/// The value in [`acls_resource`] for an ACL that existed before the mirror took it over.
pub const ADOPTED_ACL: &str = "adopted";
/// The offsets in one value, which has a limited length.
const OFFSETS_PER_VALUE: usize = 1_000;

/// The keys of the stored state.
pub mod key {
    /// The state of a mirror or a topic.
    pub const STATE: &str = "state";
    /// Increases with every change of a mirror or its topics.
    pub const VERSION: &str = "version";
    /// The id of the source cluster.
    pub const SOURCE_CLUSTER: &str = "source.cluster.id";
    /// The name of a topic's mirror.
    pub const MIRROR: &str = "mirror";
    /// The topic's id in this cluster.
    pub const TOPIC_ID: &str = "topic.id";
    /// The topic's id at the source; zero if the source has no topic ids.
    pub const SOURCE_TOPIC: &str = "source.topic.id";
    /// Mirrored batches have lower leader epochs than this, and local leaders have at least this one.
    pub const FIRST_LOCAL_EPOCH: &str = "first.local.epoch";
    /// Why the topic has failed.
    pub const ERROR: &str = "error";
    /// Up to this time, the copy has missed no tombstone or marker. For a stopped topic, the time of the switch.
    pub const COMPLETE_MS: &str = "complete.ms";
    /// The number of partitions whose copy has started. From then on, skipped offsets are a hole.
    pub const STARTED: &str = "started";
    /// The lag at the switch.
    pub const LAG_MS: &str = "lag.ms";
    /// What a rewind may remove: the text of a [`Removes`](super::Removes).
    pub const REMOVES: &str = "removes";
    /// Precedes the value of [`REMOVES`] until the replicas of a tiered topic have those records on their disks.
    pub const AFTER_DOWNLOAD: &str = "after-download:";
    /// By partition: where the records end that both clusters have.
    pub const COMMON_ENDS: &str = "common.ends";
    /// By partition: the source's end offset, as far as it was known at the switch.
    pub const SOURCE_ENDS: &str = "source.ends";
    /// By partition: the number of transactions that the switch has aborted.
    pub const ABORTED: &str = "aborted";
    /// By partition: from where the source may have other records than the copy; -1 if it has not diverged.
    pub const DIVERGED_AT: &str = "diverged.at";
    /// The fingerprints of the source's groups that have offsets in the topic.
    pub const GROUPS: &str = "groups";
    /// Changes when the topic is resumed after a failure.
    pub const RESUMED: &str = "resumed";
    /// Set by a failover, until the source or an operator confirms the copied retention and compaction configs.
    pub const CLEANUP_SUSPENDED: &str = "cleanup.suspended";
    /// Precedes the name of a topic config. The value is the one that was last seen at the source.
    pub const COPIED_PREFIX: &str = "config.";
}

/// The state of a mirrored topic. Only a stopped one accepts writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TopicState {
    /// An existing topic is being truncated to the records that the source has too.
    Rewinding,
    /// The leaders fetch from the source, unless the mirror is paused.
    Mirroring,
    /// The copy cannot continue without an operator.
    Failed,
    /// The leaders abort open transactions and reset the producer state.
    Stopping,
    /// An ordinary topic. The state remains for a failback.
    Stopped,
}

impl TopicState {
    /// The stored name.
    pub fn name(self) -> &'static str {
        match self {
            TopicState::Rewinding => "rewinding",
            TopicState::Mirroring => "mirroring",
            TopicState::Failed => "failed",
            TopicState::Stopping => "stopping",
            TopicState::Stopped => "stopped",
        }
    }

    /// An unknown state counts as failed, which keeps the topic read-only.
    fn named(name: &str) -> TopicState {
        let known = [TopicState::Rewinding, TopicState::Mirroring, TopicState::Stopping, TopicState::Stopped];
        known.into_iter().find(|state| state.name() == name).unwrap_or(TopicState::Failed)
    }
}

/// What a rewind may remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Removes {
    /// The topic has no records that the source lacks.
    Nothing,
    /// The records after those that both clusters have.
    Tail,
    /// The whole logs, which are then copied again.
    All,
}

impl Removes {
    const ALL: [Removes; 3] = [Removes::Nothing, Removes::Tail, Removes::All];

    /// The stored text.
    pub const fn as_str(self) -> &'static str {
        match self {
            Removes::Nothing => "nothing",
            Removes::Tail => "tail",
            Removes::All => "all",
        }
    }

    /// The value with this stored text. `None` for any other text.
    pub fn parse(text: &str) -> Option<Removes> {
        Removes::ALL.into_iter().find(|known| known.as_str() == text)
    }
}

/// The stored state of a topic that is or was mirrored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirroredTopic(Arc<Configs>);

impl<'a> FromIterator<(&'a str, &'a str)> for MirroredTopic {
    fn from_iter<I: IntoIterator<Item = (&'a str, &'a str)>>(entries: I) -> MirroredTopic {
        MirroredTopic(Arc::new(entries.into_iter().map(|(key, value)| (key.into(), value.into())).collect()))
    }
}

impl MirroredTopic {
    /// All keys and values.
    pub fn entries(&self) -> &Configs {
        &self.0
    }

    /// One value; empty if it is not set.
    pub fn text(&self, key: &str) -> &str {
        self.0.get(key).map_or("", Str::as_str)
    }

    /// What the rewind may remove now. `None` if the value is unset or unknown, or still has [`key::AFTER_DOWNLOAD`].
    pub fn removes(&self) -> Option<Removes> {
        Removes::parse(self.text(key::REMOVES))
    }

    /// One value; -1 if it is not set.
    pub fn number(&self, key: &str) -> i64 {
        self.text(key).parse().unwrap_or(-1)
    }

    /// A topic config as it was last copied from the source; empty if it was not.
    pub fn copied_config(&self, name: &str) -> &str {
        self.text(&format!("{}{name}", key::COPIED_PREFIX))
    }

    /// See [`key::CLEANUP_SUSPENDED`]. The deletion of the mirror ends it too.
    pub fn is_cleanup_suspended(&self) -> bool {
        !self.text(key::CLEANUP_SUSPENDED).is_empty() && !self.mirror().is_empty()
    }

    /// The name of its mirror.
    pub fn mirror(&self) -> &str {
        self.text(key::MIRROR)
    }

    /// Its state.
    pub fn state(&self) -> TopicState {
        TopicState::named(self.text(key::STATE))
    }

    /// See [`key::SOURCE_TOPIC`].
    pub fn source_topic_id(&self) -> Uuid {
        self.text(key::SOURCE_TOPIC).parse().unwrap_or(Uuid::ZERO)
    }

    /// See [`key::FIRST_LOCAL_EPOCH`].
    pub fn first_local_epoch(&self) -> LeaderEpoch {
        self.text(key::FIRST_LOCAL_EPOCH).parse().unwrap_or(0)
    }

    /// A value that [`encode_offsets`] has stored, by partition.
    pub fn offsets(&self, key: &str) -> Vec<Offset> {
        // The keys are `key.0`, `key.1` and so on, up to the first one that is missing. The number of all keys is only
        // an upper bound.
        let values = (0..self.0.len()).map_while(|index| self.0.get(format!("{key}.{index}").as_str()));
        values.flat_map(|value| value.split(',')).map(|offset| offset.parse().unwrap_or(-1)).collect()
    }
}

/// The keys and values that store one number for each partition.
/// A value has a limited length, so the numbers are split over the keys `key.0`, `key.1` and so on.
pub fn encode_offsets(key: &str, offsets: &[Offset]) -> Vec<(String, String)> {
    let joined = |offsets: &[Offset]| offsets.iter().map(Offset::to_string).collect::<Vec<_>>().join(",");
    offsets
        .chunks(OFFSETS_PER_VALUE)
        .enumerate()
        .map(|(index, chunk)| (format!("{key}.{index}"), joined(chunk)))
        .collect()
}

/// The resource with a mirror's settings.
pub fn settings_resource(mirror: &str) -> ConfigResource {
    ConfigResource { kind: RESOURCE_TYPE, name: format!("{MIRROR_PREFIX}{mirror}").into() }
}

/// The resource whose keys are the ids of the ACLs that a mirror has created or adopted.
pub fn acls_resource(mirror: &str) -> ConfigResource {
    ConfigResource { kind: RESOURCE_TYPE, name: format!("acls:{mirror}").into() }
}

/// The resource with what a mirror stores about a group of its source.
pub fn group_resource(mirror: &str, group: &str) -> ConfigResource {
    ConfigResource { kind: RESOURCE_TYPE, name: format!("group:{mirror}:{group}").into() }
}

/// The resource with a topic's state.
#[inline]
pub fn topic_resource(topic: &str) -> ConfigResource {
    ConfigResource { kind: RESOURCE_TYPE, name: topic.into() }
}

impl ClusterImage {
    /// The names and the stored settings of all mirrors. The settings include secrets.
    pub fn mirrors(&self) -> impl Iterator<Item = (&str, &Arc<Configs>)> {
        // The resources are sorted, so those with the prefix are adjacent, and the empty name starts them.
        self.configs.iter_from(&settings_resource("")).map_while(|(resource, settings)| {
            Some((resource.name.strip_prefix(MIRROR_PREFIX).filter(|_| resource.kind == RESOURCE_TYPE)?, settings))
        })
    }

    /// The ids of the groups about which a mirror stores something, with that state.
    pub fn mirrored_groups(&self, mirror: &str) -> impl Iterator<Item = (&str, &Arc<Configs>)> {
        // The resource of the empty group id has the common prefix as its name, and sorts before the others.
        let first = group_resource(mirror, "");
        let resources = self.configs.iter_from(&group_resource(mirror, ""));
        resources.map_while(move |(resource, stored)| {
            Some((resource.name.strip_prefix(first.name.as_str()).filter(|_| resource.kind == RESOURCE_TYPE)?, stored))
        })
    }

    /// A mirror's version; 0 if it does not exist.
    pub fn mirror_version(&self, mirror: &str) -> i64 {
        self.config(&settings_resource(mirror), key::VERSION).and_then(|version| version.parse().ok()).unwrap_or(0)
    }

    /// The state of a topic that is or was mirrored.
    #[inline]
    pub fn mirrored_topic(&self, name: &str) -> Option<MirroredTopic> {
        let stored = self.configs.get(&topic_resource(name))?;
        let id = self.topic_id(name)?;
        // An Apache Kafka controller leaves the state of a deleted topic behind, so the state counts only if it is not
        // that of an earlier topic with this name.
        let is_same = stored.get(key::TOPIC_ID).is_none_or(|stored_id| stored_id.parse::<Uuid>().ok() == Some(id));
        is_same.then(|| MirroredTopic(stored.clone()))
    }

    /// The same, unless the topic is stopped.
    #[inline]
    pub fn read_only_topic(&self, name: &str) -> Option<MirroredTopic> {
        self.mirrored_topic(name).filter(|topic| topic.state() != TopicState::Stopped)
    }

    /// All topics that are or were mirrored, in the order of their names.
    pub fn mirrored_topics(&self) -> impl Iterator<Item = (&Arc<super::Topic>, MirroredTopic)> {
        let resources =
            self.configs.iter_from(&topic_resource("")).take_while(|(resource, _)| resource.kind == RESOURCE_TYPE);
        // The resources with a colon in their name match no topic, and so are skipped.
        resources.filter_map(|(resource, _)| Some((self.topic(&resource.name)?, self.mirrored_topic(&resource.name)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_rewind_removes_keeps_its_stored_text() {
        let texts = ["nothing", "tail", "all"];
        assert_eq!(Removes::ALL.map(Removes::as_str), texts);
        assert_eq!(texts.map(Removes::parse), Removes::ALL.map(Some));

        assert_eq!(Removes::parse("after-download:all"), None);
        assert_eq!(Removes::parse(""), None);
    }
}
