//! `GroupContext`: a live group with the context of the current decision: its timers, the time and the output so far.
//!
//! This file has the basic steps. Joins, syncs and the other requests combine them in their own files.
//!
//! A *decision* is the coordinator's handling of one request or timeout, and a `Ticket` identifies a request that
//! awaits its response. A *pending member* has received an id, but has not joined with it yet. A *held heartbeat* is
//! one whose response is delayed until a rebalance begins or its time is up.

use state_machine::{Now, Ticket};
use types::{ErrorCode, Str};

use super::member::Member;
use super::{ClassicGroup, GroupState, JoinAnswer, SyncAnswer};
use crate::events::Events;
use crate::tally::Tally;
use crate::timers::{Timer, Timers};
use crate::{Answer, Decision, EventKind, GroupOptions, RebalanceReason, Timeout};

/// A live group together with the context of the current decision.
pub(crate) struct GroupContext<'a> {
    pub(crate) group: &'a mut ClassicGroup,
    pub(crate) timers: &'a mut Timers,
    pub(crate) options: &'a GroupOptions,
    pub(crate) now: Now,
    pub(crate) out: &'a mut Decision,
    /// Counters for the metrics.
    pub(crate) tally: &'a mut Tally,
    /// Events for the broker's log.
    pub(crate) events: &'a mut Events,
    /// Notes which limits have caused rejections.
    pub(crate) rejections: &'a state_machine::limits::Rejections,
}

impl GroupContext<'_> {
    /// Fails if the group's record does not fit into a batch.
    pub(crate) fn check_size(&self, record: &crate::GroupRecord) -> Result<(), ErrorCode> {
        crate::batch_size::check(self.options, self.rejections, &self.group.id, std::slice::from_ref(record))
    }

    /// Writes the group's record. It replaces the previous record in memory, so the members are no longer charged for
    /// the old metadata in that one.
    pub(crate) fn store(&mut self, record: crate::GroupRecord) {
        self.group.members.note_stored();
        self.out.records.push(record);
    }

    pub(crate) fn answer(&mut self, ticket: Ticket, answer: Answer) {
        self.out.answers.push((ticket, answer));
    }

    /// Restarts the sessions of all members.
    pub(crate) fn restart_sessions(&mut self) {
        for member_id in self.group.members.ids() {
            self.restart_session(&member_id);
        }
    }

    /// Starts the sessions after the coordinator has loaded the group.
    pub(crate) fn resume(&mut self) {
        self.restart_sessions();
        // The limit may have been lowered since the group was stored. The rebalance excludes the surplus members. No
        // member has caused it, so its event names none.
        if self.group.members.len() > self.options.max_group_size && self.group.state().can_rebalance() {
            self.prepare_rebalance(RebalanceReason::TooManyMembers, None);
        }
    }

    /// Restarts the member's session timeout.
    pub(crate) fn restart_session(&mut self, member_id: &str) {
        if let Some(member) = self.group.members.get(member_id) {
            self.expect_member(member.member_id.clone(), member.session_timeout_ms);
        }
    }

    /// Sets the time within which the member or pending member must send its next request.
    pub(crate) fn expect_member(&mut self, member_id: Str, within_ms: i32) {
        let timer = Timer::Session { group: self.group.id.clone(), member: member_id };
        self.timers.schedule(timer, self.now.after_ms(within_ms.into()));
    }

    /// Responds to the member's waiting join, if it has one.
    pub(crate) fn complete_waiting_join(&mut self, member_id: &str, answer: JoinAnswer) {
        if let Some(ticket) = self.group.members.set_awaiting_join(member_id, None) {
            self.answer(ticket, Answer::Join(answer));
        }
    }

    /// Parks a join until the join phase ends. An earlier waiting join gets a response that requests a rejoin: its
    /// client has given it up, or it would not have sent another.
    pub(crate) fn await_join(&mut self, member_id: &Str, ticket: Ticket) {
        if let Some(before) = self.group.members.set_awaiting_join(member_id, Some(ticket)) {
            self.answer(before, Answer::Join(JoinAnswer::refused(ErrorCode::RebalanceInProgress, member_id.clone())));
        }
    }

    /// Removes a member or a pending member. Its waiting requests fail with UNKNOWN_MEMBER_ID.
    /// It starts no rebalance, which is left to the caller.
    pub(crate) fn drop_member(&mut self, member_id: &str) {
        // The waiting join is stored in the member, so it is completed before the removal. The response has no member
        // id, because that id is not valid any more.
        self.complete_waiting_join(member_id, JoinAnswer::refused(ErrorCode::UnknownMemberId, Str::EMPTY));
        // The timers' keys need the id as a `Str`. A pending member's is in `pending_joins`, from which `remove` drops
        // it.
        let pending = self.group.pending_joins.get(member_id).cloned();
        // This also removes a pending member, but returns `None` for it.
        let removed = self.group.remove(member_id);
        if let Some(member) = removed {
            self.cancel_member_timers(&member.member_id);
            self.fail_member_requests(member, ErrorCode::UnknownMemberId);
        } else if let Some(member_id) = pending {
            self.cancel_member_timers(&member_id);
        }
    }

    /// The member's client, for an event in the broker's log. A pending member has none.
    pub(crate) fn client_of(&self, member_id: &str) -> Option<crate::MemberClient> {
        let member = self.group.members.get(member_id)?;
        Some(crate::MemberClient::new(&member.client_id, &member.client_host, Some(member.rebalance_timeout_ms)))
    }

    /// Removes a member that has missed a deadline.
    pub(crate) fn time_out_member(&mut self, member_id: &str, timeout: Timeout) {
        self.events.push(&self.group.id, Some(member_id), EventKind::MemberTimedOut(timeout));
        self.drop_member(member_id);
    }

    /// Fails the waiting sync and the held heartbeat of a removed member.
    pub(crate) fn fail_member_requests(&mut self, member: Member, code: ErrorCode) {
        if let Some(ticket) = member.awaiting_sync {
            self.answer(ticket, Answer::Sync(SyncAnswer::refused(code)));
        }
        if let Some(ticket) = member.held_heartbeat {
            self.answer(ticket, Answer::Heartbeat(code));
        }
    }

    pub(crate) fn cancel_member_timers(&mut self, member_id: &Str) {
        self.timers.cancel(Timer::Session { group: self.group.id.clone(), member: member_id.clone() });
        self.timers.cancel(Timer::HeldHeartbeat { group: self.group.id.clone(), member: member_id.clone() });
    }

    /// After a change of the members or their metadata, starts a rebalance or continues the one in progress.
    pub(crate) fn rebalance_or_complete_join(&mut self, reason: RebalanceReason, member_id: &str) {
        // A rebalance can begin in any state of a live group except PreparingRebalance.
        if self.group.state().can_rebalance() {
            self.prepare_rebalance(reason, Some(member_id));
        } else {
            self.complete_join_if_all_joined();
        }
    }

    /// Changes the group's state.
    pub(crate) fn transition_to(&mut self, next: GroupState) {
        self.group.transition_to(next, self.now.wall_ms);
    }
}
