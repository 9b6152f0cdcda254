//! Remembers the topics that have left a mirror which continues. Such a topic belongs to this cluster, so the mirror
//! must not add it again after its deletion. The names are in the mirror's own state, because a topic's is deleted with
//! it.

use metadata::image::mirror::TopicState;
use wire::mirror_update::Setting;

use super::rejoin::is_rehearsal;
use super::view::{LocalTopic, MirrorState, View, setting};

/// Precedes a topic's name.
pub(super) const PREFIX: &str = "state.switched.";

pub(super) fn contains(view: &View, topic: &str) -> bool {
    view.stored.contains_key(format!("{PREFIX}{topic}").as_str())
}

pub(super) fn entry_for(topic: &LocalTopic) -> Setting {
    setting(&format!("{PREFIX}{}", topic.image.name), Some("true"))
}

/// The entries that are missing, as after a switch by an earlier version.
/// A rehearsed topic is going to return, and a stopped mirror adds no topics, so neither needs an entry.
pub(super) fn missing_entries(view: &View) -> Vec<Setting> {
    let is_switched = |topic: &&LocalTopic| matches!(topic.stored.state(), TopicState::Stopping | TopicState::Stopped);
    let topics = view.topics.values().filter(|_| view.state() != MirrorState::Stopped).filter(is_switched);
    topics.filter(|topic| !is_rehearsal(&topic.stored) && !contains(view, &topic.image.name)).map(entry_for).collect()
}
