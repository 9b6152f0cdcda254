//! Deletes copied group offsets that the source has deleted. Otherwise the group would skip records after a switch.
//!
//! Each topic stores a fingerprint for each group that had offsets in it at the source. Only a group whose fingerprint
//! has disappeared is checked, so groups that exist only in this cluster are not affected.
//!
//! A switch ends the copying and makes a mirrored topic writable in this cluster.

use std::collections::{BTreeMap, BTreeSet};

use metadata::ClusterImage;
use metadata::image::mirror::{MirroredTopic, TopicState, key, settings_resource};
use types::{Offset, Str};

use super::gather::task;
use super::local::{DELETE, GROUPS};
use super::patterns::Patterns;
use super::share_groups::{self, DELETE_SHARES, LIST_SHARES};
use super::source::Source;
use super::source_groups::{self, SourceGroups};
use super::sync::same_topics;
use super::view::{View, of_topics};
use super::{Key, Mirrors, Result, unavailable};

/// The maximum number of fingerprints of one topic.
const MAX_GROUPS: usize = 10_000;
/// A fingerprint's low bits are a hash of the partitions, and the others a hash of the group id.
const PARTITION_BITS: i64 = 0xffff;

/// FNV-1a. The result is stored, so the function must not change.
pub(super) fn hash(bytes: impl Iterator<Item = u8>) -> i64 {
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)) as i64
}

fn group_bits(id: &str) -> i64 {
    hash(id.bytes()) & !PARTITION_BITS
}

/// The fingerprints of the source's consumer groups and share groups, by topic.
fn fingerprints(found: &SourceGroups) -> BTreeMap<Str, BTreeSet<i64>> {
    let mut by_topic: BTreeMap<Str, BTreeSet<i64>> = BTreeMap::new();
    for group in found.groups.iter().chain(&found.shares) {
        // The commits are sorted by topic, so each chunk has all of one topic.
        for commits in group.commits.chunk_by(|a, b| a.topic == b.topic) {
            let partitions = hash(commits.iter().flat_map(|commit| commit.partition.to_be_bytes())) & PARTITION_BITS;
            by_topic.entry(commits[0].topic.clone()).or_default().insert(group_bits(&group.group_id) | partitions);
        }
    }
    by_topic
}

/// The mirror that would copy a group's offsets again if they were deleted here: in this topic, or in any.
pub fn mirror_of_group(image: &ClusterImage, id: &str, topic: Option<&str>) -> Option<Str> {
    let bits = group_bits(id);
    let topics: Vec<MirroredTopic> = match topic {
        Some(name) => image.mirrored_topic(name).into_iter().collect(),
        None => image.mirrored_topics().map(|(_, topic)| topic).collect(),
    };
    let has_group = |topic: &MirroredTopic| {
        topic.offsets(key::GROUPS).iter().any(|fingerprint| fingerprint & !PARTITION_BITS == bits)
    };
    let mirrors: BTreeSet<&str> = topics.iter().filter(|topic| has_group(topic)).map(MirroredTopic::mirror).collect();
    // The fingerprints follow an exclusion only with the mirror's next round, so the setting is checked directly.
    let is_excluded = |mirror: &str| {
        let list = image.config(&settings_resource(mirror), "groups.exclude");
        list.and_then(|list| Patterns::parse("groups.exclude", list).ok()).is_some_and(|patterns| patterns.matches(id))
    };
    mirrors.into_iter().find(|mirror| !is_excluded(mirror)).map(Str::from)
}

