//! OffsetCommit (8), versions 2-10, and TxnOffsetCommit (28): a group stores its positions.
//!
//! A member commits with its generation. A client without a member id may commit only while the group is empty, and
//! creates the group if it does not exist. Offsets are stored by topic name, so the caller resolves the topic ids of
//! version 10.

use state_machine::{Ticket, for_newcomers};
use types::{ErrorCode, LeaderEpoch, Offset, Str, Uuid};

use super::by_partition::MAX_ENTRY_BYTES;
use super::{OffsetAndMetadata, PartitionResult};
use crate::classic::GroupState;
use crate::consumer::HeldSince;
use crate::coordinator::DecisionContext;
use crate::streams::TasksSince;
use crate::{Answer, GroupRecord, Producer};

/// A request to commit offsets.
#[derive(Clone, Debug, PartialEq)]
pub struct CommitOffsets {
    /// The group.
    pub group_id: Str,
    /// The generation of the member that commits; -1 for none.
    pub generation: i32,
    /// The member that commits; empty for none.
    pub member_id: Str,
    /// Its instance id, if it is static.
    pub instance_id: Option<Str>,
    /// The retention of the offsets, if the request has one (versions 2 to 4).
    pub retention_ms: Option<i64>,
    /// OffsetCommit 9 and TxnOffsetCommit 6 and later: a missing group is reported as such.
    pub reports_missing_group: bool,
    /// The transaction that the commit is part of.
    pub transaction: Option<Producer>,
    /// The offsets.
    pub topics: Vec<CommitTopic>,
}

impl CommitOffsets {
    /// The error for an old member epoch. Before TxnOffsetCommit 6, producers treat STALE_MEMBER_EPOCH as fatal.
    fn stale_epoch(&self) -> ErrorCode {
        if self.transaction.is_some() && !self.reports_missing_group {
            ErrorCode::IllegalGeneration
        } else {
            ErrorCode::StaleMemberEpoch
        }
    }
}

/// The offsets of one topic.
#[derive(Clone, Debug, PartialEq)]
pub struct CommitTopic {
    /// Its name.
    pub name: Str,
    /// Its id, or zero.
    pub topic_id: Uuid,
    /// The offsets by partition.
    pub partitions: Vec<CommitPartition>,
}

/// The offset of one partition.
#[derive(Clone, Debug, PartialEq)]
pub struct CommitPartition {
    /// The partition.
    pub partition: i32,
    /// The next record to read.
    pub offset: Offset,
    /// The leader epoch of the last record read, or -1.
    pub leader_epoch: LeaderEpoch,
    /// The client's metadata for the offset.
    pub metadata: Option<Str>,
}

impl CommitPartition {
    /// Marks a member's commit without a leader epoch to a mirrored topic. It sets [`OffsetAndMetadata::is_local`].
    pub const LOCAL: LeaderEpoch = LeaderEpoch::MIN;
    /// The same for a client outside the group. It also sets [`OffsetAndMetadata::is_reset`].
    pub const RESET: LeaderEpoch = LeaderEpoch::MIN + 1;
}

/// The results for one topic.
#[derive(Clone, Debug, PartialEq)]
pub struct CommittedTopic {
    /// Its name.
    pub name: Str,
    /// Its id, as in the request.
    pub topic_id: Uuid,
    /// Partition by partition, in request order.
    pub partitions: Vec<PartitionResult>,
}

impl CommittedTopic {
    pub(crate) fn failed(mut self, code: ErrorCode) -> CommittedTopic {
        for partition in &mut self.partitions {
            partition.error = code;
        }
        self
    }
}

/// The partitions that a commit with an older member epoch may include.
#[derive(Clone, Debug)]
enum Owned {
    Partitions(Box<HeldSince>),
    Tasks(TasksSince),
}

impl Owned {
    fn admits(&self, topic: &str, topic_id: Uuid, partition: i32) -> bool {
        match self {
            Owned::Partitions(partitions) => partitions.admits(topic_id, partition),
            Owned::Tasks(tasks) => tasks.admits(topic, partition),
        }
    }
}

