//! OffsetDelete (47), version 0: an administrator removes committed offsets of topics that the group does not read.

use std::collections::BTreeSet;

use state_machine::Ticket;
use types::{ErrorCode, Str};

use super::PartitionResult;
use crate::classic::GroupState;
use crate::coordinator::DecisionContext;
use crate::{Answer, GroupCoordinator, GroupRecord};

/// A request to delete offsets.
#[derive(Clone, Debug, PartialEq)]
pub struct DeleteOffsets {
    /// The group.
    pub group_id: Str,
    /// Topics and their partitions.
    pub topics: Vec<(Str, Vec<i32>)>,
}

/// The OffsetDelete response.
#[derive(Clone, Debug, PartialEq)]
pub struct DeleteOffsetsAnswer {
    /// The error code of the whole request.
    pub error: ErrorCode,
    /// Topic by topic, in request order.
    pub topics: Vec<DeletedOffsets>,
}

/// The results for one topic.
#[derive(Clone, Debug, PartialEq)]
pub struct DeletedOffsets {
    /// Its name.
    pub name: Str,
    /// Partition by partition, in request order.
    pub partitions: Vec<PartitionResult>,
}

impl DecisionContext<'_> {
    pub(crate) fn delete_offsets(&mut self, ticket: Ticket, command: DeleteOffsets) {
        let answer = match self.check_delete_offsets(&command.group_id).and_then(|()| self.delete_unread(&command)) {
            Ok(topics) => DeleteOffsetsAnswer { error: ErrorCode::None, topics },
            Err(error) => DeleteOffsetsAnswer { error, topics: Vec::new() },
        };
        self.answer(ticket, Answer::DeleteOffsets(answer));
    }

    /// Only consumers report which topics they read. In other groups with members, any offset may be in use.
    fn check_delete_offsets(&self, group_id: &Str) -> Result<(), ErrorCode> {
        if group_id.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        // `soft` is the in-memory state, and `durable` is the state that the log has.
        // `soft.groups` has only live classic groups. Consumer and streams groups know their topics, so they pass.
        match self.soft.groups.get(group_id.as_str()) {
            Some(group) if group.state() != GroupState::Empty && !group.uses_consumer_protocol() => {
                Err(ErrorCode::NonEmptyGroup)
            }
            // An idle classic group exists only in the log, and passes too. A share group has no committed offsets.
            None if !self.has_group(group_id) || self.share_group(group_id).is_some() => {
                Err(ErrorCode::GroupIdNotFound)
            }
            _ => Ok(()),
        }
    }

    /// Deletes the named offsets, except in topics that the group reads. An offset gets one tombstone, however often it
    /// is named. Fails as a whole if the tombstones do not fit into one batch.
    fn delete_unread(&mut self, command: &DeleteOffsets) -> Result<Vec<DeletedOffsets>, ErrorCode> {
        let group_id = &command.group_id;
        // A group id belongs to at most one of the three kinds of group below. `read_among` returns the named topics
        // that a classic group's members read, or all of them if a subscription cannot be parsed.
        let named = command.topics.iter().map(|(name, _)| name);
        let classic = self.soft.groups.get(group_id.as_str());
        let read_by_classic = classic.map(|group| group.read_among(named)).unwrap_or_default();
        let consumers = self.consumer_group(group_id);
        let streams = self.streams_group(group_id);
        let committed = self.durable.offsets.group(group_id);
        // Pending offsets belong to open transactions. A tombstone removes them too.
        let pending = self.durable.pending.group(group_id);

        let mut to_delete = BTreeSet::new();
        let mut topics = Vec::with_capacity(command.topics.len());
        for (name, partitions) in &command.topics {
            let is_read = read_by_classic.contains(name.as_bytes())
                || consumers.is_some_and(|group| group.is_subscribed_to(name))
                || streams.is_some_and(|group| group.is_subscribed_to(name));
            if !is_read {
                let committed = committed.and_then(|topics| topics.get(name.as_str()));
                let pending = pending.and_then(|topics| topics.get(name.as_str()));
                for partition in partitions {
                    let has_offset = committed.is_some_and(|offsets| offsets.contains_key(partition))
                        || pending.is_some_and(|offsets| offsets.contains_key(partition));
                    if has_offset {
                        to_delete.insert((name, *partition));
                    }
                }
            }

            let error = if is_read { ErrorCode::GroupSubscribedToTopic } else { ErrorCode::None };
            let partitions = partitions.iter().map(|&partition| PartitionResult { partition, error }).collect();
            topics.push(DeletedOffsets { name: name.clone(), partitions });
        }

        let tombstone = |(name, partition)| GroupRecord::offset_tombstone(group_id, name, partition);
        let records: Vec<GroupRecord> = to_delete.into_iter().map(tombstone).collect();
        self.check_size(group_id, &records).map_err(|refusal| refusal.code)?;
        // `out` collects the records that the coordinator appends to `__consumer_offsets`.
        self.out.records.extend(records);
        Ok(topics)
    }
}

impl GroupCoordinator {
    /// The tombstones for all offsets of a group, including pending ones.
    pub(crate) fn offset_tombstones<'t>(&'t self, group_id: &'t Str) -> impl Iterator<Item = GroupRecord> + 't {
        let committed = self.offsets.group(group_id).into_iter().flatten().flat_map(move |(topic, offsets)| {
            offsets.keys().map(move |&partition| GroupRecord::offset_tombstone(group_id, topic, partition))
        });
        // A tombstone also drops the pending offsets of its partition, so only the other partitions need one more.
        let pending = self.pending.group(group_id).into_iter().flatten().flat_map(move |(topic, open)| {
            let uncommitted = move |&&partition: &&i32| self.offsets.get(group_id, topic, partition).is_none();
            let open = open.keys().filter(uncommitted);
            open.map(move |&partition| GroupRecord::offset_tombstone(group_id, topic, partition))
        });
        committed.chain(pending)
    }
}
