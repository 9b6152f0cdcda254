//! SyncGroup (14), versions 0-5: the leader submits the assignment, and each member receives its part.
//!
//! No member gets a response before the record with the assignment is committed. The group is then stable.

use bytes::Bytes;
use state_machine::Ticket;
use types::{ErrorCode, Str};

use super::{GroupContext, GroupState};
use crate::coordinator::DecisionContext;
use crate::timers::Timer;
use crate::{Answer, GroupRecord};

/// A SyncGroup request. The leader's request carries the assignments of all members.
#[derive(Clone, Debug, PartialEq)]
pub struct SyncGroup {
    /// The group.
    pub group_id: Str,
    /// The generation it joined.
    pub generation: i32,
    /// The member id.
    pub member_id: Str,
    /// Its instance id, if it is static.
    pub instance_id: Option<Str>,
    /// Version 5: the protocol type from its JoinGroup response.
    pub protocol_type: Option<Str>,
    /// Version 5: the protocol from its JoinGroup response.
    pub protocol_name: Option<Str>,
    /// From the leader: the assignment of each member.
    pub assignments: Vec<(Str, Bytes)>,
}

/// The SyncGroup response.
#[derive(Clone, Debug, PartialEq)]
pub struct SyncAnswer {
    /// The error code.
    pub error: ErrorCode,
    /// The group's protocol type.
    pub protocol_type: Option<Str>,
    /// The selected protocol.
    pub protocol_name: Option<Str>,
    /// The member's assignment.
    pub assignment: Bytes,
}

impl SyncAnswer {
    pub(crate) fn refused(error: ErrorCode) -> SyncAnswer {
        SyncAnswer { error, protocol_type: None, protocol_name: None, assignment: Bytes::new() }
    }
}

impl DecisionContext<'_> {
    /// Passes the sync to its group. The `Ticket` identifies the request for its response, which may come later.
    pub(crate) fn sync(&mut self, ticket: Ticket, command: SyncGroup) {
        // A classic member can also belong to a group of the consumer protocol (KIP-848), which `has_consumers` tests.
        if self.has_consumers(&command.group_id) {
            self.sync_consumers(ticket, &command);
            return;
        }

        let result = if command.group_id.is_empty() {
            Err(ErrorCode::InvalidGroupId)
        } else {
            // A group without members has no in-memory state, so it knows no member id.
            match self.live_group(&command.group_id) {
                Some(mut group) => group.sync(ticket, command),
                None => Err(ErrorCode::UnknownMemberId),
            }
        };
        if let Err(code) = result {
            self.answer(ticket, Answer::Sync(SyncAnswer::refused(code)));
        }
    }
}

impl GroupContext<'_> {
    /// With `Ok`, the sync has its response or waits for the leader's. The caller responds to an error.
    fn sync(&mut self, ticket: Ticket, command: SyncGroup) -> Result<(), ErrorCode> {
        self.check_sync(&command)?;
        let member_id = command.member_id.clone();
        // The coordinator can delay a heartbeat's response, to announce a rebalance with it. Responses on a connection
        // keep their order, so that one would block this sync's response.
        self.complete_held_heartbeat(&member_id, ErrorCode::None);
        match self.group.state() {
            GroupState::Empty | GroupState::Dead => return Err(ErrorCode::UnknownMemberId),
            GroupState::PreparingRebalance => return Err(ErrorCode::RebalanceInProgress),
            // Each sync waits for the assignment. That includes the leader's own, to which `assign` responds too.
            GroupState::CompletingRebalance => {
                self.await_sync(&member_id, ticket);
                self.note_synced(&member_id);
                if self.group.is_leader(&member_id) {
                    self.assign(command.assignments);
                }
            }
            // The leader has synced already, so the member's assignment is known.
            GroupState::Stable => {
                self.note_synced(&member_id);
                let assignment = self.group.members.get(&member_id).map(|member| member.assignment.clone());
                let answer = self.group.sync_response(assignment.unwrap_or_default());
                self.answer(ticket, Answer::Sync(answer));
            }
        }
        Ok(())
    }

    fn check_sync(&self, command: &SyncGroup) -> Result<(), ErrorCode> {
        self.group.validate_member(&command.member_id, command.instance_id.as_deref())?;
        if command.generation != self.group.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        if differs(&command.protocol_type, &self.group.protocol_type)
            || differs(&command.protocol_name, &self.group.protocol_name)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        Ok(())
    }

    /// Parks a sync until the leader has assigned. It replaces an earlier waiting sync, which the client has given up.
    fn await_sync(&mut self, member_id: &str, ticket: Ticket) {
        let before = self.group.members.get_mut(member_id).and_then(|member| member.awaiting_sync.replace(ticket));
        if let Some(before) = before {
            self.answer(before, Answer::Sync(SyncAnswer::refused(ErrorCode::RebalanceInProgress)));
        }
    }

    /// Members that do not sync within the rebalance timeout are removed. This cancels that timer when the last one has
    /// synced.
    fn note_synced(&mut self, member_id: &str) {
        self.group.pending_syncs.remove(member_id);
        if self.group.pending_syncs.is_empty() {
            self.timers.cancel(Timer::Sync(self.group.id.clone()));
        }
    }

    /// Writes the leader's assignment, responds to the waiting syncs, and makes the group stable. Members that the
    /// leader omitted get an empty assignment, and entries for unknown members are dropped.
    fn assign(&mut self, assignments: Vec<(Str, Bytes)>) {
        let bytes_before = self.group.members.bytes();
        self.group.members.assign(assignments.into_iter().collect());
        let record = self.group.record();
        if let Err(code) = self.check_assigned(&record, bytes_before) {
            // `fail_syncs` also clears the assignments, which frees their memory.
            self.fail_syncs(code);
            // `None` means that the log event of this rebalance names no member as its cause.
            self.prepare_rebalance(crate::RebalanceReason::AssignmentTooLarge, None);
            return;
        }

        self.store(record);
        for member_id in self.group.members.ids() {
            let assignment = self.group.members.get(&member_id).map(|member| member.assignment.clone());
            let answer = self.group.sync_response(assignment.unwrap_or_default());
            self.complete_waiting_sync(&member_id, answer);
        }
        self.transition_to(GroupState::Stable);
        // The tally has the counts for the metrics.
        self.tally.classic_rebalances += 1;
    }

    /// Checks the new assignment against the batch size and memory limits. `before` is the members' memory without it.
    fn check_assigned(&self, record: &GroupRecord, before: usize) -> Result<(), ErrorCode> {
        self.check_size(record)?;

        let members = &self.group.members;
        // An assignment that needs no more memory is always accepted. `bytes_of_all` covers all groups on this node.
        if members.bytes() > before && members.bytes_of_all() > self.options.max_member_bytes {
            self.rejections.note(&state_machine::limits::MEMBER_MEMORY);
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        Ok(())
    }
}

/// Whether both values are set and differ.
fn differs(requested: &Option<Str>, ours: &Option<Str>) -> bool {
    matches!((requested, ours), (Some(requested), Some(ours)) if requested != ours)
}
