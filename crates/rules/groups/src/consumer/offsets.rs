//! Which offset commits and fetches a group of the consumer protocol accepts: those of its members, with their epoch.
//!
//! A commit with an older epoch is accepted for a partition that the member has owned since that epoch (KIP-1251),
//! because the member keeps reading it while it revokes others.

use types::{ErrorCode, Str, Uuid};

use super::group::ConsumerGroup;
use super::member::ConsumerMember;
use crate::CommitOffsets;

/// The partitions that a member has owned since an epoch. A commit with that older epoch may include only these.
#[derive(Clone, Debug)]
pub(crate) struct HeldSince {
    member: ConsumerMember,
    epoch: i32,
}

impl HeldSince {
    /// May this partition be committed?
    pub(crate) fn admits(&self, topic: Uuid, partition: i32) -> bool {
        self.member.held_since(topic, partition).is_some_and(|since| since <= self.epoch)
    }
}

impl ConsumerGroup {
    /// Checks a commit. `Ok(None)` allows all its partitions, and `Some` only those that the member has owned since the
    /// commit's epoch.
    pub(crate) fn check_commit(&self, command: &CommitOffsets) -> Result<Option<HeldSince>, ErrorCode> {
        // In this protocol, a commit's generation is the member epoch.
        let epoch = command.generation;
        // A client that is no member, such as an administrator, sends a negative epoch. It may commit while the group
        // is empty, because it then overwrites no member's progress.
        if epoch < 0 && self.is_empty() {
            return Ok(None);
        }
        let is_transactional = command.transaction.is_some();
        // Old producers commit in transactions without a member id.
        if is_transactional && epoch == -1 && command.member_id.is_empty() && command.instance_id.is_none() {
            return Ok(None);
        }

        let member = self.member(&command.member_id).ok_or(ErrorCode::UnknownMemberId)?;
        // `reports_missing_group` means OffsetCommit 9 or later. Older versions do not support STALE_MEMBER_EPOCH, so
        // only a classic member, which uses JoinGroup and SyncGroup, may send them. A transactional commit comes in
        // TxnOffsetCommit, to which this version does not apply.
        if !is_transactional && !member.is_classic() && !command.reports_missing_group {
            return Err(ErrorCode::UnsupportedVersion);
        }
        match epoch.cmp(&member.epoch) {
            std::cmp::Ordering::Equal => Ok(None),
            // A classic member does not know STALE_MEMBER_EPOCH.
            _ if member.is_classic() => Err(ErrorCode::IllegalGeneration),
            std::cmp::Ordering::Greater => Err(ErrorCode::StaleMemberEpoch),
            std::cmp::Ordering::Less => Ok(Some(HeldSince { member: member.clone(), epoch })),
        }
    }

    /// May this member fetch offsets?
    pub(crate) fn check_fetch(&self, member_id: Option<&Str>, epoch: i32) -> Result<(), ErrorCode> {
        // A request that names no member, such as an administrator's, is not checked.
        if member_id.is_none() && epoch < 0 {
            return Ok(());
        }
        let member = member_id.and_then(|id| self.member(id)).ok_or(ErrorCode::UnknownMemberId)?;
        if epoch == member.epoch {
            Ok(())
        } else if member.is_classic() {
            Err(ErrorCode::IllegalGeneration)
        } else {
            Err(ErrorCode::StaleMemberEpoch)
        }
    }
}
