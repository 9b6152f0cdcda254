//! LeaveGroup (13), versions 0-5: members leave, or an administrator removes static members.
//!
//! Before version 3 a request has one member, whose error is the response's top-level error.

use state_machine::Ticket;
use types::{ErrorCode, Str};

use super::{GroupContext, GroupState};
use crate::coordinator::DecisionContext;
use crate::{Answer, RebalanceReason};

/// Members leave a group.
#[derive(Clone, Debug, PartialEq)]
pub struct LeaveGroup {
    /// The group.
    pub group_id: Str,
    /// The members that leave.
    pub members: Vec<LeavingMember>,
}

/// A member that leaves.
#[derive(Clone, Debug, PartialEq)]
pub struct LeavingMember {
    /// Its id; empty if an administrator removes the member by its instance id.
    pub member_id: Str,
    /// Its instance id, if it is static.
    pub instance_id: Option<Str>,
}

/// The LeaveGroup response.
#[derive(Clone, Debug, PartialEq)]
pub struct LeaveAnswer {
    /// The error code of the whole request.
    pub error: ErrorCode,
    /// The result for each member, in request order.
    pub members: Vec<LeftMember>,
}

/// The result for one member.
#[derive(Clone, Debug, PartialEq)]
pub struct LeftMember {
    /// Its id, as in the request.
    pub member_id: Str,
    /// Its instance id, as in the request.
    pub instance_id: Option<Str>,
    /// The error code.
    pub error: ErrorCode,
}

impl DecisionContext<'_> {
    /// Handles a LeaveGroup request. Each member gets its own error code.
    pub(crate) fn leave(&mut self, ticket: Ticket, command: LeaveGroup) {
        if command.group_id.is_empty() {
            let answer = LeaveAnswer { error: ErrorCode::InvalidGroupId, members: Vec::new() };
            self.answer(ticket, Answer::Leave(answer));
            return;
        }
        // A classic member can also belong to a group of the consumer protocol (KIP-848), which `has_consumers`
        // detects.
        if self.has_consumers(&command.group_id) {
            self.leave_consumers(ticket, command);
            return;
        }

        let codes = self.with_live_group(&command.group_id, |mut group| group.leave(&command.members));
        // A group without members has no in-memory state, so `codes` is empty, and every member id is unknown.
        let codes = codes.into_iter().chain(std::iter::repeat(ErrorCode::UnknownMemberId));
        let members = command.members.into_iter().zip(codes).map(|(member, error)| LeftMember {
            member_id: member.member_id,
            instance_id: member.instance_id,
            error,
        });
        let answer = LeaveAnswer { error: ErrorCode::None, members: members.collect() };
        self.answer(ticket, Answer::Leave(answer));
    }
}

impl GroupContext<'_> {
    /// Removes the members and rebalances the rest. Returns an error code for each, in order.
    fn leave(&mut self, members: &[LeavingMember]) -> Vec<ErrorCode> {
        let mut codes = Vec::with_capacity(members.len());
        let mut first_to_leave = None;
        for leaving in members {
            let code = match self.member_to_leave(leaving) {
                Ok(member_id) => {
                    // The broker's log names the member's client, which must be read before the member is removed.
                    let client = self.client_of(&member_id);
                    self.drop_member(&member_id);
                    first_to_leave.get_or_insert((member_id, client));
                    ErrorCode::None
                }
                Err(code) => code,
            };
            codes.push(code);
        }

        // One rebalance covers all, and its log event names the first member. A group in the state `Empty` can only
        // have lost a pending member (one that had an id but had not joined), and needs none.
        if let Some((member_id, client)) = first_to_leave
            && self.group.state() != GroupState::Empty
        {
            // If the join phase is in progress, no new rebalance begins. The phase ends if the other members have all
            // joined.
            self.rebalance_or_complete_join(RebalanceReason::Left, &member_id);
            // This adds the client to that event.
            self.events.identify(&member_id, client);
        }
        codes
    }

    /// The id of the member or pending member that the entry refers to.
    fn member_to_leave(&self, leaving: &LeavingMember) -> Result<Str, ErrorCode> {
        let instance_id = leaving.instance_id.as_deref();
        // An administrator names only the instance id.
        if leaving.member_id.is_empty() {
            let current = instance_id.and_then(|instance_id| self.group.members.of_instance(instance_id));
            current.cloned().ok_or(ErrorCode::UnknownMemberId)
        } else if self.group.pending_joins.contains(leaving.member_id.as_str()) {
            Ok(leaving.member_id.clone())
        } else {
            // This fails with FENCED_INSTANCE_ID if another member has the instance id, and with UNKNOWN_MEMBER_ID if
            // either id is unknown.
            self.group.validate_member(&leaving.member_id, instance_id)?;
            Ok(leaving.member_id.clone())
        }
    }
}
