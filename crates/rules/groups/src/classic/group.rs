//! `ClassicGroup`: the in-memory state of a classic group, its queries and its record. `context.rs` changes it.
//!
//! A *pending member* has received an id, but has not joined with it yet.

use std::collections::BTreeSet;

use bytes::Bytes;
use internal_records::GroupMetadataValue;
use state_machine::Ticket;
use types::{ErrorCode, Str, TimestampMs};

use super::member::Member;
use super::members::Members;
use super::pending::PendingJoins;
use super::subscription::{each_assigned_topic, each_topic};
use super::{CONSUMER, GroupState, JoinAnswer, JoinedMember, SyncAnswer};
use crate::stored::StoredGroup;
use crate::timers::{Timer, Timers};
use crate::{Answer, GroupRecord, Usage};

/// The first rebalance of a group waits while members keep joining. It waits in steps, and at most for their rebalance
/// timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct InitialDelay {
    /// The length of the current step.
    pub(crate) delay_ms: i32,
    /// The time left for further steps.
    pub(crate) remaining_ms: i32,
}

/// A live group: a classic group that has in-memory state, because it has members or pending members.
#[derive(Debug)]
pub(crate) struct ClassicGroup {
    pub(crate) id: Str,
    state: GroupState,
    previous_state: GroupState,
    state_timestamp: Option<TimestampMs>,
    pub(crate) generation: i32,
    pub(crate) protocol_type: Option<Str>,
    pub(crate) protocol_name: Option<Str>,
    pub(crate) leader: Option<Str>,
    pub(crate) members: Members,
    pub(crate) pending_joins: PendingJoins,
    /// Members of this generation that have not synced yet.
    pub(crate) pending_syncs: BTreeSet<Str>,
    /// A member joined during the current step of the initial delay.
    pub(crate) new_member_added: bool,
    pub(crate) initial_delay: Option<InitialDelay>,
}

impl ClassicGroup {
    /// A new, empty group.
    pub(crate) fn new(id: Str, wall_ms: TimestampMs) -> ClassicGroup {
        ClassicGroup {
            id,
            state: GroupState::Empty,
            previous_state: GroupState::Dead,
            state_timestamp: Some(wall_ms),
            generation: 0,
            protocol_type: None,
            protocol_name: None,
            leader: None,
            members: Members::default(),
            pending_joins: PendingJoins::default(),
            pending_syncs: BTreeSet::new(),
            new_member_added: false,
            initial_delay: None,
        }
    }

    /// Restores a group from its record.
    pub(crate) fn from_stored(id: Str, stored: &StoredGroup) -> ClassicGroup {
        // The stored timestamp replaces the zero below.
        let mut group = ClassicGroup::new(id, 0);
        // A group is stored with members only when all of them have an assignment.
        group.state = if stored.members.is_empty() { GroupState::Empty } else { GroupState::Stable };
        group.state_timestamp = stored.state_timestamp;
        group.generation = stored.generation;
        group.protocol_type = stored.protocol_type.clone();
        group.protocol_name = stored.protocol_name.clone();
        group.leader = stored.leader.clone();
        for member in &stored.members {
            group.members.insert(Member::from_stored(member, stored.protocol_name.as_ref()));
        }
        // The record has exactly these members' metadata, so no replaced metadata is charged to the memory limit.
        group.members.note_stored();
        group
    }

    /// Charges the group's memory to `usage` from now on.
    pub(crate) fn count_in(&mut self, usage: &Usage) {
        self.members.count_in(usage);
        self.pending_joins.count_in(usage);
    }

    pub(crate) fn state(&self) -> GroupState {
        self.state
    }

    /// The state before the last transition. It is `Dead` until the first one.
    pub(crate) fn previous_state(&self) -> GroupState {
        self.previous_state
    }

    pub(crate) fn state_timestamp(&self) -> Option<TimestampMs> {
        self.state_timestamp
    }

