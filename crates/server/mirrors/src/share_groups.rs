//! Copies the start offsets of share groups. Records that were finished beyond a start offset are delivered again.
//!
//! The mirror's coordinator reads them at the source and limits them to the copied records. Each group's coordinator
//! compares them with its own and with its last copy, and takes them unless the group has moved to this cluster.
//!
//! To carry a start offset is to copy it. The coordinator remembers the carried offset for one generation, which
//! changes when the topic joins a mirror again. A switch ends the copying, and a promotion is a planned switch. A topic
//! fails back if it returns to the cluster that was its source earlier.

use std::collections::{BTreeMap, BTreeSet};

use groups::{CarriedOffsets, Command, DeleteGroups, ShareCommand, ShareGroup};
use metadata::ClusterImage;
use replica_manager::peers::Address;
use types::{ErrorCode, Offset, SHARE_GROUP_STATE, SharedSort, Str, Uuid};
use wire::describe_share_group_offsets_response::Group as Described;
use wire::mirror_task::{Commit, Group};
use wire::{DescribeShareGroupOffsetsRequest, MirrorReport, MirrorTask, describe_share_group_offsets_request};

use super::gather::Gathered;
use super::offsets::{fails_back, override_note};
use super::source::{self, Source};
use super::source_groups::{GROUP_RIGHT, SourceGroups, commit, find_coordinator};
use super::view::{REWOUND_MS, View, of_topics};
use super::{Key, Mirrors, Result};

/// The task that takes the source's start offsets.
pub(super) const CARRY: &str = "carry-share-offsets";
/// The same for a promotion. It reports the offsets that are not taken.
pub(super) const CARRY_FINAL: &str = "carry-share-offsets-final";
/// The task that lists the share groups.
pub(super) const LIST_SHARES: &str = "list-share-groups";
/// The task that deletes the copied start offsets in those of its topics in which the source has none.
pub(super) const DELETE_SHARES: &str = "delete-share-offsets";
const GROUPS_AT_ONCE: usize = 50;
/// The metadata of a start offset that cannot be taken yet, because the copy lacks its records or dead letters.
const WAITING: Str = Str::from_static("waiting");

/// What a group's coordinator has done with the source's start offsets.
#[derive(Default)]
struct Outcome {
    /// A topic in which the group keeps another offset than the source's, and whether a reset is the reason.
    kept: Option<(Str, bool)>,
    /// The source's start offset in a partition in which the group keeps a higher one.
    ahead: Option<Commit>,
    /// A partition still waits for its first copy.
    is_incomplete: bool,
    /// Set if a failback has replaced an offset that a client had changed here.
    note: Option<Str>,
}

/// The command that must precede an operator's reset of these start offsets, if a topic is mirrored. Only a carried
/// topic records the reset, and the first copy would otherwise replace it.
pub fn prepare_share_reset(image: &ClusterImage, offsets: &BTreeMap<(Uuid, i32), Offset>) -> Option<ShareCommand> {
    let mut carried = CarriedOffsets::new();
    for (&(id, number), &offset) in offsets {
        // `read_only_topic` returns the stored mirror state of a topic that is being mirrored.
        let Some(stored) = image.topic_by_id(id).and_then(|topic| image.read_only_topic(&topic.name)) else { continue };
        let topic = carried.entry(id).or_default();
        // The generation is the time at which the topic finished rewinding for this mirror.
        topic.generation = stored.number(REWOUND_MS);
        topic.offsets.insert(number, offset.max(0));
    }
    (!carried.is_empty()).then_some(ShareCommand::CarryOffsets(carried))
}

/// Adds the start offsets that were read but not released, marked with `WAITING`. An offset is released once the copy
/// has its records and dead letters. Without any offset, a group would start at the end after a failover.
pub(super) fn add_waiting(released: &mut [Group], read: &[Group]) {
    let read: BTreeMap<&Str, &Group> = read.iter().map(|group| (&group.group_id, group)).collect();
    for group in released {
        let Some(read) = read.get(&group.group_id) else { continue };
        let present: BTreeSet<Key> =
            group.commits.iter().map(|commit| (commit.topic.clone(), commit.partition)).collect();
        let waiting = read.commits.iter().filter(|commit| !present.contains(&(commit.topic.clone(), commit.partition)));
        group.commits.extend(waiting.map(|commit| Commit { metadata: WAITING, ..commit.clone() }));
    }
}

