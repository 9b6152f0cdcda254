//! Heartbeat (12), versions 0-4: a member reports that it is alive, and learns whether it must rejoin.
//!
//! In a stable group, the coordinator can hold the response (`holding.rs`), and sends it when a rebalance begins. The
//! rules:
//!
//! - The session runs from the moment a heartbeat arrives, so a client that dies behind a held heartbeat is removed no later.
//! - A client counts its heartbeat interval, usually a third of the session timeout, from the response or from the request.
//!   The hold is at most a third of the session timeout less `HOLD_MARGIN_MS`, so two heartbeats are never further apart
//!   than two thirds of it.
//! - The first heartbeat after a change of coordinator is not held, because the client's own session timer is running out.
//! - Any other request of the member releases the heartbeat, because its response would wait behind it on the connection.

use state_machine::Ticket;
use types::{ErrorCode, Str};

use super::{GroupContext, GroupState};
use crate::Answer;
use crate::coordinator::DecisionContext;
use crate::timers::Timer;

/// A hold ends at least this long before a third of the session timeout, which leaves time for the network.
const HOLD_MARGIN_MS: i32 = 500;

/// A member's heartbeat.
#[derive(Clone, Debug, PartialEq)]
pub struct Heartbeat {
    /// The group.
    pub group_id: Str,
    /// The generation the member is in.
    pub generation: i32,
    /// The member id.
    pub member_id: Str,
    /// Its instance id, if it is static.
    pub instance_id: Option<Str>,
    /// The client is `vltava-client`, whose heartbeats may be held even if holding is not configured.
    pub is_own_client: bool,
}

impl DecisionContext<'_> {
    /// Passes the heartbeat to its group. The `Ticket` identifies the request for its response, which may come later.
    pub(crate) fn heartbeat(&mut self, ticket: Ticket, command: Heartbeat) {
        // A classic member can also belong to a group of the consumer protocol (KIP-848).
        if self.has_consumers(&command.group_id) {
            self.heartbeat_consumers(ticket, &command);
            return;
        }

        let result = if command.group_id.is_empty() {
            Err(ErrorCode::InvalidGroupId)
        } else {
            // A group without members or pending members has no in-memory state, so it knows no member id.
            match self.live_group(&command.group_id) {
                Some(mut group) => group.heartbeat(ticket, &command),
                None => Err(ErrorCode::UnknownMemberId),
            }
        };
        if let Err(code) = result {
            self.answer(ticket, Answer::Heartbeat(code));
        }
    }

    /// Responds to the member's held heartbeat, if it has this ticket.
    pub(crate) fn release_heartbeat(&mut self, group_id: &str, member_id: &str, held: Ticket) {
        if let Some(mut group) = self.live_group(group_id) {
            let current = group.group.members.get(member_id).and_then(|member| member.held_heartbeat);
            if current == Some(held) {
                group.complete_held_heartbeat(member_id, ErrorCode::None);
            }
        }
    }
}

impl GroupContext<'_> {
    /// Restarts the member's session timeout. With `Ok`, the heartbeat has its response, or is held so that the member
    /// learns of the next rebalance at once. The caller responds to an error.
    fn heartbeat(&mut self, ticket: Ticket, command: &Heartbeat) -> Result<(), ErrorCode> {
        // This fails if the member is unknown, or if another member has taken over its instance id.
        self.group.validate_member(&command.member_id, command.instance_id.as_deref())?;
        if command.generation != self.group.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        if matches!(self.group.state(), GroupState::Empty | GroupState::Dead) {
            return Err(ErrorCode::UnknownMemberId);
        }

        self.restart_session(&command.member_id);
        // A member has at most one held heartbeat, so an earlier one gets its response now.
        self.complete_held_heartbeat(&command.member_id, ErrorCode::None);
        match self.group.state() {
            // This error requests that the member rejoin.
            GroupState::PreparingRebalance => Err(ErrorCode::RebalanceInProgress),
            GroupState::Stable if self.hold(ticket, command) => Ok(()),
            // In `CompletingRebalance` the member has already joined the current generation, so it need not rejoin.
            _ => {
                self.answer(ticket, Answer::Heartbeat(ErrorCode::None));
                Ok(())
            }
        }
    }

    /// Holds a heartbeat. Returns false if holding is off for this client, if it is the member's first since the group
    /// was loaded, or if the session leaves no time for it.
    fn hold(&mut self, ticket: Ticket, command: &Heartbeat) -> bool {
        let Some(holding) = self.options.holding(&command.group_id, command.is_own_client) else { return false };
        let Some(member) = self.group.members.get_mut(command.member_id.as_str()) else { return false };
        let hold_ms = holding.max_ms().min(member.session_timeout_ms / 3 - HOLD_MARGIN_MS);
        // `is_unheard` marks a member that was loaded from the log and has not been considered for a hold since.
        let is_first_since_load = std::mem::take(&mut member.is_unheard);
        if is_first_since_load || hold_ms <= 0 {
            return false;
        }

        member.held_heartbeat = Some(ticket);
        let timer = Timer::HeldHeartbeat { group: self.group.id.clone(), member: member.member_id.clone() };
        self.timers.schedule(timer, self.now.after_ms(hold_ms.into()));
        true
    }

    /// Responds to the member's held heartbeat, if it has one.
    pub(crate) fn complete_held_heartbeat(&mut self, member_id: &str, code: ErrorCode) {
        let Some(member) = self.group.members.get_mut(member_id) else { return };
        let Some(ticket) = member.held_heartbeat.take() else { return };
        let timer = Timer::HeldHeartbeat { group: self.group.id.clone(), member: member.member_id.clone() };
        self.timers.cancel(timer);
        self.answer(ticket, Answer::Heartbeat(code));
    }

    /// Responds to all held heartbeats of the group.
    pub(crate) fn complete_held_heartbeats(&mut self, code: ErrorCode) {
        let holding = self.group.members.iter().filter(|member| member.held_heartbeat.is_some());
        let holding: Vec<Str> = holding.map(|member| member.member_id.clone()).collect();
        for member_id in holding {
            self.complete_held_heartbeat(&member_id, code);
        }
    }
}
