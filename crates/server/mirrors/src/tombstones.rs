//! How long the source keeps tombstones. A `delete.retention.ms` that it had earlier counts until the copy has all
//! records of that time.

use metadata::image::Configs;
use metadata::image::mirror::{MirroredTopic, TopicState, key};
use types::{Str, TimestampMs};
use wire::mirror_update::Entry;

use super::source::Source;
use super::view::{MirrorState, View, entry, names_of, of_topics, removal};
use super::{Mirrors, Result, configs};

/// The value that was last seen at the source, if it has ever changed. It is `none` without compaction.
const LAST_MS: &str = "tombstones.last.ms";
/// The lowest of the earlier values that still count, and the time of the last change.
const EARLIER_MS: &str = "tombstones.earlier.ms";
const CHANGED_MS: &str = "tombstones.changed.ms";
/// The progress of a compacted topic is stored at most this often.
const MIN_CHECKPOINT_MS: i64 = 10_000;

/// The tombstone retention, given a function that looks up configs; `None` if the topic is not compacted.
fn parse<'a>(config: impl Fn(&str) -> &'a str) -> Option<i64> {
    config("cleanup.policy").contains("compact").then(|| millis(config("delete.retention.ms")).unwrap_or(i64::MAX))
}

/// Parses a retention. Earlier versions stored another vendor's -1, which means for ever. `None` for a text that is no
/// number, such as `none`.
fn millis(text: &str) -> Option<i64> {
    text.parse().ok().map(|ms| if ms < 0 { i64::MAX } else { ms })
}

/// `None` for a topic that is not compacted.
pub(super) fn configured_ms(configs: &Configs) -> Option<i64> {
    parse(|name| configs.get(name).map_or("", Str::as_str))
}

/// The source's tombstone retention as it was last seen. Until it changes, that is the copied config.
fn last_ms(stored: &MirroredTopic) -> Option<i64> {
    match stored.text(LAST_MS) {
        "" => parse(|name| stored.copied_config(name)),
        last => millis(last),
    }
}

/// The shortest retention of the tombstones that may not have been copied yet.
pub(super) fn retention_ms(stored: &MirroredTopic) -> Option<i64> {
    last_ms(stored).into_iter().chain(millis(stored.text(EARLIER_MS))).min()
}

/// The entries that record a change at the source. The configs were read before `now_ms`.
pub(super) fn observe(stored: &MirroredTopic, configs: &Configs, now_ms: TimestampMs) -> Vec<Entry> {
    let current = configured_ms(configs);
    let text = |ms: Option<i64>| ms.map_or("none".to_owned(), |ms| ms.to_string());
    if current == last_ms(stored) {
        return Vec::new();
    }
    vec![entry(CHANGED_MS, now_ms), entry(EARLIER_MS, text(retention_ms(stored))), entry(LAST_MS, text(current))]
}

/// The entries that store up to which time the copy is complete, if that is due.
/// `complete_ms` is the time up to which the copy has missed no tombstone.
pub(super) fn checkpoint(stored: &MirroredTopic, complete_ms: TimestampMs) -> Option<Vec<Entry>> {
    let progress = entry(key::COMPLETE_MS, complete_ms);
    // The copy has passed the last change, so the earlier values stop counting. A time that is not set is -1.
    if (0..complete_ms).contains(&stored.number(CHANGED_MS)) {
        return Some(vec![progress, removal(EARLIER_MS), removal(CHANGED_MS)]);
    }
    // A new leader starts from the stored time, so that must stay well within the retention. A topic that is not
    // compacted needs no checkpoint.
    let is_due = complete_ms - stored.number(key::COMPLETE_MS) > MIN_CHECKPOINT_MS.max(retention_ms(stored)? / 4);
    is_due.then(|| vec![progress])
}

impl Mirrors {
    /// Records the changes of the source's tombstone retention for the topics whose configs the mirror does not copy at
    /// present: those that have failed or are rewinding, and all mirroring ones unless the mirror is active, as
    /// during a pause. For the others, the copy of their configs records the changes. A rewinding topic is being
    /// truncated to the records that the source has too.
    ///
    /// `view` is the mirror in a snapshot of the metadata, and a topic's `stored` has the mirror's key-value entries
    /// for it. `update` sends the changed entries to the controller.
    pub(super) async fn watch_tombstones(&self, source: &mut Source, view: &mut View) -> Result<()> {
        let mut topics = [TopicState::Failed, TopicState::Rewinding].map(|state| view.topics_in(state)).concat();
        if view.state() != MirrorState::Active {
            topics.extend(view.topics_in(TopicState::Mirroring));
        }
        let found = configs::read(source, &names_of(&topics)).await?;
        let mut updates = Vec::new();
        for topic in topics {
            let Some(Ok(configs)) = found.get(&topic.image.name) else { continue };
            updates.push(topic.update(observe(&topic.stored, configs, self.now_ms())));
        }
        updates.retain(|update| !update.entries.is_empty());
        if updates.is_empty() { Ok(()) } else { self.update(view, of_topics(updates)).await }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn negative_retention_that_an_earlier_version_stored_means_for_ever() {
        let stored = [("config.cleanup.policy", "compact"), ("config.delete.retention.ms", "-1"), (EARLIER_MS, "-1")];
        assert_eq!(retention_ms(&MirroredTopic::from_iter(stored)), Some(i64::MAX));
    }
}
