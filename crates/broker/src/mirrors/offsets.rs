//! Copies the committed offsets of groups. The mirror's coordinator reads them at the source and limits them to the
//! copied records. Each group's coordinator then commits them, without a leader epoch, unless the group has members.

use std::collections::BTreeMap;

use groups::{Answer, Command, CommitOffsets, CommitPartition, CommitTopic, GroupCoordinator, OffsetAndMetadata};
use types::{CONSUMER_OFFSETS, ErrorCode, NO_EPOCH, NodeId, Offset, Str};
use wire::mirror_task::{Commit, Group, Range};
use wire::{ApiKey, ListGroupsRequest, MirrorTask, OffsetFetchRequest, OffsetFetchResponse, mirror_update};

use super::gather::task;
use super::local::{COMMIT, REWIND};
use super::source::{self, REQUEST_TIMEOUT, Source};
use super::view::{View, of_topics};
use super::{Key, Mirrors, Result, unavailable};
use crate::coordinator::{Asked, partition_of};
use crate::peers::{Address, Connection, PeerError};
use crate::tasks;

/// OffsetFetch requests in flight, and groups in one task.
const GROUPS_AT_ONCE: usize = 50;
/// The offsets in one commit, which must fit into one batch.
const OFFSETS_AT_ONCE: usize = 200;
/// The last version for one group. It is the first that can wait for transactions.
const OFFSET_FETCH_VERSION: i16 = 7;
/// Unchanged offsets are committed again after at most this time, so that they do not expire.
const MAX_REFRESH_MS: i64 = 3_600_000;

/// The groups of the source.
#[derive(Default)]
pub(super) struct SourceGroups {
    pub(super) groups: Vec<Group>,
    pub(super) share_groups: Vec<Str>,
    /// Why offsets may be missing.
    pub(super) problems: Vec<Str>,
}

/// Reads the selected groups' offsets for the partitions in `ends`, and lowers them to those. With `is_final`, an offset
/// that an open transaction may still change is a problem.
pub(super) async fn read(source: &mut Source, ends: &BTreeMap<Key, Offset>, is_final: bool) -> SourceGroups {
    let mut found = SourceGroups::default();
    for address in source.brokers.clone().into_values() {
        if let Err(error) = read_broker(source, &address, ends, is_final, &mut found).await {
            found.problems.push(format!("cannot read the group offsets: {}", error.message).into());
        }
    }
    found
}

async fn read_broker(
    source: &mut Source,
    address: &Address,
    ends: &BTreeMap<Key, Offset>,
    is_final: bool,
    found: &mut SourceGroups,
) -> Result<()> {
    let mut listed = source.ask(address, &ListGroupsRequest::default()).await?;
    source::check(listed.error_code, "Describe on the groups")?;
    listed.groups.retain(|it| source.settings.selects_group(&it.group_id));
    found.share_groups.extend(listed.groups.extract_if(.., |it| it.protocol_type == "share").map(|it| it.group_id));
    let mut connection = source.connect(address).await?;
    for groups in listed.groups.chunks(GROUPS_AT_ONCE) {
        let ids: Vec<Str> = groups.iter().map(|it| it.group_id.clone()).collect();
        let responses = tasks::timeout(REQUEST_TIMEOUT, fetch(&mut connection, &ids, is_final)).await;
        let responses = responses.unwrap_or(Err(PeerError::TimedOut)).map_err(|error| source::failure(address, &error))?;
        for (group, response) in groups.iter().zip(responses) {
            let is_active = !["Empty", "Dead", ""].contains(&group.group_state.as_str());
            match commits_of(response, ends) {
                Ok(commits) if commits.is_empty() => {}
                Ok(commits) => found.groups.push(Group { group_id: group.group_id.clone(), is_active, commits, ..Group::default() }),
                Err(error) => found.problems.push(format!("group {}: {}", group.group_id, error.message).into()),
            }
        }
    }
    source.release(address, connection);
    Ok(())
}

async fn fetch(connection: &mut Connection, ids: &[Str], is_final: bool) -> std::result::Result<Vec<OffsetFetchResponse>, PeerError> {
    let (version, mut responses) = (connection.version(ApiKey::OffsetFetch)?.min(OFFSET_FETCH_VERSION), Vec::new());
    let require_stable = is_final && version == OFFSET_FETCH_VERSION;
    for id in ids {
        let request = OffsetFetchRequest { group_id: id.clone(), topics: None, require_stable, ..Default::default() };
        connection.send(version, &request).await?;
    }
    for _ in ids {
        responses.push(connection.receive::<OffsetFetchRequest>(version).await?);
    }
    Ok(responses)
}

