//! Which offset commits and fetches a streams group accepts.
//!
//! A commit with an older member epoch is accepted for tasks that the member has owned since that epoch. A rebalance
//! therefore does not abort the transactions of tasks that stay.

use std::cmp::Ordering;
use std::sync::Arc;

use types::{ErrorCode, Str};

use super::group::StreamsGroup;
use super::member::Member;
use super::topology::Topology;
use crate::CommitOffsets;

/// The tasks that a member has owned since an epoch.
#[derive(Clone, Debug)]
pub(crate) struct TasksSince {
    member: Arc<Member>,
    topology: Arc<Topology>,
    epoch: i32,
}

impl TasksSince {
    /// Whether one of the tasks reads this partition.
    /// Only then may the member commit its offset.
    pub(crate) fn admits(&self, topic: &str, partition: i32) -> bool {
        // `readers` has the ids of the subtopologies that read a topic. A task is such an id with a partition, and
        // `assigned_at` has the member epoch at which the member got it.
        let assigned_at = |id: &Str| self.member.assignment.assigned_at.get(&(id.clone(), partition));
        self.topology.readers.get(topic).into_iter().flatten().filter_map(assigned_at).any(|&at| at <= self.epoch)
    }
}

impl StreamsGroup {
    /// Checks a commit. `Ok(None)` accepts it for all partitions. `Ok(Some)` accepts it only for the partitions of the
    /// returned tasks, because it has an older member epoch.
    pub(crate) fn check_commit(&self, command: &CommitOffsets) -> Result<Option<TasksSince>, ErrorCode> {
        // The request's generation field carries the member epoch.
        let epoch = command.generation;
        let is_transactional = command.transaction.is_some();
        // Before version 3, TxnOffsetCommit has no member id and no epoch, so there is nothing to check for such a
        // producer.
        let is_anonymous = epoch == -1 && command.member_id.is_empty() && command.instance_id.is_none();
        // A negative epoch comes from a client that is not a member, such as an admin tool. It may commit only while
        // the group has no members, whose offsets it would otherwise overwrite.
        if (epoch < 0 && self.is_empty()) || (is_transactional && is_anonymous) {
            return Ok(None);
        }

        let member = self.members.get(&command.member_id).ok_or(ErrorCode::UnknownMemberId)?;
        // `reports_missing_group` is set from OffsetCommit version 9 on, so it stands for the request's version here.
        if !is_transactional && !command.reports_missing_group {
            // A member must be able to handle STALE_MEMBER_EPOCH, which OffsetCommit has only from version 9 on.
            return Err(ErrorCode::UnsupportedVersion);
        }
        match epoch.cmp(&member.assignment.epoch) {
            Ordering::Equal => Ok(None),
            // The coordinator has never given the member this epoch. The error code serves for any mismatch.
            Ordering::Greater => Err(ErrorCode::StaleMemberEpoch),
            Ordering::Less => Ok(Some(TasksSince { member: member.clone(), topology: self.topology.clone(), epoch })),
        }
    }

    /// Checks a fetch. A request without a member is always accepted.
    pub(crate) fn check_fetch(&self, member_id: Option<&Str>, epoch: i32) -> Result<(), ErrorCode> {
        if member_id.is_none() && epoch < 0 {
            return Ok(());
        }
        let member = member_id.and_then(|id| self.members.get(id)).ok_or(ErrorCode::UnknownMemberId)?;
        if epoch == member.assignment.epoch { Ok(()) } else { Err(ErrorCode::StaleMemberEpoch) }
    }
}
