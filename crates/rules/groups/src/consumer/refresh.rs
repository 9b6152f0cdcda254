//! Reconciles a group between heartbeats: topics change, a target becomes due, and held heartbeats get their responses.
//!
//! A member with a held heartbeat is reconciled as if it had just sent it. So a change reaches all such members in one
//! decision, or in a few if the records do not fit into one.
//!
//! A *held heartbeat* is one whose response is delayed until there is a change. The *target* is the assignment computed
//! for the group's epoch. A *decision* is the handling of one request or timeout, and a `Draft` is its working copy of
//! the group, whose changes take effect only with `commit_draft`.

use state_machine::Ticket;
use types::{ErrorCode, Str};

use super::ConsumerHeartbeatAnswer;
use super::draft::Draft;
use super::heartbeat::Change;
use super::member::{ConsumerMember, partitions_of};
use super::target::Target;
use crate::Answer;
use crate::coordinator::DecisionContext;
use crate::timers::Timer;

/// The delay before a topic change is retried that did not fit into memory or into a batch.
const RETRY_MS: i64 = 5_000;

/// A member whose held heartbeat gets a changed assignment or epoch.
struct MemberUpdate {
    member_id: Str,
    before: ConsumerMember,
    after: ConsumerMember,
}

impl DecisionContext<'_> {
    /// These topics were created, extended or deleted. Schedules the reconciliation of the groups that may read them.
    pub(crate) fn topics_changed(&mut self, ticket: Ticket, names: &[Str]) {
        // `durable` is the state that the log stores, and `soft` is the state that is only in memory.
        let durable = self.durable;
        for (group_id, group) in &durable.consumers {
            let has_patterns = group.regexes().next().is_some();
            // A pattern may match any of the names.
            if !group.is_empty() && (has_patterns || names.iter().any(|name| group.is_subscribed_to(name))) {
                self.soft.stale_groups.insert(group_id.clone());
                self.soft.timers.schedule(Timer::Consumers(group_id.clone()), self.now.monotonic);
            }
        }
        self.answer(ticket, Answer::Done(ErrorCode::None));
    }

    /// Updates the group's epoch and target, and responds to the held heartbeats that this affects.
    /// It runs when the group's `Timer::Consumers` fires.
    pub(crate) fn reconcile_consumers(&mut self, group_id: &Str) {
        // A group is stale if its topics may have changed.
        let is_stale = self.soft.stale_groups.remove(group_id.as_str());
        if self.consumer_group(group_id).is_none() {
            return;
        }

        let topics = self.soft.topics.clone();
        let mut draft = self.draft(group_id);
        if is_stale && !draft.group().is_empty() {
            self.refresh_patterns(&mut draft);
            // This raises the group epoch if the subscribed topics have changed.
            draft.follow_topics(&topics);
        }
        // `retarget` computes the target unless the assignment interval, the minimum time between two computations,
        // delays it. That gives `DueInMs`. If the target does not fit into memory, there is no request to reject: the
        // members keep their assignments, and `Target::Current` schedules no retry.
        let target = self.retarget(&mut draft).unwrap_or(Target::Current);
        let (updates, is_complete) = self.reconcile_held_members(&mut draft);
        let has_changed = draft.has_changed();

        // The commit fails, and changes nothing, if the records exceed the batch size or the memory limit.
        if self.commit_draft(draft).is_err() {
            // Heartbeats retry the target by themselves, but the topic change is not reported again.
            if is_stale {
                self.soft.stale_groups.insert(group_id.clone());
                self.soft.timers.schedule(Timer::Consumers(group_id.clone()), self.now.after_ms(RETRY_MS));
            }
            return;
        }
        for update in &updates {
            // A member that must now revoke partitions gets its deadline.
            self.time_revocation(group_id, &update.member_id, &update.before, &update.after);
            self.send_update(group_id, update);
        }

        let timer = Timer::Consumers(group_id.clone());
        // Another pass follows at once if the batch limit has cut this one short, or if it has changed any member.
        if !is_complete || (has_changed && !updates.is_empty()) {
            self.soft.timers.schedule(timer, self.now.monotonic);
        } else if let Target::DueInMs(ms) = target {
            self.soft.timers.schedule(timer, self.now.after_ms(ms));
        }
    }

    /// Resolves again each pattern that has had a heartbeat from a subscriber since the coordinator started. The other
    /// patterns wait for one.
    fn refresh_patterns(&self, draft: &mut Draft<'_>) {
        let Some(live) = self.soft.consumers.get(draft.id.as_str()) else { return };
        let patterns: Vec<Str> = draft.group().regexes().map(|(pattern, _)| pattern.clone()).collect();
        for pattern in patterns {
            let subscribes =
                |id: &Str| draft.group().member(id).is_some_and(|member| member.pattern() == Some(&pattern));
            // A viewer has a member's permissions, and limits the matches to the topics that it may describe.
            let viewer = live.iter().filter(|(id, _)| subscribes(id)).find_map(|(_, member)| member.viewer.as_ref());
            let Some(viewer) = viewer else { continue };
            let topics = super::regex::resolve(&pattern, &self.soft.topics, viewer);
            // `resolve_pattern` always writes a record, so it is called only if the matches differ.
            if draft.group().regex(&pattern).is_none_or(|resolved| resolved.topics != topics) {
                self.resolve_pattern(draft, &pattern, viewer);
            }
        }
    }

    /// Reconciles the members with held heartbeats, as far as one decision can write. The second value is true if it
    /// covered all.
    fn reconcile_held_members(&self, draft: &mut Draft<'_>) -> (Vec<MemberUpdate>, bool) {
        let mut updates = Vec::new();
        let target_epoch = draft.group().target_epoch;
        let live = self.soft.consumers.get(draft.id.as_str()).into_iter().flatten();
        for (member_id, _) in live.filter(|(_, member)| member.held.is_some()) {
            // Half of the batch limit leaves a margin, because the size is an estimate.
            if draft.estimated_bytes() > self.soft.options.max_record_bytes / 2 {
                return (updates, false);
            }
            // When one of many members sends a change, nearly all others already have their target.
            let waiting = draft.group().member(member_id).filter(|member| !member.is_reconciled_to(target_epoch));
            let Some(before) = waiting.cloned() else { continue };
            let change = Change::begin(member_id.clone(), before);
            // A held heartbeat reports nothing new, so the step takes the subscription and the owned partitions as
            // unchanged.
            let has_subscription_changed = false;
            let owned = None;
            // The step fails only for a member in a state that a newer version has written. That member gets the error
            // at its next heartbeat.
            let Ok(after) = self.reconcile(draft, &change, has_subscription_changed, owned) else { continue };
            if after != change.before {
                updates.push(MemberUpdate { member_id: member_id.clone(), before: change.before, after });
            }
        }
        (updates, true)
    }

    /// Responds to the member's held heartbeat with its new epoch, and with its assignment if that has changed.
    fn send_update(&mut self, group_id: &Str, update: &MemberUpdate) {
        let Some(members) = self.soft.consumers.get_mut(group_id.as_str()) else { return };
        let Some(member) = members.get_mut(update.member_id.as_str()) else { return };
        let Some(ticket) = member.held.take() else { return };
        // The member gets a short heartbeat interval for a while.
        member.recent_change.note(self.now);
        let timer = Timer::HeldHeartbeat { group: group_id.clone(), member: update.member_id.clone() };
        self.soft.timers.cancel(timer);

        let assigned = partitions_of(&update.after.assigned);
        let is_new_assignment = assigned != partitions_of(&update.before.assigned);
        if is_new_assignment {
            // The assignment is sent again if the member does not report it as owned in time.
            member.unconfirmed_since = Some(self.now.monotonic);
        }

        let assignment = is_new_assignment.then_some(assigned);
        let interval_ms = self.next_interval_ms(group_id, &update.member_id);
        let answer =
            ConsumerHeartbeatAnswer::for_member(&update.member_id, update.after.epoch, interval_ms, assignment);
        self.answer(ticket, Answer::ConsumerHeartbeat(answer));
    }
}
