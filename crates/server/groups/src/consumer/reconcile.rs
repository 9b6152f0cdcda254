//! How a member is brought from what it has to what it shall have, in steps that never give a partition to two members.
//!
//! ```text
//!             new target takes something away              it has given it up
//!   Stable ────────────────────────────────▶ Unrevoked ──────────────────────────┐
//!     ▲ ▲                                    Partitions                           │
//!     │ └──────── nothing is missing ───────────────────────────────────────────◀─┤
//!     │                                                                           │
//!     └── the last one is free ── Unreleased ◀── others hold what it shall have ◀─┘
//!                                 Partitions
//! ```
//!
//! A member stays in its epoch while it has something to give up, and enters that of the target with the first step after.

use std::collections::BTreeSet;

use types::{ErrorCode, Uuid, canary};

use super::group::ConsumerGroup;
use super::member::{ConsumerMember, MemberState};
use super::partitions::{HeldPartitions, Partitions, contains, each, holds};

/// What is known of a member when it is brought forward.
pub(crate) struct Step<'a> {
    /// The group as it is now, for what others hold.
    pub(crate) group: &'a ConsumerGroup,
    /// The epoch of the target.
    pub(crate) target_epoch: i32,
    /// What the member shall have.
    pub(crate) target: &'a Partitions,
    /// The topics that it reads.
    pub(crate) subscribed: &'a BTreeSet<Uuid>,
    /// It has just changed what it reads.
    pub(crate) has_subscription_changed: bool,
    /// What it says it holds; `None` if it says nothing.
    pub(crate) owned: Option<&'a Partitions>,
}

impl Step<'_> {
    /// The member as it is after the step; unchanged if nothing can be done now. A member in a state that only a later program
    /// knows must join again with nothing.
    pub(crate) fn take(&self, member: &ConsumerMember) -> Result<ConsumerMember, ErrorCode> {
        match member.state {
            MemberState::Stable if member.epoch != self.target_epoch => Ok(self.next(member, member.epoch)),
            MemberState::Stable if self.has_subscription_changed => Ok(self.without_unsubscribed(member)),
            MemberState::Stable => Ok(member.clone()),
            MemberState::UnrevokedPartitions if self.owns_any(&member.revoking) => {
                Ok(if self.has_subscription_changed { self.without_unsubscribed(member) } else { member.clone() })
            }
            // Where it gave up what it does not read any more, there need not be a new target yet.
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

    /// Holds the member any of these still, as far as is known?
    fn owns_any(&self, partitions: &HeldPartitions) -> bool {
        match self.owned {
            None => true,
            Some(owned) => each(partitions).any(|(topic, partition, _)| contains(owned, topic, partition)),
        }
    }

    /// Takes from the member what it does not read any more, and nothing else.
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
            next.revoking = member.revoking.clone();
        }
        next
    }

    /// The next step towards the target, from this epoch.
    fn next(&self, member: &ConsumerMember, epoch: i32) -> ConsumerMember {
        let is_wanted = |topic, partition| self.subscribed.contains(&topic) && contains(self.target, topic, partition);
        let (mut assigned, mut revoking) = (HeldPartitions::new(), HeldPartitions::new());
        for (topic, partition, since) in each(&member.assigned) {
            let part = if is_wanted(topic, partition) { &mut assigned } else { &mut revoking };
            part.entry(topic).or_default().insert(partition, since);
        }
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
        let mut is_waiting = false;
        for (&topic, numbers) in self.target.iter().filter(|(topic, _)| self.subscribed.contains(topic)) {
            for &partition in numbers {
                if holds(&member.assigned, topic, partition) {
                    continue;
                }
                // What the member itself was about to give up is nobody else's.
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
