//! One mirror in one metadata image, and the parts of its updates. A *mirror* copies topics from another cluster, and
//! the *image* is this cluster's metadata at one offset of the metadata log.

use std::collections::BTreeMap;
use std::sync::Arc;

use metadata::ClusterImage;
use metadata::image::mirror::{MirroredTopic, TopicState, encode_offsets, key, settings_resource};
use metadata::image::{Configs, Topic};
use types::{Offset, Str};
use wire::MirrorUpdate;
use wire::mirror_update::{Entry, Setting, Topic as TopicUpdate};

use super::Key;

/// The state of a mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MirrorState {
    Active,
    Paused,
    /// It adds no more topics, and has switched all that it has: it has ended their copying, and made them writable.
    Stopped,
    /// The mirror does not exist, or has a state of a later version.
    Unknown,
}

impl MirrorState {
    /// The state with this stored name.
    pub(super) fn named(name: &str) -> MirrorState {
        match name {
            ACTIVE => MirrorState::Active,
            PAUSED => MirrorState::Paused,
            STOPPED => MirrorState::Stopped,
            _ => MirrorState::Unknown,
        }
    }
}

/// The stored names of a mirror's states.
pub(super) const ACTIVE: &str = "active";
pub(super) const PAUSED: &str = "paused";
pub(super) const STOPPED: &str = "stopped";

/// The key of the time at which an existing topic finished rewinding. Older group offsets are from before the mirror.
pub(super) const REWOUND_MS: &str = "rewound.ms";
/// The keys of the times at which a topic failed, and at which a mirror was paused.
pub(super) const FAILED_MS: &str = "failed.ms";
pub(super) const PAUSED_MS: &str = "state.paused.ms";

/// Cheaper than building a [`View`], which lists the mirror's topics.
pub(super) fn is_paused(image: &ClusterImage, name: &str) -> bool {
    image
        .config(&settings_resource(name), key::STATE)
        .is_some_and(|state| MirrorState::named(state.as_str()) == MirrorState::Paused)
}

/// A mirror. One that does not exist has version 0.
pub(super) struct View {
    pub(super) image: Arc<ClusterImage>,
    pub(super) name: Str,
    /// The controller applies an update only if the mirror still has this version.
    pub(super) version: i64,
    /// The mirror's settings and its own state, as keys and values in the metadata log.
    pub(super) stored: Arc<Configs>,
    pub(super) topics: BTreeMap<Str, LocalTopic>,
}

/// A topic of a mirror.
#[derive(Clone)]
pub(super) struct LocalTopic {
    /// The topic's metadata in this cluster.
    pub(super) image: Arc<Topic>,
    /// The state that the mirror has stored for the topic.
    pub(super) stored: MirroredTopic,
}

impl View {
    /// Collects the settings and the topics of the mirror `name`. Both are empty if the image has nothing under that
    /// name.
    pub(super) fn of(image: Arc<ClusterImage>, name: &str) -> View {
        let own = image.mirrored_topics().filter(|(_, stored)| stored.mirror() == name);
        View {
            topics: own
                .map(|(topic, stored)| (topic.name.clone(), LocalTopic { image: topic.clone(), stored }))
                .collect(),
            stored: image.configs_of(&settings_resource(name)).cloned().unwrap_or_default(),
            version: image.mirror_version(name),
            name: name.into(),
            image,
        }
    }

    pub(super) fn state(&self) -> MirrorState {
        MirrorState::named(self.state_name())
    }

    /// The stored text, which a response shows and an update keeps even if this version does not know it.
    pub(super) fn state_name(&self) -> &str {
        self.stored.get(key::STATE).map_or("", Str::as_str)
    }

    pub(super) fn topics_in(&self, state: TopicState) -> Vec<LocalTopic> {
        self.topics.values().filter(|topic| topic.stored.state() == state).cloned().collect()
    }
}

impl LocalTopic {
    pub(super) fn keys(&self) -> Vec<Key> {
        self.image.partitions.keys().map(|number| (self.image.name.clone(), *number)).collect()
    }

    /// Builds an update of this topic's stored state. Nothing changes until it is sent to the controller.
    pub(super) fn update(&self, entries: Vec<Entry>) -> TopicUpdate {
        TopicUpdate { name: self.image.name.clone(), topic_id: self.image.id, entries, ..TopicUpdate::default() }
    }

    /// The entries that replace a stored list of numbers with one that may be shorter.
    pub(super) fn replace_offsets(&self, name: &str, offsets: &[Offset]) -> Vec<Entry> {
        let mut entries = offset_entries(name, offsets);
        // A list is spread over several keys. Those that the new list does not need are removed.
        let before = encode_offsets(name, &self.stored.offsets(name));
        entries.extend(before.iter().skip(entries.len()).map(|(name, _)| removal(name)));
        entries
    }

    /// The update that stores these entries, and moves the topic to another state.
    /// The state comes last, so that it is never visible without the other entries.
    pub(super) fn enter(&self, state: TopicState, mut entries: Vec<Entry>) -> TopicUpdate {
        entries.push(entry(key::STATE, state.name()));
        self.update(entries)
    }

    /// The entry that makes the controller start a new leader epoch in every partition. A replica attempts the
    /// truncation of a rewinding topic once in each epoch.
    pub(super) fn next_epoch(&self) -> Entry {
        let epochs = self.image.partitions.values().map(|partition| partition.leader_epoch);
        entry(key::FIRST_LOCAL_EPOCH, epochs.fold(self.stored.first_local_epoch(), i32::max).saturating_add(1))
    }

    pub(super) fn fail(&self, reason: &str, now_ms: i64) -> TopicUpdate {
        self.enter(TopicState::Failed, vec![entry(key::ERROR, reason), entry(FAILED_MS, now_ms)])
    }
}

pub(super) fn names_of(topics: &[LocalTopic]) -> Vec<Str> {
    topics.iter().map(|topic| topic.image.name.clone()).collect()
}

pub(super) fn entry(name: &str, value: impl ToString) -> Entry {
    Entry { name: name.into(), value: Some(value.to_string().into()), ..Entry::default() }
}

pub(super) fn removal(name: &str) -> Entry {
    Entry { name: name.into(), value: None, ..Entry::default() }
}

pub(super) fn offset_entries(name: &str, offsets: &[Offset]) -> Vec<Entry> {
    encode_offsets(name, offsets).into_iter().map(|(name, value)| entry(&name, value)).collect()
}

/// A change of a key of the mirror itself. `None` removes the key.
pub(super) fn setting(name: &str, value: Option<&str>) -> Setting {
    Setting { name: name.into(), value: value.map(Str::from), ..Setting::default() }
}

pub(super) fn of_topics(topics: Vec<TopicUpdate>) -> MirrorUpdate {
    MirrorUpdate { topics, ..MirrorUpdate::default() }
}