fn commits_of(response: OffsetFetchResponse, ends: &BTreeMap<Key, Offset>) -> Result<Vec<Commit>> {
    source::check(response.error_code, "Describe on the group, or add the group to groups.exclude")?;
    let mut commits = Vec::new();
    for topic in response.topics {
        for it in topic.partitions {
            let Some((key, end)) = ends.get_key_value(&(topic.name.clone(), it.partition_index)) else { continue };
            source::check(it.error_code, "Describe on the topic")?;
            if it.committed_offset >= 0 {
                commits.push(commit(key, it.committed_offset.min(*end), &it.metadata.unwrap_or_default()));
            }
        }
    }
    Ok(commits)
}

fn commit(key: &Key, offset: Offset, metadata: &Str) -> Commit {
    Commit { topic: key.0.clone(), partition: key.1, offset, metadata: metadata.detached(), ..Commit::default() }
}

/// A group at its coordinator in this cluster.
struct LocalGroup {
    has_members: bool,
    had_members: bool,
    offsets: BTreeMap<Key, OffsetAndMetadata>,
}

impl LocalGroup {
    /// A group that has moved here keeps its progress. Any other also follows a reset at the source.
    fn takes(&self, copied: &Commit, is_active_at_source: bool, refresh_before_ms: i64) -> bool {
        let Some(own) = self.offsets.get(&(copied.topic.clone(), copied.partition)) else { return true };
        let has_moved = (self.had_members || own.leader_epoch != NO_EPOCH) && !is_active_at_source;
        let differs = copied.offset != own.offset || copied.metadata != own.metadata;
        copied.offset > own.offset || if differs { !has_moved } else { own.commit_timestamp < refresh_before_ms }
    }
}

type Pending = Vec<(Str, std::result::Result<Asked<GroupCoordinator>, ErrorCode>)>;

impl Mirrors {
    /// Sends the offsets to the groups' coordinators. Returns the problems of single groups.
    pub(super) async fn copy_offsets(&self, view: &mut View, groups: Vec<Group>) -> Result<Vec<Str>> {
        if !groups.is_empty() && view.image.topic(CONSUMER_OFFSETS).is_none() {
            self.update(view, of_topics(vec![self.offsets_topic()])).await?;
        }
        let count = view.image.topic(CONSUMER_OFFSETS).map_or(0, |topic| topic.partitions.len());
        let (mut by_coordinator, mut problems) = (BTreeMap::<NodeId, Vec<Group>>::new(), Vec::new());
        for group in groups {
            match view.image.leader_of(CONSUMER_OFFSETS, partition_of(&group.group_id, count)) {
                Some(node) => by_coordinator.entry(node).or_default().push(group),
                None => problems.push(format!("group {} has no coordinator: run `vltava cluster health`", group.group_id).into()),
            }
        }
        for (node, groups) in by_coordinator {
            for groups in groups.chunks(GROUPS_AT_ONCE) {
                let task = MirrorTask { groups: groups.to_vec(), ..task(view, COMMIT, Vec::new()) };
                problems.extend(self.send(node, &task).await?.problems);
            }
        }
        Ok(problems)
    }

    fn offsets_topic(&self) -> mirror_update::Topic {
        let topic = &self.parts.offsets_topic;
        mirror_update::Topic {
            name: topic.name.clone(),
            partition_count: topic.num_partitions,
            replication_factor: topic.replication_factor,
            configs: topic.configs.iter().map(|it| super::configs::config(&it.name, it.value.as_ref())).collect(),
            ..Default::default()
        }
    }

    /// Makes every group coordinator move its offsets into these ranges.
    pub(super) async fn clamp(&self, view: &View, kind: &'static str, ranges: Vec<Range>) -> Result<()> {
        let coordinators = || self.image().topic(CONSUMER_OFFSETS).cloned();
        let before = coordinators();
        self.gather(view, &MirrorTask { ranges, ..task(view, kind, Vec::new()) }).await.complete()?;
        if before != coordinators() || before.is_some_and(|it| it.partitions.values().any(|it| !it.has_leader())) {
            return Err(unavailable("waiting for the group coordinators"));
        }
        Ok(())
    }