impl DecisionContext<'_> {
    /// Writes a record for each acceptable offset, and responds with a result for each partition.
    pub(crate) fn commit_offsets(&mut self, ticket: Ticket, command: CommitOffsets) {
        let mut records = Vec::new();
        // The partitions are processed even after a failed check, because the response must list them all.
        let checked = self.check_commit(&command);
        let owned = checked.as_ref().ok().and_then(Option::as_ref);
        let mut topics = Vec::with_capacity(command.topics.len());
        for topic in &command.topics {
            topics.push(self.commit_topic(&command, topic, owned, &mut records));
        }

        // An error of the whole request replaces the result of every partition, and no record is written.
        let size: usize = records.iter().map(GroupRecord::estimated_bytes).sum();
        // `check_size` fails if the records do not fit into one batch of the offsets topic.
        let refusal = match checked {
            Ok(_) if self.check_size(&command.group_id, &records).is_err() => Some(ErrorCode::InvalidCommitOffsetSize),
            Ok(_) if !self.has_memory_for(&command, &records, size) => {
                self.soft.rejections.note(&state_machine::limits::OFFSET_MEMORY);
                Some(ErrorCode::PolicyViolation)
            }
            Ok(_) => None,
            Err(ErrorCode::StaleMemberEpoch) => Some(command.stale_epoch()),
            Err(code) => Some(code),
        };
        match refusal {
            None => self.out.records.append(&mut records),
            Some(code) => topics = topics.into_iter().map(|topic| topic.failed(code)).collect(),
        }
        self.answer(ticket, Answer::CommitOffsets(topics));
    }

    /// Whether these offsets fit into the memory limit. Near the limit, a commit is accepted only if each offset
    /// replaces one and its metadata does not grow. That needs no memory, except in a transaction, which keeps both
    /// offsets until it ends. `size` is the estimated size of the records.
    fn has_memory_for(&self, command: &CommitOffsets, records: &[GroupRecord], size: usize) -> bool {
        // In the worst case, each offset adds a group, a topic and a partition to the map: `MAX_ENTRY_BYTES` in all.
        let worst_case = self.soft.usage.offset_bytes().saturating_add(size + records.len() * MAX_ENTRY_BYTES);
        let limit = self.soft.options.max_offset_bytes;
        // `for_newcomers` is seven eighths of the limit.
        if worst_case <= for_newcomers(limit) {
            return true;
        }

        let replaces_without_growth = |record: &GroupRecord| match record {
            GroupRecord::OffsetCommit { key, value: Some(value) }
            | GroupRecord::TransactionalOffsetCommit { key, value, .. } => {
                let current = self.durable.offsets.get(&key.group, &key.topic, key.partition);
                current.is_some_and(|current| value.metadata.len() <= current.metadata.len())
            }
            _ => false,
        };
        records.iter().all(replaces_without_growth) && (command.transaction.is_none() || worst_case <= limit)
    }

    /// Checks a commit. `Some` limits it to certain partitions, because its member epoch is old. If the coordinator is
    /// delaying the response to the member's heartbeat (a *held* heartbeat), it responds now, so that the commit does
    /// not wait behind it.
    fn check_commit(&mut self, command: &CommitOffsets) -> Result<Option<Owned>, ErrorCode> {
        if command.transaction.is_some() && command.group_id.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        // The error is retriable, and the retry finds a new group when the deletion is complete.
        if self.soft.is_being_deleted(&command.group_id) {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }

        if let Some(consumers) = self.consumer_group(&command.group_id) {
            let checked = consumers.check_commit(command);
            // The held heartbeat gets its response even if the commit is rejected.
            self.release_consumer(&command.group_id, &command.member_id);
            return Ok(checked?.map(Box::new).map(Owned::Partitions));
        }
        if let Some(streams) = self.streams_group(&command.group_id) {
            return Ok(streams.check_commit(command)?.map(Owned::Tasks));
        }
        // A share group keeps its positions at the share coordinators, and has no committed offsets.
        if self.share_group(&command.group_id).is_some() {
            return Err(ErrorCode::GroupIdNotFound);
        }
        self.check_classic_commit(command)?;
        Ok(None)
    }

    /// Checks a commit to a classic group. Outside a transaction, an accepted commit also restarts the member's
    /// session.
    fn check_classic_commit(&mut self, command: &CommitOffsets) -> Result<(), ErrorCode> {
        let is_transactional = command.transaction.is_some();
        // Only a group with members or joining clients has in-memory state.
        let Some(mut group) = self.live_group(&command.group_id) else { return self.check_empty_commit(command) };
        let state = group.group.state();
        // A client that is no member, such as an admin tool, may commit while the group is empty.
        if command.generation < 0 && state == GroupState::Empty {
            return Ok(());
        }

        let has_identity = command.generation >= 0 || !command.member_id.is_empty() || command.instance_id.is_some();
        if !has_identity {
            // Old producers commit in transactions without a member id.
            return if is_transactional { Ok(()) } else { Err(ErrorCode::UnknownMemberId) };
        }
        // The member must exist, and a static member must be the current one for its instance id.
        group.group.validate_member(&command.member_id, command.instance_id.as_deref())?;
        // `canary::planted` enables a deliberate bug, and is true only in tests.
        if command.generation != group.group.generation && !types::canary::planted("stale-commit-taken") {
            return Err(ErrorCode::IllegalGeneration);
        }
        // A producer sends this commit, so it does not show that the member is alive.
        if is_transactional {
            return Ok(());
        }

        // If the coordinator is delaying the response to this member's heartbeat, it sends it now, so that the commit's
        // response does not wait behind it.
        group.complete_held_heartbeat(&command.member_id, ErrorCode::None);
        // The member has the new generation, but not its assignment yet.
        if state == GroupState::CompletingRebalance {
            return Err(ErrorCode::RebalanceInProgress);
        }
        group.restart_session(&command.member_id);
        Ok(())
    }

    /// Checks a commit to a classic group without members, or to a group that does not exist.
    fn check_empty_commit(&self, command: &CommitOffsets) -> Result<(), ErrorCode> {
        let exists = self.has_group(&command.group_id);
        // A commit without a generation comes from a client that is no member, and may create the group.
        if command.generation < 0 {
            let has_capacity = exists || self.has_capacity_for_group();
            return if has_capacity { Ok(()) } else { Err(ErrorCode::PolicyViolation) };
        }

        if exists {
            Err(ErrorCode::UnknownMemberId)
        } else if command.reports_missing_group {
            Err(ErrorCode::GroupIdNotFound)
        } else {
            Err(ErrorCode::IllegalGeneration)
        }
    }

    /// Appends a record for each acceptable partition of the topic, and returns the results of all.
    fn commit_topic(
        &self,
        command: &CommitOffsets,
        topic: &CommitTopic,
        owned: Option<&Owned>,
        records: &mut Vec<GroupRecord>,
    ) -> CommittedTopic {
        // A request without a topic id refers to the topic that has the name now. Only `owned` needs the id.
        let topic_id =
            if owned.is_some() && topic.topic_id.is_zero() { self.present_id(&topic.name) } else { topic.topic_id };

        let mut results = Vec::with_capacity(topic.partitions.len());
        for partition in &topic.partitions {
            let mut error = ErrorCode::None;
            if owned.is_some_and(|owned| !owned.admits(&topic.name, topic_id, partition.partition)) {
                error = command.stale_epoch();
            } else if is_longer_than(partition.metadata.as_deref(), self.soft.options.offset_metadata_max_bytes) {
                let needed = partition.metadata.as_ref().map_or(0, |metadata| metadata.len());
                self.soft.rejections.note_for(&state_machine::limits::OFFSET_METADATA, &command.group_id, needed);
                error = ErrorCode::OffsetMetadataTooLarge;
            } else {
                records.push(self.commit_record(command, topic, partition));
            }
            results.push(PartitionResult { partition: partition.partition, error });
        }
        CommittedTopic { name: topic.name.clone(), topic_id: topic.topic_id, partitions: results }
    }

    /// The record that stores one partition's offset.
    fn commit_record(&self, command: &CommitOffsets, topic: &CommitTopic, partition: &CommitPartition) -> GroupRecord {
        let now_ms = self.now.wall_ms;
        // `LOCAL` and `RESET` are markers in place of a leader epoch, for a commit without one to a mirrored topic.
        // They become flags, and the epoch is stored as -1. `order` is set when the record is applied.
        let offset = OffsetAndMetadata {
            offset: partition.offset,
            leader_epoch: partition.leader_epoch.max(types::NO_EPOCH),
            metadata: partition.metadata.clone().unwrap_or_default(),
            commit_timestamp: now_ms,
            expire_timestamp: match command.transaction {
                Some(_) => None,
                None => command.retention_ms.map(|retention_ms| now_ms.saturating_add(retention_ms)),
            },
            topic_id: topic.topic_id,
            is_local: matches!(partition.leader_epoch, CommitPartition::LOCAL | CommitPartition::RESET),
            is_reset: partition.leader_epoch == CommitPartition::RESET,
            order: 0,
        };
        match command.transaction {
            Some(producer) => GroupRecord::transactional_offset(
                producer,
                &command.group_id,
                &topic.name,
                partition.partition,
                &offset,
            ),
            None => GroupRecord::offset(&command.group_id, &topic.name, partition.partition, &offset),
        }
    }
}

/// Whether the text has more than `limit` UTF-16 units. Kafka counts those, although its setting says bytes.
fn is_longer_than(text: Option<&str>, limit: usize) -> bool {
    text.is_some_and(|text| text.len() > limit && text.encode_utf16().count() > limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_is_measured_in_utf16_units() {
        assert!(!is_longer_than(None, 0));
        assert!(!is_longer_than(Some("ééé"), 3));
        assert!(is_longer_than(Some("éééé"), 3));
        assert!(is_longer_than(Some("😀😀"), 3));
    }
}