    /// Changes the group's state.
    pub(crate) fn transition_to(&mut self, next: GroupState, wall_ms: TimestampMs) {
        assert!(self.state.precedes(next), "group {} cannot go from {} to {next}", self.id, self.state);
        self.previous_state = self.state;
        self.state = next;
        self.state_timestamp = Some(wall_ms);
    }

    /// Whether the group is empty and has no pending members, so that its record describes it fully.
    pub(crate) fn is_idle(&self) -> bool {
        self.state == GroupState::Empty && self.pending_joins.is_empty()
    }

    pub(crate) fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader.as_str() == member_id)
    }

    pub(crate) fn uses_consumer_protocol(&self) -> bool {
        self.protocol_type.as_ref().is_some_and(|protocol_type| protocol_type.as_str() == CONSUMER)
    }

    /// Whether all members have rejoined, and all pending members have joined.
    pub(crate) fn all_joined(&self) -> bool {
        self.members.len() == self.members.awaiting_join() && self.pending_joins.is_empty()
    }

    /// Whether a member with these protocols is compatible with the group.
    pub(crate) fn supports_protocols<'n>(&self, protocol_type: &str, mut names: impl Iterator<Item = &'n Str>) -> bool {
        // The first member sets the group's protocol type, and needs only to name one type and one protocol.
        if self.state == GroupState::Empty {
            !protocol_type.is_empty() && names.next().is_some()
        } else {
            self.protocol_type.as_ref().is_some_and(|ours| ours.as_str() == protocol_type)
                && names.any(|name| self.members.all_support(name))
        }
    }

    /// Checks that the member exists, and that it is the current member for its instance id.
    pub(crate) fn validate_member(&self, member_id: &str, instance_id: Option<&str>) -> Result<(), ErrorCode> {
        if let Some(instance_id) = instance_id {
            match self.members.of_instance(instance_id) {
                None => return Err(ErrorCode::UnknownMemberId),
                Some(current) if current.as_str() != member_id => return Err(ErrorCode::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.members.contains(member_id) { Ok(()) } else { Err(ErrorCode::UnknownMemberId) }
    }

    /// The topics among these that the group reads, whose offsets must neither expire nor be deleted. If a member's
    /// subscription is unknown or cannot be parsed, that is all of them, to be safe. If the members are not consumers,
    /// it is none.
    pub(crate) fn read_among<'t>(&self, topics: impl Iterator<Item = &'t Str>) -> BTreeSet<&'t [u8]> {
        if !self.uses_consumer_protocol() {
            return BTreeSet::new();
        }

        let topics: BTreeSet<&[u8]> = topics.map(|topic| topic.as_bytes()).collect();
        let mut read = BTreeSet::new();
        let mut note_read = |name: &[u8]| {
            if let Some(&topic) = topics.get(name) {
                read.insert(topic);
            }
        };
        for member in self.members.iter() {
            // A static member that returns with another subscription keeps its assignment, so assigned topics count
            // too.
            each_assigned_topic(&member.assignment, &mut note_read);

            // Without a selected protocol, the subscriptions are unknown.
            let Some(protocol_name) = &self.protocol_name else { return topics };
            if each_topic(&member.metadata(protocol_name), &mut note_read).is_err() {
                return topics;
            }
        }
        read
    }

    /// Visits the topics in the members' assignments and subscriptions, also before a protocol has been selected.
    pub(crate) fn each_named_topic(&self, visit: &mut dyn FnMut(&str)) {
        if !self.uses_consumer_protocol() {
            return;
        }

        let mut visit = |name: &[u8]| {
            if let Ok(name) = str::from_utf8(name) {
                visit(name);
            }
        };
        for member in self.members.iter() {
            each_assigned_topic(&member.assignment, &mut visit);
            for (_, metadata) in member.protocols().iter() {
                // No assignor can use a malformed subscription either.
                let _ = each_topic(metadata, &mut visit);
            }
        }
    }

    /// A member's JoinGroup response at the end of the join phase. Only the leader gets the member list.
    pub(crate) fn join_response(&self, member_id: &Str) -> JoinAnswer {
        JoinAnswer {
            error: ErrorCode::None,
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            leader: self.leader.clone().unwrap_or_default(),
            skip_assignment: false,
            member_id: member_id.clone(),
            members: if self.is_leader(member_id) { self.joined_members() } else { Vec::new() },
        }
    }

    fn joined_members(&self) -> Vec<JoinedMember> {
        let protocol_name = self.protocol_name.clone().unwrap_or_default();
        let joined = self.members.iter().map(|member| JoinedMember {
            member_id: member.member_id.clone(),
            instance_id: member.instance_id.clone(),
            metadata: member.metadata(&protocol_name),
        });
        joined.collect()
    }

    /// The SyncGroup response with this assignment.
    pub(crate) fn sync_response(&self, assignment: Bytes) -> SyncAnswer {
        SyncAnswer {
            error: ErrorCode::None,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            assignment,
        }
    }

    /// The record of the group's current state.
    pub(crate) fn record(&self) -> GroupRecord {
        let protocol_name = self.protocol_name.clone().unwrap_or_default();
        let members = self.members.iter().map(|member| internal_records::group_metadata_value::Member {
            member_id: member.member_id.clone(),
            group_instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout: member.rebalance_timeout_ms,
            session_timeout: member.session_timeout_ms,
            subscription: member.metadata(&protocol_name),
            assignment: member.assignment.clone(),
            ..Default::default()
        });
        let value = GroupMetadataValue {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol_name.clone(),
            leader: self.leader.clone(),
            current_state_timestamp: self.state_timestamp.unwrap_or(types::NO_TIMESTAMP),
            members: members.collect(),
            ..Default::default()
        };
        GroupRecord::group(&self.id, value)
    }

    /// Removes a member or a pending member. If it was the leader, the first remaining member becomes the leader.
    pub(crate) fn remove(&mut self, member_id: &str) -> Option<Member> {
        let removed = self.members.remove(member_id);
        if self.is_leader(member_id) {
            self.leader = self.members.iter().next().map(|member| member.member_id.clone());
        }
        self.pending_joins.remove(member_id);
        self.pending_syncs.remove(member_id);
        removed
    }

    /// The number of parked JoinGroup, SyncGroup and Heartbeat requests.
    pub(crate) fn waiting(&self) -> usize {
        let of_member = |member: &Member| {
            usize::from(member.awaiting_join.is_some())
                + usize::from(member.awaiting_sync.is_some())
                + usize::from(member.held_heartbeat.is_some())
        };
        self.members.iter().map(of_member).sum()
    }

    /// Removes all waiting requests, each with a response of its type to which the caller must add the error.
    pub(crate) fn abandon(&mut self, answers: &mut Vec<(Ticket, Answer)>) {
        for member_id in self.members.ids() {
            // `set_awaiting_join` returns the previous value, which is the ticket of the parked JoinGroup.
            if let Some(ticket) = self.members.set_awaiting_join(&member_id, None) {
                answers.push((ticket, Answer::Join(JoinAnswer::refused(ErrorCode::None, member_id.clone()))));
            }
            let Some(member) = self.members.get_mut(&member_id) else { continue };
            if let Some(ticket) = member.awaiting_sync.take() {
                answers.push((ticket, Answer::Sync(SyncAnswer::refused(ErrorCode::None))));
            }
            if let Some(ticket) = member.held_heartbeat.take() {
                answers.push((ticket, Answer::Heartbeat(ErrorCode::None)));
            }
        }
    }

    /// Cancels all timers of the group.
    pub(crate) fn cancel_timers(&self, timers: &mut Timers) {
        timers.cancel(Timer::Join(self.id.clone()));
        timers.cancel(Timer::Sync(self.id.clone()));
        for member_id in self.members.ids().iter().chain(self.pending_joins.iter()) {
            timers.cancel(Timer::Session { group: self.id.clone(), member: member_id.clone() });
            timers.cancel(Timer::HeldHeartbeat { group: self.id.clone(), member: member_id.clone() });
        }
    }
}