/// Adds the start offsets to the share groups that this broker of the source has listed.
/// The groups and their problems go into `found`. Only the partitions in `ends` count, and no offset exceeds its end.
pub(super) async fn read(
    source: &mut Source,
    address: &Address,
    listed: Vec<Group>,
    ends: &BTreeMap<Key, Offset>,
    found: &mut SourceGroups,
) -> Result<()> {
    for groups in listed.chunks(GROUPS_AT_ONCE) {
        let asked = groups.iter().map(|group| describe_share_group_offsets_request::Group {
            group_id: group.group_id.clone(),
            // `None` requests all topics of the group.
            topics: None,
            ..Default::default()
        });
        let request = DescribeShareGroupOffsetsRequest { groups: asked.collect(), ..Default::default() };
        let response = source.ask(address, &request).await.map_err(|error| match error.code {
            ErrorCode::UnsupportedVersion => super::invalid(format!(
                "the source does not report the offsets of share group {}: add it to groups.exclude",
                groups[0].group_id
            )),
            _ => error,
        })?;

        for group in groups {
            let described = response.groups.iter().find(|described| described.group_id == group.group_id);
            let described = described.ok_or_else(|| super::unavailable("the source did not return its offsets"));
            match described.and_then(|described| start_offsets(described, ends)) {
                Ok(commits) => found.shares.push(Group { commits, ..group.clone() }),
                Err(error) => found.problems.push(format!("group {}: {}", group.group_id, error.message).into()),
            }
        }
    }
    Ok(())
}

/// Reads one share group from its coordinator. A group that does not exist has no offsets.
pub(super) async fn read_one(source: &mut Source, id: &Str, ends: &BTreeMap<Key, Offset>) -> Result<Group> {
    let address = find_coordinator(source, id).await?;
    let mut found = SourceGroups::default();
    read(source, &address, vec![Group { group_id: id.clone(), ..Group::default() }], ends, &mut found).await?;
    found.shares.pop().ok_or_else(|| super::unavailable(found.problems.pop().unwrap_or_default()))
}

/// A group's start offsets in the partitions of `ends`, lowered to those end offsets, and sorted.
fn start_offsets(group: &Described, ends: &BTreeMap<Key, Offset>) -> Result<Vec<Commit>> {
    if group.error_code == ErrorCode::GroupIdNotFound.code() {
        return Ok(Vec::new());
    }
    source::check(group.error_code, GROUP_RIGHT)?;
    let mut commits = Vec::new();
    for topic in &group.topics {
        for partition in &topic.partitions {
            let Some((key, end)) = ends.get_key_value(&(topic.topic_name.clone(), partition.partition_index)) else {
                continue;
            };
            source::check(partition.error_code, "Describe on the topic")?;
            // A negative start offset means that the group has none yet.
            if partition.start_offset >= 0 {
                commits.push(commit(key, partition.start_offset.min(*end), &Str::EMPTY));
            }
        }
    }
    commits.shared_sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    Ok(commits)
}

/// Whether the source's start offset replaces the own one. `copied` is the offset that was taken last.
fn takes(source: Offset, is_active_at_source: bool, own: Option<Offset>, copied: Option<Offset>) -> bool {
    match own.zip(copied) {
        // An offset from before the mirror, or one that `latest` has chosen, may be beyond the backlog.
        None => true,
        // Nothing has changed the last copy here, so it follows the source.
        Some((own, copied)) if own == copied => source != own,
        // A consumer has changed it here. That holds unless the source is still in use: the group has members there,
        // or the source's offset has moved since the last copy and is not behind this one.
        Some((own, copied)) => (is_active_at_source && source != own) || (source != copied && source >= own),
    }
}

impl Mirrors {
    /// Sends the source's start offsets to the groups' coordinators. `returning` are the topics that fail back.
    /// `kind` is the task that the coordinators do with them: `CARRY` or `CARRY_FINAL`.
    pub(super) async fn copy_share_offsets(
        &self,
        view: &mut View,
        kind: &'static str,
        returning: &[Str],
        shares: &[Group],
    ) -> Result<Gathered> {
        let groups: Vec<Group> = shares.iter().filter(|share| !share.commits.is_empty()).cloned().collect();
        // A cluster that has had no share consumer lacks `__share_group_state`, so the mirror creates it.
        if !groups.is_empty() && view.image.topic(SHARE_GROUP_STATE).is_none() {
            self.update(view, of_topics(vec![super::offsets::internal_topic(&self.parts.share_state_topic)])).await?;
        }
        self.copy_offsets(view, kind, returning, groups).await
    }

