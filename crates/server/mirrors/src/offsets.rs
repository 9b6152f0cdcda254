//! Copies the committed offsets of groups. The mirror's coordinator reads them at the source and limits them to the
//! copied records. Each group's coordinator then commits them, without a leader epoch, unless the group has members.
//!
//! A promotion is the planned end of the copying. In a failback, a topic that exists here is first rewound: truncated
//! to the records that the source has too. `rewound_ms` is the time at which that finished, or -1 for a topic that the
//! mirror has created. Offsets from before that time are older than the mirror.

use std::collections::BTreeMap;

use groups::{
    Answer, Command, CommitOffsets, CommitPartition, CommitTopic, DeleteOffsets, FetchGroup, FetchOffsets,
    OffsetAndMetadata,
};
use metadata::ClusterImage;
use metadata::image::mirror::key::COMMON_ENDS;
use tasks::BoxFuture;
use types::coordinator_key::partition_of;
use types::{CONSUMER_OFFSETS, ErrorCode, LeaderEpoch, NO_EPOCH, NodeId, Offset, Str};
use wire::mirror_task::{Commit, Group, Range};
use wire::{MirrorReport, MirrorTask, mirror_update};

use super::gather::{Gathered, task};
use super::local::{COMMIT_FINAL, REWIND};
use super::source_groups::commit;
use super::view::{REWOUND_MS, View, of_topics};
use super::{Key, Mirrors, Result, unavailable};

/// The maximum number of groups in one task.
const GROUPS_AT_ONCE: usize = 50;
/// The maximum number of offsets in one commit, which must fit into one batch.
const OFFSETS_AT_ONCE: usize = 200;
/// Unchanged offsets are committed again after at most this time, so that they do not expire.
const MAX_REFRESH_MS: i64 = 3_600_000;

/// The leader epoch for a client's commit. Without one, the offset of a mirrored topic would look like a copy.
/// `LOCAL` and `RESET` are stored as no epoch, with a flag: a member has committed the offset, or a client outside the
/// group has, which counts as an operator's reset.
#[inline]
pub fn epoch_to_commit(image: &ClusterImage, topic: &str, epoch: LeaderEpoch, is_member: bool) -> LeaderEpoch {
    match epoch < 0 && image.read_only_topic(topic).is_some() {
        true if is_member => CommitPartition::LOCAL,
        true => CommitPartition::RESET,
        false => epoch.max(NO_EPOCH),
    }
}

/// Whether an operator has set the offset since the topic joined the mirror.
pub(super) fn is_reset(own: &OffsetAndMetadata, rewound_ms: i64) -> bool {
    own.is_reset && own.commit_timestamp > rewound_ms
}

/// Whether the record itself shows that a client has committed it since the topic joined the mirror.
fn is_from_client(own: &OffsetAndMetadata, rewound_ms: i64) -> bool {
    // A copied offset has no flag, no leader epoch and no expiry time.
    (own.is_local || own.leader_epoch != NO_EPOCH || own.expire_timestamp.is_some())
        && own.commit_timestamp > rewound_ms
}

/// Whether the task is the last copy of offsets before the topic fails back. A client in this cluster may then have
/// committed a position from before the truncation, which cannot be distinguished from progress in the new records.
pub(super) fn fails_back(task: &MirrorTask, topic: &Str) -> bool {
    // Only the final copy of a promotion names topics in its task: those that fail back, sorted.
    task.topics.binary_search(topic).is_ok()
}

/// The note for an offset that a client had set in this cluster, and that a failback has replaced. The command line
/// recognizes it by its start.
pub(super) fn override_note(kind: &str, id: &str, source: &Commit, before: Offset) -> Str {
    let Commit { topic, partition, offset, .. } = source;
    tracing::info!(group = id, %topic, partition, before, offset, "a failback replaces an offset of this cluster");
    format!("the failback has moved {kind} {id}, for example from {before} to {offset} in {topic}-{partition}").into()
}

fn open_transaction(id: &str, topic: &str) -> String {
    format!(
        "an open transaction has offsets of group {id} in {topic}: stop its producer, and wait for transaction.timeout.ms"
    )
}

