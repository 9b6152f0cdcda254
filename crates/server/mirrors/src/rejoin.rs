//! Switched topics return to their mirror, as after the rehearsal of a failover. Each is truncated to the offsets at
//! which its copy ended, so only the source's newer records are copied.
//!
//! A switch ends the copying and makes a topic writable, and a rehearsal is a trial switch. A rewind is the truncation
//! with which an existing topic joins a mirror. It normally saves the removed records on the disk first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use metadata::ConfigResource;
use metadata::image::Configs;
use metadata::image::mirror::{MirroredTopic, TopicState, key};
use types::{Offset, Str};
use wire::MirrorRequest;
use wire::mirror_update::Topic as TopicUpdate;

use super::copy::check_identity;
use super::discard::REHEARSAL_MS;
use super::gather::Gathered;
use super::patterns::Patterns;
use super::source::{Source, SourceTopics};
use super::view::{LocalTopic, MirrorState, REWOUND_MS, View, entry, offset_entries};
use super::{Key, Result, configs, invalid, switched};

/// The key that marks a topic whose failover is a rehearsal.
pub(super) const REHEARSAL: &str = "rehearsal";
/// The key of the log start offsets at the switch, by partition.
pub(super) const START_OFFSETS: &str = "start.offsets";
/// The key of the log end offsets up to which a rewind saves nothing, by partition.
pub(super) const DISCARDED_ENDS: &str = "discarded.ends";
/// The prefixes of the keys that describe the copied records, and so remain true.
const KEPT_KEYS: [&str; 3] = ["gaps.", "skipped", "tombstones."];

/// Whether the topic was switched in a rehearsal that has not ended.
/// A rehearsal keeps compaction suspended, so that its writes replace no copied value.
pub fn is_rehearsal(stored: &MirroredTopic) -> bool {
    !stored.text(REHEARSAL).is_empty() && stored.is_cleanup_suspended()
}

/// Rejects the rehearsal of a topic that could not return.
pub(super) fn check_rehearsable(topic: &LocalTopic) -> Result<()> {
    if topic.stored.state() == TopicState::Mirroring {
        return Ok(());
    }
    let name = &topic.image.name;
    let state = topic.stored.state().name();
    Err(invalid(format!("topic {name} is {state}, so it could not rejoin: name the other topics with --topics")))
}

/// Removes the request's topics from the view, so that a plan adds them again. Returns their names.
/// Without `--topics`, these are the rehearsed topics or, if there are none, all topics of a stopped mirror.
pub(super) fn release(view: &mut View, request: &MirrorRequest) -> Result<BTreeSet<Str>> {
    let stopped = view.topics_in(TopicState::Stopped);
    let rehearsed = stopped.iter().filter(|topic| is_rehearsal(&topic.stored));
    let mut names: BTreeSet<Str> = rehearsed.map(|topic| topic.image.name.clone()).collect();
    let all = stopped.iter().map(|topic| topic.image.name.clone());
    if !request.topics.is_empty() {
        let patterns = Patterns::parse("--topics", &request.topics)?;
        // The mirror remembers switched topics under `switched::PREFIX`, also after their deletion. Those can rejoin
        // too.
        let deleted = view.stored.keys().filter_map(|key| key.strip_prefix(switched::PREFIX)).map(Str::from);
        let deleted = deleted.filter(|name| !view.topics.contains_key(name));
        names = all.chain(deleted).filter(|name| patterns.matches(name)).collect();
    } else if names.is_empty() && view.state() == MirrorState::Stopped {
        names = all.collect();
    }

    // A stopped mirror without topics can still continue, so an empty selection is no error for it.
    if names.is_empty() && (view.state() != MirrorState::Stopped || !request.topics.is_empty()) {
        let mirror = &view.name;
        return Err(invalid(format!("no topic rejoins mirror {mirror}: name topics that were switched with --topics")));
    }

    view.topics.retain(|name, _| !names.contains(name));
    let mut stored = Configs::clone(&view.stored);
    stored.retain(|key, _| key.strip_prefix(switched::PREFIX).is_none_or(|name| !names.contains(name)));
    view.stored = Arc::new(stored);
    Ok(names)
}

/// A topic here that was a copy of the source's until its switch.
pub(super) struct FormerCopy {
    pub(super) topic: LocalTopic,
    /// The number of offsets that were written after the switch's markers, in all partitions.
    pub(super) written: i64,
    log_ends: Vec<Offset>,
    /// A deletion here has removed records that the source still has.
    lacks_start: bool,
}

