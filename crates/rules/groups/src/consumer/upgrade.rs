//! Upgrades a classic group to the consumer protocol when a member with that protocol joins it.
//!
//! The members keep their assignments, and use the classic protocol until each is restarted. The generation continues
//! as the epoch. Members with a waiting join or sync must rejoin.
//!
//! A `Draft` is a working copy of the new group. Its records take effect only when the caller commits it. `soft` is the
//! coordinator's in-memory state, which has the classic groups. A *target* is the assignment that the coordinator wants
//! the members to reach. It is computed again when its epoch is behind the group's.

use types::{ErrorCode, Str};

use super::consumer_protocol;
use super::draft::Draft;
use super::heartbeat::Refusal;
use super::member::{ClassicMember, ConsumerMember, MemberState, partitions_of};
use super::partitions::{HeldPartitions, collect};
use super::record::ConsumerEntry;
use super::topics::Topics;
use crate::classic::{ClassicGroup, GroupState};
use crate::coordinator::DecisionContext;
use crate::{Answer, GroupRecord, JoinAnswer, SyncAnswer};

impl DecisionContext<'_> {
    /// Rewrites the classic group as a group of the consumer protocol. After an error, the caller discards `draft`.
    pub(super) fn upgrade(&self, draft: &mut Draft<'_>) -> Result<(), Refusal> {
        let group_id = draft.id.clone();
        // The error code and the messages are those of Apache Kafka.
        let refused = |reason: &str| {
            let message = format!("Cannot upgrade classic group {group_id} to consumer group because {reason}.");
            Err(Refusal::new(ErrorCode::GroupIdNotFound, message))
        };

        // The tombstone deletes the classic group's record. `write_beside` adds it without applying it to the new
        // group.
        draft.write_beside(GroupRecord::group_tombstone(&group_id));
        // A classic group without members is only deleted, whatever the migration policy is.
        let live = self.soft.groups.get(group_id.as_str());
        let Some(live) = live.filter(|group| group.state() != GroupState::Empty) else { return Ok(()) };

        let options = self.soft.options.of_group(&group_id);
        if !options.migration.allows_upgrade() {
            return refused("online upgrade is disabled");
        }
        if !live.uses_consumer_protocol() {
            return refused("the group does not use the consumer embedded protocol");
        }
        if live.members.len() > options.max_group_size {
            return refused("the group size exceeds the consumer group maximum size");
        }
        let members = match members_of(live, &self.soft.topics) {
            Ok(members) => members,
            Err(reason) => return refused(reason),
        };

        for (id, member) in &members {
            draft.write(ConsumerEntry::member(id, member));
        }
        // The hash of the subscribed topics' metadata is stored with the epoch, so that a later change is detected.
        let hash = self.soft.topics.hash_of(&draft.group().subscribed_topics());
        // An unfinished rebalance must still happen. So the group's epoch then passes the target's, which is the
        // generation.
        let epoch =
            if live.state() == GroupState::Stable { live.generation } else { live.generation.saturating_add(1) };
        draft.write(ConsumerEntry::epoch(epoch, hash));
        // Each member's target is the assignment that it has, so the upgrade itself moves no partition.
        for (id, member) in &members {
            draft.write(ConsumerEntry::target(id, &partitions_of(&member.assigned)));
        }
        // This is the time at which the target was computed. With 0, the minimum interval between two assignments does
        // not delay the next target.
        let long_ago_ms = 0;
        draft.write(ConsumerEntry::target_epoch(live.generation, long_ago_ms));
        for (id, member) in &members {
            draft.write(ConsumerEntry::assignment(id, member));
        }
        Ok(())
    }

    /// Removes the classic group. Members with waiting requests rejoin, and the sessions continue in the new group.
    pub(super) fn remove_upgraded_group(&mut self, group_id: &Str) {
        let Some(mut classic) = self.soft.groups.remove(group_id.as_str()) else { return };
        classic.cancel_timers(&mut self.soft.timers);

        // `abandon` returns each waiting request with a placeholder response of its type.
        let mut waiting = Vec::new();
        classic.abandon(&mut waiting);
        for (ticket, answer) in waiting {
            let response = match answer {
                Answer::Join(joining) => {
                    Answer::Join(JoinAnswer::refused(ErrorCode::RebalanceInProgress, joining.member_id))
                }
                Answer::Sync(_) => Answer::Sync(SyncAnswer::refused(ErrorCode::RebalanceInProgress)),
                // The only other waiting request is a heartbeat whose response was being delayed.
                _ => Answer::Heartbeat(ErrorCode::RebalanceInProgress),
            };
            self.answer(ticket, response);
        }
        for member in classic.members.iter() {
            self.restart_consumer_session(group_id, &member.member_id, member.session_timeout_ms);
        }
    }
}

const MALFORMED: &str = "the embedded consumer protocol is malformed";
/// An upgrade would lose the user data in the assignments.
const CUSTOM: &str = "an unsupported custom assignor is in use. Please refer to the documentation or switch to a default \
                      assignor before re-attempting the upgrade";

/// Converts the members for the new group, or returns why that is impossible.
fn members_of(classic: &ClassicGroup, topics: &Topics) -> Result<Vec<(Str, ConsumerMember)>, &'static str> {
    let mut members = Vec::with_capacity(classic.members.len());
    for member in classic.members.iter() {
        // Use the member's first protocol. A member that joined after the last generation need not support the selected
        // one.
        let metadata = member.protocols().first().map(|(_, metadata)| metadata.clone()).unwrap_or_default();
        let subscription = consumer_protocol::subscription(&metadata).map_err(|_| MALFORMED)?;
        let assignment = consumer_protocol::assignment(&member.assignment).map_err(|_| MALFORMED)?;
        if assignment.has_user_data {
            return Err(CUSTOM);
        }

        // The consumer protocol names topics by id. Partitions of deleted topics are dropped.
        let by_name = assignment.topics.into_iter();
        let by_id = collect(by_name.filter_map(|(name, numbers)| Some((topics.topic(&name)?.id, numbers))));
        // Each partition is stored with the epoch since which the member has owned it.
        let epoch = classic.generation;
        let assigned: HeldPartitions = by_id
            .into_iter()
            .map(|(topic, numbers)| (topic, numbers.into_iter().map(|number| (number, epoch)).collect()))
            .collect();
        let upgraded = ConsumerMember {
            instance_id: member.instance_id.clone(),
            rack_id: subscription.rack_id,
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            topics: subscription.topics,
            regex: None,
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            assignor: None,
            classic: Some(ClassicMember {
                session_timeout_ms: member.session_timeout_ms,
                protocols: member.protocols().to_vec(),
            }),
            epoch,
            previous_epoch: epoch,
            state: MemberState::Stable,
            assigned,
            revoking: HeldPartitions::new(),
        };
        members.push((member.member_id.clone(), upgraded));
    }
    Ok(members)
}