/// A group at its coordinator in this cluster.
struct LocalGroup {
    has_members: bool,
    /// The group has had members at some time, as its protocol type shows.
    had_members: bool,
    offsets: BTreeMap<Key, OffsetAndMetadata>,
    /// The partitions in which an open transaction has an offset.
    pending: Vec<Key>,
}

impl LocalGroup {
    /// Fails if the group can still commit a position in truncated records, after its offsets were moved back. It would
    /// then skip the records that replace them.
    fn check_rewindable(&self, id: &str, truncated: &[Str]) -> Result<()> {
        let is_truncated = |key: &&Key| truncated.binary_search(&key.0).is_ok();
        if let Some((topic, _)) = self.pending.iter().find(is_truncated) {
            return Err(unavailable(open_transaction(id, topic)));
        }
        // A member's position can be beyond its committed offset.
        if self.has_members && self.offsets.keys().any(|key| is_truncated(&key)) {
            return Err(unavailable(format!(
                "group {id} may have read truncated records: stop its members in this cluster"
            )));
        }
        Ok(())
    }

    /// Whether a consumer in this cluster has committed the offset since the topic joined the mirror. Former members
    /// count as proof only if the mirror has created the topic, because they may otherwise predate the mirror.
    fn has_committed(&self, own: &OffsetAndMetadata, rewound_ms: i64) -> bool {
        let by_member = self.has_members || (self.had_members && rewound_ms < 0);
        is_from_client(own, rewound_ms) || (by_member && own.commit_timestamp > rewound_ms)
    }

    /// Whether the source's offset `copied` is committed here. An unchanged offset is committed again if it is older
    /// than `refresh_before_ms`, so that it does not expire.
    /// A reset here always stays. A consumer's progress stays once the group has left the source, so a test consumer
    /// cannot make it skip records. Any other offset also follows a reset at the source.
    fn takes(&self, copied: &Commit, is_active_at_source: bool, refresh_before_ms: i64, rewound_ms: i64) -> bool {
        let key = (copied.topic.clone(), copied.partition);
        let Some(own) = self.offsets.get(&key) else { return true };
        let has_moved = is_reset(own, rewound_ms) || (self.has_committed(own, rewound_ms) && !is_active_at_source);
        let differs = copied.offset != own.offset || copied.metadata != own.metadata;
        // Former members alone do not show that the offset is not a copy, which must follow the source's last commit.
        let is_ahead = copied.offset > own.offset && !is_from_client(own, rewound_ms);
        is_ahead || if differs { !has_moved } else { own.commit_timestamp < refresh_before_ms }
    }
}