    /// Does the task at the coordinator of its groups. The report lists those that are up to date.
    pub(super) async fn carry_share_offsets(&self, task: &MirrorTask) -> Result<MirrorReport> {
        // The task is rejected if the mirror has changed since it was sent.
        self.check_current(task)?;
        let mut report = MirrorReport::default();
        let carried: Vec<_> = task.groups.iter().map(|group| self.carry(task, group)).collect();
        for (group, result) in task.groups.iter().zip(tasks::join_all(carried).await) {
            let id = &group.group_id;
            if result.as_ref().is_ok_and(|outcome| !outcome.is_incomplete) {
                report.group_ids.push(id.clone());
            }
            report.notes.extend(result.as_ref().ok().and_then(|outcome| outcome.note.clone()));
            let ahead = result.as_ref().ok().and_then(|outcome| outcome.ahead.as_ref());
            if let Some(source) = ahead.filter(|_| task.kind == CARRY_FINAL) {
                report.problems.push(super::resets::ahead(&task.mirror, id, source));
                continue;
            }
            match result.map(|outcome| outcome.kept) {
                // `true` means that a reset here keeps the offsets from following the members at the source.
                Ok(Some((topic, true))) if group.is_active => report.problems.push(super::resets::problem(id, &topic)),
                Ok(Some((topic, _))) if task.kind == CARRY_FINAL => report.notes.push(
                    format!(
                        "share group {id} has other start offsets in {topic} here than at the source, and keeps them"
                    )
                    .into(),
                ),
                Ok(_) => {}
                Err(ErrorCode::NonEmptyGroup) => report.problems.push(
                    format!("share group {id} has members here, so its start offsets cannot be copied: stop them")
                        .into(),
                ),
                Err(ErrorCode::GroupIdNotFound) => report.problems.push(
                    format!("share group {id} is a group of another type here: delete it, or add it to groups.exclude")
                        .into(),
                ),
                Err(code) => {
                    report.problems.push(format!("cannot copy the offsets of share group {id}: {code}").into())
                }
            }
        }
        Ok(report)
    }

    /// A copy of the group's state at its coordinator on this broker. It is empty if the group does not exist.
    fn local_share_group(&self, id: &Str) -> std::result::Result<ShareGroup, ErrorCode> {
        let mut local = None;
        self.parts.groups.read(id, self.offsets_partitions(), &mut |ledger, _| {
            local = Some(ledger.share_group(id).cloned().unwrap_or_default());
        });
        local.ok_or(ErrorCode::CoordinatorLoadInProgress)
    }

    /// The share groups of this broker's coordinators that have state in any partition.
    pub(super) fn share_group_ids(&self) -> Result<Vec<Str>> {
        if self.parts.groups.is_loading() {
            return Err(super::unavailable("waiting for the group coordinators"));
        }
        let mut ids = self.group_ids();
        ids.retain(|id| self.local_share_group(id).is_ok_and(|group| !group.initialized().is_empty()));
        Ok(ids)
    }

    /// Deletes the copied start offsets that the source has deleted.
    /// Otherwise a group that is created again would continue at the old start offsets after a switch.
    pub(super) async fn delete_copied_shares(&self, task: &MirrorTask) -> Result<MirrorReport> {
        self.check_current(task)?;
        let mut report = MirrorReport::default();
        for group in &task.groups {
            if let Err(code) = self.delete_copied_share(task, group).await {
                let problem = format!("cannot delete the offsets of share group {}: {code}", group.group_id);
                report.problems.push(problem.into());
            }
        }
        Ok(report)
    }

    /// Deletes a group's start offsets in the task's topics in which the source has none, and then the group if it is
    /// empty. What a consumer or an operator has changed here stays, and so does everything of a group with members.
    async fn delete_copied_share(&self, task: &MirrorTask, source: &Group) -> std::result::Result<(), ErrorCode> {
        let id = &source.group_id;
        let local = self.local_share_group(id)?;
        let own_offsets = self.parts.groups.start_offsets(id, &local).await?;

        let mut deleted = BTreeSet::new();
        for name in task.topics.iter().filter(|name| source.commits.iter().all(|commit| commit.topic != **name)) {
            let Some(topic_id) = self.image().topic_id(name) else { continue };
            let generation = self.rewound_ms(name);
            let copied = |number| local.carried_offset(topic_id, number, generation);
            let mut own = own_offsets.range((topic_id, 0)..=(topic_id, i32::MAX)).map(|(key, offset)| (key.1, *offset));
            // A topic's offsets are a mere copy if some were carried, and none has advanced or been reset since.
            let is_copy = own.clone().any(|(number, _)| copied(number).is_some())
                && own.all(|(number, offset)| {
                    offset <= copied(number).unwrap_or(0) && !local.was_reset(topic_id, number, generation)
                });
            if is_copy {
                deleted.insert(topic_id);
            }
        }

        if deleted.is_empty() || !local.members.is_empty() {
            return Ok(());
        }
        // A switch may have begun during the read.
        self.check_current(task).map_err(|error| error.code)?;
        tracing::info!(group = %id, "deleting start offsets that the mirror's source does not have");
        self.change_share_group(id, ShareCommand::DeleteOffsets(Some(deleted))).await?;
        // The coordinator rejects this while the group has state in other topics, so the response is ignored.
        let command = Command::DeleteGroups(DeleteGroups { group_ids: vec![id.detached()] });
        self.parts.groups.submit(id, self.offsets_partitions(), command)?.await;
        Ok(())
    }

