//! The steps of a rebalance: it begins, members rejoin or are removed, the next generation starts, and members sync.
//!
//! A *held heartbeat* is one whose response the coordinator delays until a rebalance begins or its time is up.

use std::collections::BTreeMap;

use types::{ErrorCode, Str};

use super::group::InitialDelay;
use super::{GroupContext, GroupState, SyncAnswer};
use crate::timers::Timer;
use crate::{Answer, EventKind, RebalanceReason, Timeout};

/// If no member has rejoined, the join phase is extended by the rebalance timeout. This minimum prevents a tight loop.
const MIN_RETRY_MS: i32 = 100;

impl GroupContext<'_> {
    /// Begins a rebalance. Waiting syncs and held heartbeats get their responses now, so that those members rejoin.
    /// `member_id` is the member that has caused it, for the event in the broker's log.
    pub(crate) fn prepare_rebalance(&mut self, reason: RebalanceReason, member_id: Option<&str>) {
        let started = EventKind::ClassicRebalance { generation: self.group.generation, reason };
        self.events.push(&self.group.id, member_id, started);
        if let Some(member_id) = member_id {
            // This adds the member's client id and host to the event.
            self.events.identify(member_id, self.client_of(member_id));
        }

        // Only in this state do SyncGroup requests wait, for the leader's assignment, which is obsolete from here on.
        if self.group.state() == GroupState::CompletingRebalance {
            self.fail_syncs(ErrorCode::RebalanceInProgress);
        }
        // The members that have not synced in the old generation must not be removed for that.
        self.group.pending_syncs.clear();
        self.timers.cancel(Timer::Sync(self.group.id.clone()));
        self.complete_held_heartbeats(ErrorCode::RebalanceInProgress);

        let is_initial = self.group.state() == GroupState::Empty;
        self.transition_to(GroupState::PreparingRebalance);
        if is_initial {
            // More members of a new group are probably about to join, and each would cause another rebalance. So the
            // join phase waits for `group.initial.rebalance.delay.ms`, and `join_phase_ended` repeats that while
            // members keep joining. `remaining_ms` limits the total to the longest rebalance timeout among the members.
            let delay_ms = self.options.initial_rebalance_delay_ms;
            let remaining_ms = self.group.members.rebalance_timeout_ms().saturating_sub(delay_ms).max(0);
            self.group.initial_delay = Some(InitialDelay { delay_ms, remaining_ms });
            self.await_joins(delay_ms);
        } else if self.group.all_joined() {
            self.complete_join();
        } else {
            self.await_joins(self.group.members.rebalance_timeout_ms());
        }
    }

    /// Sets the deadline of the join phase.
    fn await_joins(&mut self, within_ms: i32) {
        self.timers.schedule(Timer::Join(self.group.id.clone()), self.now.after_ms(within_ms.into()));
    }

    /// Ends the join phase if all members have joined. The first rebalance of a group always waits for its delay.
    pub(crate) fn complete_join_if_all_joined(&mut self) {
        if self.group.state() == GroupState::PreparingRebalance
            && self.group.previous_state() != GroupState::Empty
            && self.group.all_joined()
        {
            self.complete_join();
        }
    }

    /// Handles the timeout of the join phase. The initial delay is extended while members keep joining.
    pub(crate) fn join_phase_ended(&mut self) {
        if self.group.state() != GroupState::PreparingRebalance {
            return;
        }
        match self.group.initial_delay {
            // A member has joined during the step of the initial delay that has just ended, and time for another
            // remains.
            Some(step) if self.group.new_member_added && step.remaining_ms != 0 => {
                self.group.new_member_added = false;
                let delay_ms = self.options.initial_rebalance_delay_ms.min(step.remaining_ms);
                // Only the last step can be shorter, so subtracting the previous step's length gives the same result as
                // subtracting the new one's.
                let remaining_ms = step.remaining_ms.saturating_sub(step.delay_ms).max(0);
                self.group.initial_delay = Some(InitialDelay { delay_ms, remaining_ms });
                self.await_joins(delay_ms);
            }
            _ => self.complete_join(),
        }
    }

    /// Ends the join phase: removes the dynamic members that have not rejoined, and starts the next generation.
    pub(crate) fn complete_join(&mut self) {
        self.timers.cancel(Timer::Join(self.group.id.clone()));
        self.group.initial_delay = None;
        self.group.new_member_added = false;

        // A static member stays until its session expires, even if it has not rejoined.
        let missing = self.group.members.iter().filter(|member| !member.is_awaiting_join() && !member.is_static());
        let missing: Vec<Str> = missing.map(|member| member.member_id.clone()).collect();
        for member_id in &missing {
            self.time_out_member(member_id, Timeout::Join);
        }

        if self.group.members.is_empty() {
            self.next_generation(GroupState::Empty);
            // Only an empty generation is stored here. One with members is stored when the leader sends its assignment.
            self.store(self.group.record());
        } else if self.elect_leader() {
            self.next_generation(GroupState::CompletingRebalance);
            self.respond_to_joins();
        } else {
            // Only static members are left, and none has rejoined. Wait until they return or their sessions expire.
            self.await_joins(self.group.members.rebalance_timeout_ms().max(MIN_RETRY_MS));
        }
    }

    /// Ensures that the leader is a member that has rejoined. Returns false if no member has.
    fn elect_leader(&mut self) -> bool {
        let current = self.group.leader.as_ref().and_then(|leader| self.group.members.get(leader));
        if current.is_some_and(|leader| leader.is_awaiting_join()) {
            return true;
        }
        let rejoined = self.group.members.iter().find(|member| member.is_awaiting_join());
        let Some(elected) = rejoined.map(|member| member.member_id.clone()) else { return false };
        self.group.leader = Some(elected);
        true
    }

    /// Starts the next generation in this state, with the protocol that the members elect.
    fn next_generation(&mut self, state: GroupState) {
        // After an overflow the generation restarts at 1, because a negative one means "no generation" in requests.
        self.group.generation = self.group.generation.checked_add(1).unwrap_or(1);
        self.group.protocol_name = self.group.members.elected_protocol();
        self.transition_to(state);
        let started = EventKind::NewGeneration { generation: self.group.generation, members: self.group.members.len() };
        self.events.push(&self.group.id, None, started);
        self.group.pending_syncs.clear();
    }

    /// Responds to the waiting joins, and starts the sync phase, in which every member must send SyncGroup.
    fn respond_to_joins(&mut self) {
        for member_id in self.group.members.ids() {
            let answer = self.group.join_response(&member_id);
            self.complete_waiting_join(&member_id, answer);
            self.restart_session(&member_id);
            if let Some(member) = self.group.members.get_mut(&member_id) {
                member.is_new = false;
            }
            // This includes a static member that has not rejoined, so the timeout of the sync phase can remove it.
            self.group.pending_syncs.insert(member_id);
        }

        let within_ms = self.group.members.rebalance_timeout_ms();
        self.timers.schedule(Timer::Sync(self.group.id.clone()), self.now.after_ms(within_ms.into()));
    }

    /// Handles the timeout of the sync phase: removes the members that have not synced, and rebalances the others.
    pub(crate) fn sync_phase_ended(&mut self) {
        // The leader's sync makes the group stable, possibly before the other members have synced.
        let is_syncing = matches!(self.group.state(), GroupState::CompletingRebalance | GroupState::Stable);
        if !is_syncing || self.group.pending_syncs.is_empty() {
            return;
        }
        let missing: Vec<Str> = self.group.pending_syncs.iter().cloned().collect();
        for member_id in &missing {
            self.time_out_member(member_id, Timeout::Sync);
        }
        self.prepare_rebalance(RebalanceReason::TimedOut(Timeout::Sync), missing.first().map(Str::as_str));
    }

    /// Clears all assignments, and fails the waiting syncs with this code.
    pub(crate) fn fail_syncs(&mut self, code: ErrorCode) {
        self.group.members.assign(BTreeMap::new());
        for member_id in self.group.members.ids() {
            self.complete_waiting_sync(&member_id, SyncAnswer::refused(code));
        }
    }

    /// Responds to the member's waiting sync, if it has one. Restarts its session, which may have expired during the
    /// wait.
    pub(crate) fn complete_waiting_sync(&mut self, member_id: &Str, answer: SyncAnswer) {
        let waiting = self.group.members.get_mut(member_id).and_then(|member| member.awaiting_sync.take());
        if let Some(ticket) = waiting {
            self.answer(ticket, Answer::Sync(answer));
            self.restart_session(member_id);
        }
    }
}