/// Commands that are submitted to coordinators: each group's id with the future response, or the submission's error.
pub(super) type Pending = Vec<(Str, std::result::Result<BoxFuture<'static, Answer>, ErrorCode>)>;

impl Mirrors {
    /// Sends the offsets to the groups' coordinators. Returns the problems of single groups.
    /// `kind` is the task that the coordinators do with them.
    pub(super) async fn copy_offsets(
        &self,
        view: &mut View,
        kind: &'static str,
        topics: &[Str],
        groups: Vec<Group>,
    ) -> Result<Gathered> {
        // A cluster that has had no consumer lacks `__consumer_offsets`, so the mirror creates it.
        if !groups.is_empty() && view.image.topic(CONSUMER_OFFSETS).is_none() {
            self.update(view, of_topics(vec![internal_topic(&self.parts.offsets_topic)])).await?;
        }
        let count = view.image.topic(CONSUMER_OFFSETS).map_or(0, |topic| topic.partitions.len());
        let mut by_coordinator = BTreeMap::<NodeId, Vec<Group>>::new();
        let mut reports = Gathered::default();
        for group in groups {
            match view.image.leader_of(CONSUMER_OFFSETS, partition_of(&group.group_id, count)) {
                Some(node) => by_coordinator.entry(node).or_default().push(group),
                None => reports
                    .problems
                    .push(format!("group {} has no coordinator: run `vltava cluster health`", group.group_id).into()),
            }
        }
        for (node, groups) in by_coordinator {
            for groups in groups.chunks(GROUPS_AT_ONCE) {
                let task = MirrorTask { groups: groups.to_vec(), ..task(view, kind, topics.to_vec()) };
                reports.add(view, node, self.send(node, &task).await?);
            }
        }
        Ok(reports)
    }

    /// Makes every group coordinator move its offsets into these ranges. `kind` is the task that the coordinators do.
    pub(super) async fn clamp(&self, view: &View, kind: &'static str, ranges: Vec<Range>) -> Result<()> {
        self.gather_from_coordinators(view, &MirrorTask { ranges, ..task(view, kind, Vec::new()) }).await.map(drop)
    }

    /// The same after a failback, which has removed records from the topics in `truncated`. They are sorted.
    pub(super) async fn rewind_groups(&self, view: &View, truncated: Vec<Str>, ranges: Vec<Range>) -> Result<()> {
        let task = MirrorTask { ranges, ..task(view, REWIND, truncated) };
        self.gather_from_coordinators(view, &task).await.map(drop)
    }

    /// Fails unless the coordinator of every group has done the task.
    pub(super) async fn gather_from_coordinators(&self, view: &View, task: &MirrorTask) -> Result<Gathered> {
        // A coordinator that has moved meanwhile may have missed the task, so the leaders are compared afterwards.
        let coordinators = || self.image().topic(CONSUMER_OFFSETS).cloned();
        let before = coordinators();
        // `gather` sends the task to all unfenced brokers, and `complete` fails unless each has done it.
        let gathered = self.gather(view, task).await.complete()?;
        if before != coordinators()
            || before.is_some_and(|topic| topic.partitions.values().any(|partition| !partition.has_leader()))
        {
            return Err(unavailable("waiting for the group coordinators"));
        }
        Ok(gathered)
    }

    pub(super) fn offsets_partitions(&self) -> usize {
        self.image().topic(CONSUMER_OFFSETS).map_or(0, |topic| topic.partitions.len())
    }

    /// `None` if the group's coordinator is elsewhere or still loading.
    /// The callback gets the coordinator's replicated state (`ledger`) and its in-memory state (`soft`).
    fn local_group(&self, id: &Str) -> Option<LocalGroup> {
        let mut found = None;
        self.parts.groups.read(id, self.offsets_partitions(), &mut |ledger, soft| {
            let overview = ledger.overview(soft, id);
            let offsets = ledger.committed_offsets(soft, id);
            found = Some(LocalGroup {
                has_members: overview.as_ref().is_some_and(|(_, member_count)| *member_count > 0),
                had_members: overview.is_some_and(|(summary, _)| !summary.protocol_type.is_empty()),
                offsets: offsets.map(|(topic, number, offset)| ((topic.clone(), number), offset.clone())).collect(),
                pending: ledger.pending_partitions(id).map(|(topic, number)| (topic.clone(), number)).collect(),
            });
        });
        found
    }

    pub(super) fn group_ids(&self) -> Vec<Str> {
        let mut ids = Vec::new();
        self.parts.groups.for_each_group_id(&mut |id| ids.push(id.clone()));
        ids.sort();
        ids
    }

    /// The groups of this broker's coordinators that have an offset in one of `topics`, which are sorted.
    pub(super) fn groups_with_offsets(&self, topics: &[Str]) -> Result<Vec<Str>> {
        if self.parts.groups.is_loading() {
            return Err(unavailable("waiting for the group coordinators"));
        }
        let has_any = |group: LocalGroup| group.offsets.keys().any(|key| topics.binary_search(&key.0).is_ok());
        Ok(self.group_ids().into_iter().filter(|id| self.local_group(id).is_some_and(has_any)).collect())
    }

    /// One of `topics` in which a consumer in this cluster has committed, if the group has no members now. `topics` are
    /// sorted.
    pub(super) fn topic_of_departed_consumer(&self, id: &Str, topics: &[Str]) -> Option<Str> {
        let group = self.local_group(id).filter(|group| !group.has_members)?;
        for ((topic, _), own) in group.offsets {
            let has_consumed = topics.binary_search(&topic).is_ok() && is_from_client(&own, self.rewound_ms(&topic));
            // `mirror_of_group` is set if the mirror copies the group's offsets in this topic. Otherwise the group has
            // no other offsets to continue at.
            if has_consumed && super::deleted_groups::mirror_of_group(&self.image(), id, Some(&topic)).is_some() {
                return Some(topic);
            }
        }
        None
    }

    pub(super) fn rewound_ms(&self, topic: &str) -> i64 {
        self.image().mirrored_topic(topic).map_or(-1, |stored| stored.number(REWOUND_MS))
    }

    /// The group's offsets in `topics` that the source lacks, apart from those of its consumers in this cluster. The
    /// topics and the source's commits are sorted.
    fn only_here(&self, topics: &[Str], source: &Group) -> Result<BTreeMap<Key, OffsetAndMetadata>> {
        let local =
            self.local_group(&source.group_id).ok_or_else(|| unavailable("waiting for the group coordinators"))?;
        let mut offsets = local.offsets.clone();
        offsets.retain(|(topic, number), own| {
            own.offset >= 0
                && topics.binary_search(topic).is_ok()
                && source
                    .commits
                    .binary_search_by(|commit| (&commit.topic, commit.partition).cmp(&(topic, *number)))
                    .is_err()
                && !local.has_committed(own, self.rewound_ms(topic))
        });
        Ok(offsets)
    }

    /// The source had offsets of the task's groups in its topics. Deletes the copies of those that it no longer has.
    pub(super) async fn delete_copied(&self, task: &MirrorTask) -> Result<MirrorReport> {
        // The task is rejected if the mirror has changed since it was sent.
        self.check_current(task)?;
        let mut pending = Pending::new();
        for group in &task.groups {
            let id = &group.group_id;
            let deleted = Vec::from_iter(self.only_here(&task.topics, group)?.into_keys());
            self.begin_delete(id, &deleted, &mut pending);
        }
        Ok(MirrorReport { problems: finish_commits(pending).await, ..MirrorReport::default() })
    }

    /// Submits the deletion of a group's offsets in these partitions. `finish_commits` waits for the result.
    pub(super) fn begin_delete(&self, id: &Str, deleted: &[Key], pending: &mut Pending) {
        for keys in deleted.chunks(OFFSETS_AT_ONCE) {
            tracing::info!(group = %id, count = keys.len(), "deleting offsets that the mirror's source does not have");
            let topics = keys.iter().map(|(topic, number)| (topic.clone(), vec![*number])).collect();
            let command = Command::DeleteOffsets(DeleteOffsets { group_id: id.detached(), topics });
            pending.push((id.clone(), self.parts.groups.submit(id, self.offsets_partitions(), command)));
        }
    }

    /// Reports the offsets that only this cluster has, before a promotion.
    /// An offset that the source lacks can make its group skip records here. Unless the mirror knows that it has copied
    /// the offset, the operator decides, because it may belong to a consumer here.
    pub(super) fn find_deleted_offsets(&self, task: &MirrorTask) -> Result<MirrorReport> {
        let mut report = MirrorReport::default();
        for group in &task.groups {
            let id = &group.group_id;
            let deleted = self.only_here(&task.topics, group)?;
            let commit_times = deleted.iter().map(|((topic, _), own)| (topic, own.commit_timestamp));
            let Some((topic, may_be_copy)) = topic_to_report(commit_times, |topic| self.rewound_ms(topic)) else {
                continue;
            };
            let found = format!("group {id} has offsets of {topic} here that the source lacks");
            if !may_be_copy {
                report.notes.push(format!("{found}, and keeps them").into());
            } else {
                report.problems.push(
                    format!("{found}: delete them here, or keep them by adding the group to groups.exclude").into(),
                );
            }
        }
        Ok(report)
    }

    /// An offset that was committed before this time is committed again, well before its retention ends.
    fn refresh_before_ms(&self) -> i64 {
        let retention_ms = i64::from(self.parts.logs.settings.get_int("offsets.retention.minutes")) * 60_000;
        self.now_ms() - MAX_REFRESH_MS.min(retention_ms / 4)
    }

    /// Commits the source's offsets for the task's groups, whose coordinators are on this broker. A task is a request
    /// from the mirror's coordinator. The report's problems block a promotion, and its notes are warnings.
    pub(super) async fn commit_copied(&self, task: &MirrorTask) -> Result<MirrorReport> {
        // The task is rejected if the mirror has changed since it was sent.
        self.check_current(task)?;
        let refresh_before_ms = self.refresh_before_ms();
        let mut pending = Pending::new();
        let mut report = MirrorReport::default();
        // `is_active` means that the group still runs at the source, and `commits` are its offsets there.
        for Group { group_id: id, is_active, commits, .. } in &task.groups {
            let Some(local) = self.local_group(id) else {
                pending.push((id.clone(), Err(ErrorCode::CoordinatorLoadInProgress)));
                continue;
            };

            // The group's committed offset in this cluster, for the commit's partition.
            let own =
                |commit: &Commit| local.offsets.get(&(commit.topic.clone(), commit.partition)).map(|own| own.offset);
            // The offset here differs from the source's, in a topic in which the source's must win.
            let must_take = |commit: &Commit| fails_back(task, &commit.topic) && own(commit) != Some(commit.offset);
            let rewound = self.rewound_again(task, &local, commits);
            // `taken` are committed here. For those in `kept`, this cluster keeps its own offset. A group with members
            // here takes none. In a topic that fails back, any other group takes all of them.
            let (taken, kept): (Vec<_>, Vec<_>) = commits.iter().chain(&rewound).cloned().partition(|commit| {
                let is_taken = fails_back(task, &commit.topic)
                    || local.takes(commit, *is_active, refresh_before_ms, self.rewound_ms(&commit.topic));
                is_taken && !local.has_members
            });

            // One note for each group shows an offset of a client that the failback replaces.
            let overridden = taken.iter().filter(|commit| must_take(commit));
            let mut overridden =
                overridden.filter_map(|commit| Some((commit, self.client_offset(&local, commit)?.offset)));
            report.notes.extend(overridden.next().map(|(commit, before)| override_note("group", id, commit, before)));
            // The commit of an open transaction would replace the source's offset after the promotion.
            if let Some((topic, _)) = local.pending.iter().find(|(topic, _)| fails_back(task, topic)) {
                report.problems.push(open_transaction(id, topic).into());
            }

            // A client's offset that is only refreshed or moved back keeps the flag that marks it as a client's. If it
            // looked like a copy, an offset that the source lacks would block the promotion.
            let replaced = |commit: &Commit| {
                self.client_offset(&local, commit).filter(|own| own.offset == commit.offset || rewound.contains(commit))
            };
            self.begin_commit(id, &taken, replaced, &mut pending);

            // An operator's reset in this cluster keeps the offsets from following a group that still runs at the
            // source, so it is reported.
            let stays_reset = |commit: &&Commit| {
                self.client_offset(&local, commit).is_some_and(|own| own.is_reset && own.offset != commit.offset)
            };
            let reset = kept.iter().find(stays_reset).filter(|_| *is_active);
            report.problems.extend(reset.map(|commit| super::resets::problem(id, &commit.topic)));

            // Only the final copy, which a promotion makes, reports the offsets that were kept.
            let kept = if task.kind == COMMIT_FINAL { kept } else { Vec::new() };
            // A missing offset compares as lower than any other.
            let behind = kept.iter().find(|commit| own(commit) < Some(commit.offset) || must_take(commit));
            if let Some(Commit { topic, .. }) = behind.filter(|_| local.has_members) {
                report.problems.push(
                    format!("group {id} has members here, so its offsets of {topic} cannot be copied: stop them")
                        .into(),
                );
            } else if let Some(source) = kept.iter().find(|commit| own(commit) > Some(commit.offset)) {
                report.problems.push(super::resets::ahead(&task.mirror, id, source));
            } else if let Some(Commit { topic, .. }) = behind {
                let note =
                    format!("group {id} was reset here, or has read less of {topic} here, and keeps its offsets");
                report.notes.push(note.into());
            }
        }
        report.problems.extend(finish_commits(pending).await);
        Ok(report)
    }

    /// The commits that move a group back to the truncation once more, in the partitions that fail back and in which
    /// the source has no offset for it. `source` is sorted.
    fn rewound_again(&self, task: &MirrorTask, local: &LocalGroup, source: &[Commit]) -> Vec<Commit> {
        let image = self.image();
        // The common end of a partition is the offset at which the failback has truncated it.
        let mut common_ends = BTreeMap::new();
        let mut commits = Vec::new();
        for (key @ (topic, number), own) in local.offsets.iter().filter(|(key, _)| fails_back(task, &key.0)) {
            let is_at_source =
                source.binary_search_by(|commit| (&commit.topic, commit.partition).cmp(&(topic, *number))).is_ok();
            let ends = common_ends.entry(topic).or_insert_with(|| {
                image.mirrored_topic(topic).map(|stored| stored.offsets(COMMON_ENDS)).unwrap_or_default()
            });
            if let Some(end) = ends.get(*number as usize).filter(|end| !is_at_source && own.offset > **end) {
                commits.push(commit(key, *end, &own.metadata));
            }
        }
        commits
    }

    /// Moves the offsets of this broker's groups into the task's ranges, and commits old copies again so that they do
    /// not expire. It succeeds only when the results are replicated.
    pub(super) async fn clamp_local(&self, task: &MirrorTask) -> Result<()> {
        self.check_current(task)?;
        if self.parts.groups.is_loading() {
            return Err(unavailable("waiting for the group coordinators"));
        }
        let ranges: BTreeMap<Key, &Range> =
            task.ranges.iter().map(|range| ((range.topic.clone(), range.partition), range)).collect();
        let refresh_before_ms = self.refresh_before_ms();
        let mut pending = Pending::new();
        for id in self.group_ids() {
            let local = self.local_group(&id).ok_or_else(|| unavailable("waiting for the group coordinators"))?;

            let outside = local.offsets.iter().filter(|(_, own)| own.offset >= 0).filter_map(|(key, own)| {
                let range = ranges.get(key)?;
                let offset = own.offset.max(range.start_offset).min(range.end_offset);
                let is_old =
                    !local.has_members && own.leader_epoch == NO_EPOCH && own.commit_timestamp < refresh_before_ms;
                (offset != own.offset || is_old).then(|| commit(key, offset, &own.metadata))
            });
            let commits: Vec<_> = outside.collect();
            let has_offsets = local.offsets.keys().any(|key| ranges.contains_key(key));

            // `CLAMP` leaves a group with members alone. `REWIND` fails until they stop, if the group may have read
            // truncated records.
            if !local.has_members {
                // After a rewind, an offset loses its flag as a client's, so that it follows the source again.
                let replaced = |commit: &Commit| self.client_offset(&local, commit).filter(|_| task.kind != REWIND);
                self.begin_commit(&id, &commits, replaced, &mut pending);
            } else if task.kind == REWIND && !commits.is_empty() {
                return Err(unavailable(format!(
                    "group {id} has read truncated records: stop its members in this cluster"
                )));
            }
            if task.kind == REWIND {
                local.check_rewindable(&id, &task.topics)?;
            }
            if has_offsets {
                self.begin_barrier(&id, &mut pending);
            }
        }

        finish_commits(pending).await.pop().map_or(Ok(()), |problem| Err(unavailable(problem)))
    }

    /// Submits an empty OffsetFetch, only to wait for its response.
    /// The offsets in a coordinator's memory include commits that its next leader may lack, such as those of an attempt
    /// that has timed out. The response to any command waits until they are replicated.
    fn begin_barrier(&self, id: &Str, pending: &mut Pending) {
        let group = FetchGroup { group_id: id.detached(), member_id: None, member_epoch: -1, topics: Some(Vec::new()) };
        let command = Command::FetchOffsets(FetchOffsets { groups: vec![group], require_stable: false });
        pending.push((id.clone(), self.parts.groups.submit(id, self.offsets_partitions(), command)));
    }

    /// The offset here that this commit replaces, if a client has committed it since the topic joined the mirror.
    fn client_offset<'g>(&self, group: &'g LocalGroup, commit: &Commit) -> Option<&'g OffsetAndMetadata> {
        let own = group.offsets.get(&(commit.topic.clone(), commit.partition))?;
        is_from_client(own, self.rewound_ms(&commit.topic)).then_some(own)
    }

    /// Submits the commits as a client outside the group. `replaced` returns the client's offset that a commit
    /// replaces, if the commit must keep that offset's flag (`LOCAL` or `RESET`).
    fn begin_commit<'g>(
        &self,
        group_id: &Str,
        commits: &[Commit],
        replaced: impl Fn(&Commit) -> Option<&'g OffsetAndMetadata>,
        pending: &mut Pending,
    ) {
        let image = self.image();
        for commits in commits.chunks(OFFSETS_AT_ONCE) {
            let topics = commits.chunk_by(|a, b| a.topic == b.topic).filter_map(|of_topic| {
                let partitions = of_topic.iter().map(|commit| CommitPartition {
                    partition: commit.partition,
                    offset: commit.offset,
                    leader_epoch: match replaced(commit) {
                        Some(own) if own.is_reset => CommitPartition::RESET,
                        Some(_) => CommitPartition::LOCAL,
                        None => NO_EPOCH,
                    },
                    metadata: Some(commit.metadata.detached()),
                });
                let topic = image.topic(&of_topic[0].topic)?;
                Some(CommitTopic { name: topic.name.clone(), topic_id: topic.id, partitions: partitions.collect() })
            });
            let command = Command::CommitOffsets(CommitOffsets {
                group_id: group_id.detached(),
                generation: -1,
                member_id: Str::EMPTY,
                instance_id: None,
                retention_ms: None,
                reports_missing_group: false,
                transaction: None,
                topics: topics.collect(),
            });
            pending.push((group_id.clone(), self.parts.groups.submit(group_id, self.offsets_partitions(), command)));
        }
    }
}

