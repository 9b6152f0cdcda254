//! Moves a member from its assignment to its target, in steps that never give a partition to two members.
//!
//! ```text
//!             new target takes something away              it has given it up
//!   Stable ────────────────────────────────▶ Unrevoked ──────────────────────────┐
//!     ▲ ▲                                    Partitions                           │
//!     │ └──────── nothing is missing ───────────────────────────────────────────◀─┤
//!     │                                                                           │
//!     └── the last one is free ── Unreleased ◀── others own parts of its target ◀─┘
//!                                 Partitions
//! ```
//!
//! A member keeps its epoch while it has partitions to revoke, and gets the target's epoch in the next step after that.

use std::collections::BTreeSet;

use types::{ErrorCode, Uuid, canary};

use super::group::ConsumerGroup;
use super::member::{ConsumerMember, MemberState};
use super::partitions::{HeldPartitions, Partitions, contains, each, holds};

/// The input of one reconciliation step of a member.
pub(crate) struct Step<'a> {
    /// The current group, which shows the partitions that other members own.
    pub(crate) group: &'a ConsumerGroup,
    /// The epoch of the target.
    pub(crate) target_epoch: i32,
    /// The member's target assignment.
    pub(crate) target: &'a Partitions,
    /// The topics that it reads.
    pub(crate) subscribed: &'a BTreeSet<Uuid>,
    /// Its subscription has just changed.
    pub(crate) has_subscription_changed: bool,
    /// The partitions that it reports as owned; `None` if its heartbeat omits them.
    pub(crate) owned: Option<&'a Partitions>,
}

impl Step<'_> {
    /// Returns the member after the step, unchanged if no progress is possible. A member in a state that only a newer
    /// version knows must rejoin without partitions.
    pub(crate) fn take(&self, member: &ConsumerMember) -> Result<ConsumerMember, ErrorCode> {
        match member.state {
            MemberState::Stable if member.epoch != self.target_epoch => Ok(self.next(member, member.epoch)),
            MemberState::Stable if self.has_subscription_changed => Ok(self.without_unsubscribed(member)),
            MemberState::Stable => Ok(member.clone()),
            // The member has not confirmed the revocation yet, so it makes no progress.
            MemberState::UnrevokedPartitions if self.owns_any(&member.revoking) => {
                Ok(if self.has_subscription_changed { self.without_unsubscribed(member) } else { member.clone() })
            }
            // The revocation is complete, so the epoch advances. If it revoked partitions because it unsubscribed,
            // there may be no new target yet, so the target's epoch is the limit.
            MemberState::UnrevokedPartitions => {
                Ok(self.next(member, member.epoch.saturating_add(1).min(self.target_epoch)))
            }
            MemberState::UnreleasedPartitions => Ok(self.next(member, member.epoch)),
            MemberState::Unknown(_) if self.owned.is_some_and(Partitions::is_empty) => {
                Ok(self.next(member, self.target_epoch))
            }
            MemberState::Unknown(_) => Err(ErrorCode::FencedMemberEpoch),
        }
    }

    /// Whether the member may still own any of these partitions.
    fn owns_any(&self, partitions: &HeldPartitions) -> bool {
        match self.owned {
            // A heartbeat omits the owned partitions if they are unchanged, so it confirms no revocation.
            None => true,
            Some(owned) => each(partitions).any(|(topic, partition, _)| contains(owned, topic, partition)),
        }
    }

    /// Revokes only the partitions of topics that the member no longer subscribes to.
    fn without_unsubscribed(&self, member: &ConsumerMember) -> ConsumerMember {
        let mut next = member.clone();
        next.assigned.retain(|topic, numbers| {
            let stays = self.subscribed.contains(topic);
            if !stays {
                next.revoking.entry(*topic).or_default().append(numbers);
            }
            stays
        });
        if next.assigned == member.assigned {
            return next;
        }

        if self.owns_any(&next.revoking) {
            next.state = MemberState::UnrevokedPartitions;
        } else {
            // The member has given those partitions up already, so it need not revoke them.
            next.revoking = member.revoking.clone();
        }
        next
    }

    /// The next step toward the target. The member gets `epoch` if it must first revoke partitions, and otherwise the
    /// target's epoch.
    fn next(&self, member: &ConsumerMember, epoch: i32) -> ConsumerMember {
        let is_wanted = |topic, partition| self.subscribed.contains(&topic) && contains(self.target, topic, partition);
        let mut assigned = HeldPartitions::new();
        let mut revoking = HeldPartitions::new();
        // `since` is the epoch in which the member got the partition.
        for (topic, partition, since) in each(&member.assigned) {
            let destination = if is_wanted(topic, partition) { &mut assigned } else { &mut revoking };
            destination.entry(topic).or_default().insert(partition, since);
        }

        // A member that may still own unwanted partitions must revoke them before it gets new ones. If its heartbeat
        // shows that it owns none of them, they are dropped without a revocation. `advance_to` also overwrites the
        // member's previous epoch, so it is called only for a change.
        let mut next = member.clone();
        if !revoking.is_empty() && self.owns_any(&revoking) {
            if epoch != next.epoch {
                next.advance_to(epoch);
            }
            next.state = MemberState::UnrevokedPartitions;
            next.assigned = assigned;
            next.revoking = revoking;
            return next;
        }

        // Otherwise it gets the partitions of its target that are free, and waits for the others.
        let mut is_waiting = false;
        for (&topic, numbers) in self.target.iter().filter(|(topic, _)| self.subscribed.contains(topic)) {
            for &partition in numbers {
                if holds(&member.assigned, topic, partition) {
                    continue;
                }
                // `is_held` is true if any member owns the partition. That includes this member, which need not wait
                // for a partition that it was revoking itself. `canary::planted` enables a deliberate bug, and is true
                // only in tests.
                let is_held = self.group.is_held(topic, partition) && !canary::planted("assignment-before-revocation");
                if is_held && !holds(&member.revoking, topic, partition) {
                    is_waiting = true;
                } else {
                    assigned.entry(topic).or_default().insert(partition, self.target_epoch);
                }
            }
        }

        if next.epoch != self.target_epoch {
            next.advance_to(self.target_epoch);
        }
        next.state = if is_waiting { MemberState::UnreleasedPartitions } else { MemberState::Stable };
        next.assigned = assigned;
        next.revoking = HeldPartitions::new();
        next
    }
}
