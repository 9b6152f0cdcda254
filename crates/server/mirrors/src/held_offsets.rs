//! The offsets of a Streams application or a share group (a queue) wait until the copy has what was written before
//! them: its changelogs, repartition topics or dead letters.
//!
//! Topics are copied independently. Offsets that overtook a changelog would make the application skip input that its
//! state lacks. So the coordinator reads the offsets, then the source's end offsets, and commits the former when the
//! copy's last stable offsets have reached the latter. They are not lowered to what has been copied, because they
//! belong together.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use metadata::image::mirror::TopicState;
use metadata::state::topics_of_group;
use tokio::time::Instant;
use types::{Offset, Str};
use wire::mirror_report::Replica;
use wire::mirror_task::{Commit, Group};

use super::Key;
use super::gather::Gathered;
use super::view::{LocalTopic, View};

/// A Streams application's output topics are unknown, so its offsets also wait for all other topics, but only this
/// long.
const MAX_OUTPUT_WAIT: Duration = Duration::from_secs(30);

/// A group's offsets at one moment, and the source's end offsets after it.
struct Reading {
    group: Group,
    ends: Arc<BTreeMap<Key, Offset>>,
    at: Instant,
    /// The offsets also wait for all other topics, which may have the application's output.
    awaits_output: bool,
}

/// One reading for each group. It stays until it is committed, so the offsets advance at any steady lag.
#[derive(Default)]
pub(super) struct Waiting(BTreeMap<Str, Reading>);

/// The mirrored topics with this group's state, until they are switched.
pub(super) fn state_topics<'v>(view: &'v View, id: &str) -> Vec<&'v LocalTopic> {
    let mirrored = topics_of_group(&view.image, id).into_iter().filter_map(|name| view.topics.get(&name));
    mirrored.filter(|topic| topic.stored.state() != TopicState::Stopped).collect()
}

impl Waiting {
    /// When the oldest offsets that still wait were read.
    pub(super) fn since(&self) -> Option<Instant> {
        self.0.values().map(|reading| reading.at).min()
    }

    /// Returns the groups with the offsets to commit. A group whose offsets must wait is returned without any.
    ///
    /// The arguments were read in this order: the source's `groups` with their committed offsets, the source's end
    /// offsets `ends`, and `status`, which has the reports of the leaders in this cluster. `view` is the mirror's
    /// metadata.
    pub(super) fn release(
        &mut self,
        view: &View,
        groups: Vec<Group>,
        (ends, status): &(Arc<BTreeMap<Key, Offset>>, Gathered),
    ) -> Vec<Group> {
        // The readings of groups that are no longer among `groups` are dropped with `before`.
        let mut before = std::mem::take(&mut self.0);
        let mut released = Vec::new();
        for group in groups {
            let id = group.group_id.clone();
            // The internal topics of a Streams application start with its group id. A queue has only a dead letter
            // topic.
            let is_of_streams =
                state_topics(view, &id).iter().any(|topic| topic.image.name.starts_with(&format!("{id}-")));
            // A promotion, which ends the mirroring and makes the topics writable here, has copied the final offsets of
            // a group without members, and no earlier reading may replace them. So only a group with members at the
            // source (`is_active`) waits for its output.
            let awaits_output = is_of_streams && group.is_active;
            let latest = Reading { group, ends: ends.clone(), at: tasks::now(), awaits_output };
            if latest.is_copied(view, ends, status) {
                released.push(latest.into_group());
                continue;
            }

            // Offsets that the source has deleted meanwhile must not return.
            let earlier =
                before.remove(&id).filter(|earlier| earlier.group.commits.iter().all(|commit| latest.has(commit)));
            // The earlier reading stays until the copy has reached it, because a copy that always lags would never
            // reach the latest one. That then takes its place.
            let waiting = match earlier {
                Some(earlier) if earlier.is_copied(view, ends, status) => {
                    released.push(earlier.into_group());
                    latest
                }
                earlier => {
                    released.push(Group { commits: Vec::new(), ..latest.group.clone() });
                    earlier.unwrap_or(latest)
                }
            };
            self.0.insert(id, waiting);
        }
        released
    }
}

impl Reading {
    /// Whether this reading has an offset in the commit's partition. The commits are sorted.
    fn has(&self, commit: &Commit) -> bool {
        self.group
            .commits
            .binary_search_by_key(&(&commit.topic, commit.partition), |own| (&own.topic, own.partition))
            .is_ok()
    }

    /// Whether the copy has everything that the source had at this reading, so that its offsets may be committed.
    fn is_copied(&self, view: &View, latest_ends: &BTreeMap<Key, Offset>, status: &Gathered) -> bool {
        // A later end offset stands in for one that could not be read, or that the source has truncated.
        let end = |key: &Key| [&*self.ends, latest_ends].iter().filter_map(|ends| ends.get(key).copied()).min();
        // Until a leader has compared its last batch with the source, the source's offsets may refer to other records.
        // Its `source_end_offset` is negative until then.
        let leader = |key: &Key| -> Option<&Replica> {
            status.leaders.get(key).filter(|leader| leader.source_end_offset >= 0 && leader.error.is_empty())
        };
        // The marker of a committed transaction can follow its offsets, and a failover would abort it. So the last
        // stable offset must reach the end, and not only the high watermark.
        let is_stable =
            |key: &Key| end(key).zip(leader(key)).is_some_and(|(end, replica)| replica.last_stable_offset >= end);
        // The copy must also have the records that the group has consumed.
        let has_input = |commit: &Commit| {
            let key = (commit.topic.clone(), commit.partition);
            leader(&key).is_some_and(|own| own.high_watermark >= commit.offset.min(end(&key).unwrap_or(Offset::MAX)))
        };

        let awaits_output = self.awaits_output && tasks::now() < self.at + MAX_OUTPUT_WAIT;
        self.group.commits.iter().all(has_input)
            && state_topics(view, &self.group.group_id)
                .into_iter()
                .flat_map(LocalTopic::keys)
                .all(|key| is_stable(&key))
            && (!awaits_output || self.ends.keys().all(is_stable))
    }

    /// The group, with no offset beyond the source's end offsets.
    fn into_group(mut self) -> Group {
        for commit in &mut self.group.commits {
            commit.offset = self
                .ends
                .get(&(commit.topic.clone(), commit.partition))
                .map_or(commit.offset, |end| commit.offset.min(*end));
        }
        self.group
    }
}