impl FormerCopy {
    /// Returns the topic if it was switched from this very topic of this source, and has not diverged from it. A copy
    /// has diverged if the source may have other records at its offsets. `view` is the mirror's state in this cluster's
    /// metadata, `status` has the reports of the leaders here, and `source_starts` the source's log start offsets.
    pub(super) fn find(
        view: &View,
        name: &Str,
        (source, topics): (&Source, &SourceTopics),
        status: &Gathered,
        source_starts: &BTreeMap<Key, Offset>,
    ) -> Option<FormerCopy> {
        // `check_identity` fails unless the source still has the topic that was copied. `DIVERGED_AT` is -1 for each
        // partition that has not diverged.
        let stored = view.image.mirrored_topic(name).filter(|stored| {
            stored.state() == TopicState::Stopped
                && stored.text(key::SOURCE_CLUSTER) == source.cluster_id.as_str()
                && check_identity(topics.get(name), stored.source_topic_id()).is_ok()
                && stored.offsets(key::DIVERGED_AT).iter().all(|offset| *offset < 0)
        })?;
        // By partition, as of the switch: the end of the copied records, the number of transactions that the switch has
        // aborted, and the log start offset.
        let [ends, aborted, starts] = [key::COMMON_ENDS, key::ABORTED, START_OFFSETS].map(|key| stored.offsets(key));
        let topic = LocalTopic { image: view.image.topic(name)?.clone(), stored };
        let mut copy = FormerCopy { topic, written: 0, log_ends: Vec::new(), lacks_start: false };

        for (index, key) in copy.topic.keys().into_iter().enumerate() {
            // A partition whose leader has not reported counts as empty.
            let (log_start, log_end) =
                status.leaders.get(&key).map_or((0, 0), |leader| (leader.log_start_offset, leader.log_end_offset));
            let end = ends.get(index).copied().unwrap_or(0);
            // A switch appends one marker for each transaction that it aborts, and a last one that resets the
            // producers. None are counted for a partition that had no records.
            let markers = if end > 0 { aborted.get(index).unwrap_or(&0) + 1 } else { 0 };
            // The log may start where it did at the switch, or where the source's does now. Earlier versions stored no
            // start offsets, and any start up to the end of the copied records is then accepted.
            let allowed_start =
                starts.get(index).map_or(end, |start| *start.max(source_starts.get(&key).unwrap_or(&0)));
            copy.written += (log_end - end - markers).max(0);
            // Only the deletion of copied records counts, so the allowed start is at most their end.
            copy.lacks_start |= log_start > allowed_start.min(end);
            copy.log_ends.push(log_end);
        }
        Some(copy)
    }

    /// Of two switches between the same topics, the later one has the higher offsets.
    /// Returns true if this cluster's switch is later than `other`, which the source has recorded.
    pub(super) fn is_later_than(&self, other: &wire::mirror_response::Topic) -> bool {
        let own: i64 = self.topic.stored.offsets(key::COMMON_ENDS).iter().sum();
        own > other.partitions.iter().map(|partition| partition.end_offset).sum()
    }

    /// Whether the topic still has every copied record that the source may have.
    pub(super) fn is_intact(&self, is_compacted: bool) -> bool {
        let stored = &self.topic.stored;
        let has_aborted = stored.offsets(key::ABORTED).iter().any(|count| *count > 0);
        // Compaction may have removed copied values in favour of later writes, or because the switch aborted them.
        let may_have_compacted = is_compacted && !stored.is_cleanup_suspended() && (self.written > 0 || has_aborted);
        !self.lacks_start && !may_have_compacted
    }

    /// Adds what the topic knows from before its switch.
    /// `is_excluded` selects the configs that the mirror does not copy.
    pub(super) fn carry_over(&self, view: &View, update: &mut TopicUpdate, is_excluded: impl Fn(&str) -> bool) {
        let stored = &self.topic.stored;
        let kept = stored.entries().iter().filter(|(name, _)| KEPT_KEYS.iter().any(|start| name.starts_with(start)));
        let mut entries: Vec<_> = kept.map(|(name, value)| entry(name, value)).collect();
        // The rewind saves nothing that a rehearsal wrote, and nothing if it removes only the switch's markers.
        if is_rehearsal(stored) {
            entries.extend(offset_entries(DISCARDED_ENDS, &vec![Offset::MAX; self.log_ends.len()]));
            // After the rewind, the coordinator needs these times to discard the groups' progress in the rehearsal.
            let times = [REHEARSAL_MS, REWOUND_MS].into_iter().filter(|name| stored.number(name) >= 0);
            entries.extend(times.map(|name| entry(name, stored.number(name))));
        } else if self.written == 0 {
            entries.extend(offset_entries(DISCARDED_ENDS, &self.log_ends));
        }
        // These entries go first, because the topic's new state must not become visible without them.
        update.entries.splice(0..0, entries);

        // For a stopped topic, `COMPLETE_MS` is the time of the switch. The copy was complete up to that time minus its
        // lag. If the lag is unknown, nothing is assumed.
        let lag_ms = stored.number(key::LAG_MS);
        update
            .entries
            .push(entry(key::COMPLETE_MS, if lag_ms < 0 { 0 } else { stored.number(key::COMPLETE_MS) - lag_ms }));

        // A config that was changed here stays, and one that the source has removed goes. The entries under
        // `COPIED_PREFIX` have the values that were last seen at the source, so a config that differs was changed here.
        let resource = ConfigResource::topic(&update.name);
        let is_copy = |name: &str| {
            view.image.config(&resource, name) == stored.entries().get(format!("{}{name}", key::COPIED_PREFIX).as_str())
        };
        for name in stored.entries().keys().filter_map(|key| key.strip_prefix(key::COPIED_PREFIX)) {
            if !is_excluded(name) && update.configs.iter().all(|config| config.name != name) {
                update.configs.push(configs::config(name, None));
            }
        }
        update.configs.retain(|config| is_copy(&config.name));
    }
}