/// The update that makes the controller create this internal topic.
pub(super) fn internal_topic(topic: &wire::create_topics_request::Topic) -> mirror_update::Topic {
    mirror_update::Topic {
        name: topic.name.clone(),
        partition_count: topic.num_partitions,
        replication_factor: topic.replication_factor,
        configs: topic
            .configs
            .iter()
            .map(|config| super::configs::config(&config.name, config.value.as_ref()))
            .collect(),
        ..Default::default()
    }
}

/// Waits for the pending commands. Returns a problem for each that has failed, with its first error.
pub(super) async fn finish_commits(pending: Pending) -> Vec<Str> {
    let mut problems = Vec::new();
    for (id, asked) in pending {
        let error = match asked {
            Ok(asked) => match asked.await {
                Answer::CommitOffsets(topics) => topics
                    .iter()
                    .flat_map(|topic| &topic.partitions)
                    .map(|partition| partition.error)
                    .find(|error| !error.is_none()),
                Answer::DeleteOffsets(deleted) => {
                    let errors = deleted.topics.iter().flat_map(|topic| &topic.partitions).map(|deleted| deleted.error);
                    errors.chain([deleted.error]).find(|error| !error.is_none())
                }
                Answer::FetchOffsets(groups) => groups.iter().map(|group| group.error).find(|error| !error.is_none()),
                Answer::Done(code) => Some(code),
                _ => Some(ErrorCode::UnknownServerError),
            },
            Err(code) => Some(code),
        };
        problems.extend(error.map(|code| Str::from(format!("cannot update the offsets of group {id}: {code}"))));
    }
    problems
}

/// Chooses among a group's offsets, given by topic and commit time, and tells whether that offset may be a copy. One
/// from before a failback rewound its topic cannot be a copy, so it is chosen only if all the others are as old.
fn topic_to_report<'t>(
    commit_times: impl Iterator<Item = (&'t Str, i64)>,
    rewound_ms: impl Fn(&str) -> i64,
) -> Option<(&'t Str, bool)> {
    let judged: Vec<_> = commit_times.map(|(topic, commit_ms)| (topic, commit_ms > rewound_ms(topic))).collect();
    judged.iter().find(|(_, may_be_copy)| *may_be_copy).or(judged.first()).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_offset_does_not_hide_a_later_one_that_may_be_a_copy() {
        let old = Str::from("a");
        let new = Str::from("b");
        assert_eq!(topic_to_report([(&old, 5), (&new, 20)].into_iter(), |_| 10), Some((&new, true)));
        assert_eq!(topic_to_report([(&old, 5), (&new, 10)].into_iter(), |_| 10), Some((&old, false)));
    }
}