    /// Decides for each partition whether the group takes the source's start offset, and stores those that it takes.
    /// `source` is the group in the source cluster, and its `commits` are start offsets. "Here" is this cluster.
    async fn carry(&self, task: &MirrorTask, source: &Group) -> std::result::Result<Outcome, ErrorCode> {
        let id = &source.group_id;
        let image = self.image();
        let local = self.local_share_group(id)?;
        let own_offsets = self.parts.groups.start_offsets(id, &local).await?;

        let mut taken = CarriedOffsets::new();
        let mut outcome = Outcome::default();
        for commit in &source.commits {
            // A topic that has been deleted or is no longer mirrored is skipped. `stored` is the mirror's state of the
            // topic, and the time at which the topic was last rewound for a mirror serves as its generation.
            let Some((topic_id, stored)) = image.topic_id(&commit.topic).zip(image.read_only_topic(&commit.topic))
            else {
                continue;
            };
            let generation = stored.number(REWOUND_MS);
            // `own` is the group's start offset here, and `copied` the one that it last took from the source.
            let own = own_offsets.get(&(topic_id, commit.partition)).copied();
            let copied = local.carried_offset(topic_id, commit.partition, generation);
            // An operator has reset the start offset here since it was carried. Only a failback replaces such an
            // offset.
            let was_reset = local.was_reset(topic_id, commit.partition, generation);

            let mut offset = commit.offset;
            // A waiting offset cannot be taken yet, because this cluster still lacks records that precede it. The group
            // keeps an earlier copy, or an own offset that is not beyond the source's and so skips nothing.
            if commit.metadata == WAITING {
                // The group is incomplete until its first real copy, unless it has been reset or is at the source's
                // offset already. A copied offset of 0 may only be the placeholder from below, so it does not count.
                outcome.is_incomplete |= !was_reset && copied.unwrap_or(0) == 0 && own.unwrap_or(0) != offset;
                if copied.is_some() || own.is_some_and(|own| (0..=offset).contains(&own)) {
                    continue;
                }
                // Until its first copy, the group starts at the beginning.
                offset = 0;
            }

            // While the group has members here, a change is attempted only if they could otherwise skip records before
            // the first copy, or repeat records after a promotion. The coordinator then rejects it with
            // NON_EMPTY_GROUP, which the caller reports to the operator.
            let is_due = local.members.is_empty()
                || (copied.is_none() && own != Some(offset))
                || (task.kind == CARRY_FINAL && own < Some(offset));
            let is_taken = is_due && !was_reset && takes(offset, source.is_active, own, copied);
            // In the last copy before a topic fails back, the source's offset replaces any other. An offset here may
            // date from before the log was truncated for the mirror, and cannot be told from progress in the new
            // records.
            let is_overridden = !is_taken && fails_back(task, &commit.topic) && own != Some(offset);
            if let Some(before) = own.filter(|_| is_overridden) {
                outcome.note.get_or_insert_with(|| override_note("share group", id, commit, before));
            }
            if is_taken || is_overridden {
                let topic = taken.entry(topic_id).or_default();
                topic.generation = generation;
                topic.offsets.insert(commit.partition, offset);
                continue;
            }
            if own > Some(offset) {
                outcome.ahead.get_or_insert_with(|| commit.clone());
            }
            if own != Some(offset) && (was_reset || outcome.kept.is_none()) {
                // One topic is reported, preferably one with a reset.
                outcome.kept = Some((commit.topic.clone(), was_reset));
            }
        }

        if taken.is_empty() {
            return Ok(outcome);
        }
        // This fails if the mirror has changed since the task was sent, as when a switch began during the read.
        self.check_current(task).map_err(|error| error.code)?;
        self.change_share_group(id, ShareCommand::CarryOffsets(taken)).await.map(|()| outcome)
    }
}

#[cfg(test)]
mod tests {
    use super::takes;

    #[test]
    fn copy_follows_the_source_until_the_group_has_moved() {
        assert!(takes(10, false, Some(90), None), "an offset from before the mirror");
        assert!(takes(20, false, Some(10), Some(10)) && takes(0, false, Some(10), Some(10)));
        assert!(!takes(10, true, Some(10), Some(10)), "nothing has changed");
        assert!(!takes(10, false, Some(50), Some(10)), "the group has consumed here");
        assert!(!takes(10, false, Some(0), Some(10)), "a reset that an earlier version has not marked");
        assert!(takes(10, true, Some(50), Some(10)), "a test consumer here must not drop the source's backlog");
        assert!(takes(60, false, Some(50), Some(10)));
    }
}