    fn offsets_partitions(&self) -> usize {
        self.image().topic(CONSUMER_OFFSETS).map_or(0, |topic| topic.partitions.len())
    }

    /// `None` if the group's coordinator is elsewhere or still loading.
    fn local_group(&self, id: &Str) -> Option<LocalGroup> {
        self.parts.groups.look_at(id, self.offsets_partitions(), |ledger, soft| {
            let (overview, offsets) = (ledger.overview(soft, id), ledger.committed_offsets(soft, id));
            Some(LocalGroup {
                has_members: overview.as_ref().is_some_and(|it| it.1 > 0),
                had_members: overview.is_some_and(|it| !it.0.protocol_type.is_empty()),
                offsets: offsets.map(|(topic, number, it)| ((topic.clone(), number), it.clone())).collect(),
            })
        })
    }

    pub(super) async fn commit_copied(&self, task: &MirrorTask) -> Result<Vec<Str>> {
        self.check_current(task)?;
        let retention_ms = i64::from(self.parts.logs.settings.get_int("offsets.retention.minutes")) * 60_000;
        let (refresh_before_ms, mut pending) = (self.now_ms() - MAX_REFRESH_MS.min(retention_ms / 4), Pending::new());
        for group in &task.groups {
            match self.local_group(&group.group_id) {
                Some(local) if local.has_members => {}
                Some(local) => {
                    let taken = group.commits.iter().filter(|it| local.takes(it, group.is_active, refresh_before_ms));
                    self.begin_commit(&group.group_id, &taken.cloned().collect::<Vec<_>>(), &mut pending);
                }
                None => pending.push((group.group_id.clone(), Err(ErrorCode::CoordinatorLoadInProgress))),
            }
        }
        Ok(finish_commits(pending).await)
    }

    pub(super) async fn clamp_local(&self, task: &MirrorTask) -> Result<()> {
        self.check_current(task)?;
        if self.parts.groups.is_loading() {
            return Err(unavailable("waiting for the group coordinators"));
        }
        let ranges: BTreeMap<Key, &Range> = task.ranges.iter().map(|it| ((it.topic.clone(), it.partition), it)).collect();
        let (mut ids, mut pending) = (Vec::new(), Pending::new());
        self.parts.groups.for_each_group_id(&mut |id| ids.push(id.clone()));
        ids.sort();
        for id in ids {
            let local = self.local_group(&id).ok_or_else(|| unavailable("waiting for the group coordinators"))?;
            let outside = local.offsets.iter().filter(|it| it.1.offset >= 0).filter_map(|(key, own)| {
                let offset = ranges.get(key).map(|range| own.offset.max(range.start_offset).min(range.end_offset))?;
                (offset != own.offset).then(|| commit(key, offset, &own.metadata))
            });
            let commits: Vec<_> = outside.collect();
            if !local.has_members {
                self.begin_commit(&id, &commits, &mut pending);
            } else if task.kind == REWIND && !commits.is_empty() {
                return Err(unavailable(format!("group {id} has read truncated records: stop its members in this cluster")));
            }
        }
        finish_commits(pending).await.pop().map_or(Ok(()), |problem| Err(unavailable(problem)))
    }

    fn begin_commit(&self, group_id: &Str, commits: &[Commit], pending: &mut Pending) {
        let image = self.image();
        for commits in commits.chunks(OFFSETS_AT_ONCE) {
            let topics = commits.chunk_by(|a, b| a.topic == b.topic).filter_map(|of_topic| {
                let partitions = of_topic.iter().map(|it| CommitPartition {
                    partition: it.partition,
                    offset: it.offset,
                    leader_epoch: NO_EPOCH,
                    metadata: Some(it.metadata.detached()),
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
            pending.push((group_id.clone(), self.parts.groups.ask(group_id, Some(self.offsets_partitions()), command)));
        }
    }
}

async fn finish_commits(pending: Pending) -> Vec<Str> {
    let mut problems = Vec::new();
    for (id, asked) in pending {
        let error = match asked {
            Ok(asked) => match asked.answer().await {
                Answer::CommitOffsets(topics) => topics.iter().flat_map(|it| &it.partitions).map(|it| it.error).find(|it| !it.is_none()),
                Answer::Done(code) => Some(code),
                _ => Some(ErrorCode::UnknownServerError),
            },
            Err(code) => Some(code),
        };
        problems.extend(error.map(|code| Str::from(format!("cannot commit the offsets of group {id}: {code}"))));
    }
    problems
}