impl Mirrors {
    /// Deletes the offsets whose fingerprints have disappeared, and stores the current fingerprints.
    /// `found` has the groups and offsets that were just read at the source. This runs before they are committed here,
    /// and adds its problems to `found`. `view` has the mirror's stored state, and `copied` has an entry for each
    /// partition that the mirror copies.
    pub(super) async fn follow_deleted_groups(
        &self,
        source: &mut Source,
        view: &mut View,
        copied: &BTreeMap<Key, Offset>,
        found: &mut SourceGroups,
    ) -> Result<()> {
        let mut by_topic = fingerprints(found);
        let mut changed = Vec::new();
        // `missing` has the topics in which a fingerprint has disappeared, by the hash of the group id.
        let mut missing: BTreeMap<i64, BTreeSet<Str>> = BTreeMap::new();
        // The groups of a topic that has been switched are this cluster's own, so only topics that are still copied
        // count.
        for topic in view.topics_in(TopicState::Mirroring) {
            // `offsets` decodes any stored list of numbers, here the topic's fingerprints.
            let stored = BTreeSet::from_iter(topic.stored.offsets(key::GROUPS));
            let mut current = by_topic.remove(&topic.image.name).unwrap_or_default();
            // `keys` are the topic's partitions. The groups of one that is not copied were not read, so their absence
            // means nothing.
            if !topic.keys().iter().all(|key| copied.contains_key(key)) {
                current.extend(&stored);
            }
            for fingerprint in stored.difference(&current) {
                missing.entry(fingerprint & !PARTITION_BITS).or_default().insert(topic.image.name.clone());
            }
            if stored != current {
                changed.push((topic, stored, current));
            }
        }

        // After a problem, a group may be missing only because it could not be read.
        if found.problems.is_empty()
            && !missing.is_empty()
            && let Err(error) = self.delete_missing(source, view, copied, &missing).await
        {
            found.problems.push(error.message);
        }

        let is_complete = found.problems.is_empty();
        let mut updates = Vec::new();
        for (topic, stored, mut current) in changed {
            // After a problem the old fingerprints stay, so that the next round checks them again.
            if !is_complete {
                current.extend(&stored);
            }
            if current.len() > MAX_GROUPS {
                let name = &topic.image.name;
                let problem = format!("topic {name} has over {MAX_GROUPS} groups to track: add some to groups.exclude");
                found.problems.push(problem.into());
            }
            let current: Vec<i64> = current.into_iter().take(MAX_GROUPS).collect();
            if !current.iter().eq(&stored) {
                updates.push(topic.update(topic.replace_offsets(key::GROUPS, &current)));
            }
        }

        // This stores the fingerprints in the topics' state.
        if updates.is_empty() { Ok(()) } else { self.update(view, of_topics(updates)).await }
    }

    /// Reads each suspected group again at the source, and deletes the copied offsets that the source lacks.
    /// `missing` has the topics to check, by the hash of the group id.
    async fn delete_missing(
        &self,
        source: &mut Source,
        view: &mut View,
        copied: &BTreeMap<Key, Offset>,
        missing: &BTreeMap<i64, BTreeSet<Str>>,
    ) -> Result<()> {
        // A hash does not reveal the group id, so the local groups are listed, each with the task that deletes its
        // offsets.
        let names = view.topics.keys().cloned().collect();
        let consumers = self.gather_from_coordinators(view, &task(view, GROUPS, names)).await?.group_ids;
        let mut groups: Vec<_> = consumers.into_iter().map(|id| (id, DELETE)).collect();
        if view.image.topic(types::SHARE_GROUP_STATE).is_some() {
            let shares = self.gather_from_coordinators(view, &task(view, LIST_SHARES, Vec::new())).await?.group_ids;
            groups.extend(shares.into_iter().map(|id| (id, DELETE_SHARES)));
        }

        for (id, kind) in groups {
            let Some(topics) = missing.get(&group_bits(&id)).filter(|_| source.settings.selects_group(&id)) else {
                continue;
            };
            let topics: Vec<Str> = topics.iter().cloned().collect();
            // Either branch returns the group's offsets, and the topics' metadata from after that read.
            let read = async {
                if kind == DELETE {
                    return source_groups::read_one(source, &id, &topics, copied).await;
                }
                let group = share_groups::read_one(source, &id, copied).await?;
                Ok((group, source.metadata(Some(&topics)).await?))
            };
            // The future is boxed to keep this function's own small.
            let read = Box::pin(read).await;
            let (group, described) = read.map_err(|error| unavailable(format!("group {id}: {}", error.message)))?;

            // The offsets of a deleted or hidden topic disappear too, but its copy must keep them. `same_topics` keeps
            // the source's topics of which this mirror has a copy.
            if same_topics(view, &described).len() < topics.len() {
                return Err(unavailable(format!("group {id}: the source no longer shows one of its topics")));
            }
            // For `DELETE` and `DELETE_SHARES`, the group's coordinator commits nothing. It deletes the copied offsets
            // that `group` lacks.
            if let Some(problem) = self.copy_offsets(view, kind, &topics, vec![group]).await?.problems.pop() {
                return Err(unavailable(problem));
            }
        }
        Ok(())
    }
}
