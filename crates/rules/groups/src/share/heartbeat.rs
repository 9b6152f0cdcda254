//! ShareGroupHeartbeat (76): a member joins, gets its partitions, leaves or times out.
//!
//! Only heartbeats compute assignments. A group that is changing can have a short heartbeat interval (`holding.rs`).
//!
//! A `Draft` is a working copy of the group, whose changes take effect only with `commit_share`. A member's *target* is
//! the assignment that was computed for it. *Share state* is what the share coordinators keep for each partition.

use std::collections::BTreeSet;
use std::sync::Arc;

use state_machine::limits::{self, Rejections};
use types::{ErrorCode, Str};

use super::assignor::{assign, assignable, each};
use super::context::Draft;
use super::record::Entry;
use super::{ShareAnswer, ShareAssignment, ShareGroup, ShareHeartbeat, ShareMember, ShareOptions};
use crate::consumer::Refusal;
use crate::coordinator::DecisionContext;
use crate::timers::Timer;
use crate::{EventKind, RebalanceReason, Timeout, Topics};

const JOINS: i32 = 0;
const LEAVES: i32 = -1;

impl DecisionContext<'_> {
    /// Updates the member, computes new targets if they are due, and returns the member's epoch and assignment.
    pub(super) fn share_heartbeat(&mut self, group_id: &Str, request: &ShareHeartbeat) -> Result<ShareAnswer, Refusal> {
        validate(group_id, request)?;

        let joins = request.member_epoch == JOINS;
        // Only a join may create the group, which `open_share` does if it does not exist.
        let mut draft = if joins { self.open_share(group_id) } else { self.share_draft(group_id) }?;
        // `soft` is the coordinator's state that is kept only in memory: options, topics, timers and counters.
        let options = *self.soft.options.of_share_group(group_id);
        let group_id = draft.id.clone();
        let member_id = find_member(&draft, request, &options, &self.soft.rejections)?;
        if request.member_epoch == LEAVES {
            self.remove_share_member(draft, &member_id, RebalanceReason::Left)?;
            return Ok(ShareAnswer::Heartbeat { member_epoch: LEAVES, interval_ms: 0, assignment: None });
        }

        // `live` is the group's entry in that state, which a new or idle group lacks.
        let live = self.soft.shares.get(&group_id);
        let topics = &self.soft.topics;
        // An administrator or a mirror is changing or deleting the group's offsets, and waits for the share
        // coordinators to do so. The member retries after this error.
        if live.is_some_and(|live| live.waiting().is_some()) {
            return Err(Refusal::new(ErrorCode::CoordinatorLoadInProgress, "The group's offsets are being changed."));
        }

        // The group must rebalance if its topics or their initialized partitions have changed. `is_current` means that
        // an earlier heartbeat has compared them, and that nothing has happened since that could change them.
        let is_stale = !live.is_some_and(|live| live.is_current) && has_other_topics(&draft.group, topics);
        let reason = draft.update_member(&member_id, request).or(is_stale.then_some(RebalanceReason::TopicsChanged));
        if let Some(reason) = reason {
            draft.bump_epoch(topics);
            // The commit turns this into an event for the broker's log.
            draft.rebalance = Some((reason, member_id.clone()));
        }
        draft.update_targets(topics, &options, self.now.wall_ms);
        let (assignment, is_new) = draft.reconcile(&member_id, topics, reason.is_some());

        let members = draft.group.members.len();
        // The draft has a record for each change to the group. The targets are behind the group epoch while their
        // computation waits for the assignment interval.
        let has_changed = !draft.records.is_empty();
        let is_assigning = draft.group.epoch > draft.group.target_epoch;
        // The commit fails if the records exceed the batch size or the memory limit, which is lower for a join.
        self.commit_share(draft, joins)?;
        self.restart_share_session(&group_id, &member_id);
        if reason.is_some() {
            // A new subscription may include partitions whose share state must be initialized. This schedules that
            // check.
            self.recheck_share(&group_id);
        }

        // `holding` is `None` unless the member may get short heartbeat intervals. That needs Vltava's own client
        // library, or `vltava.heartbeat.hold.ms`.
        let holding = self.soft.options.holding(&group_id, request.is_own_client);
        let live = self.soft.shares.entry(group_id).or_default();
        live.is_current = true;
        if has_changed || is_assigning {
            // For a while after a change, such members get a short interval, so that they learn their new assignments
            // sooner. It grows with the number of members.
            live.recent_change.note(self.now);
        }

        // A member with the previous epoch has missed a response. One that sends its topics gets its assignment again
        // too.
        let sends_assignment = is_new || request.topics.is_some() || request.member_epoch != assignment.epoch;
        Ok(ShareAnswer::Heartbeat {
            member_epoch: assignment.epoch,
            interval_ms: live.recent_change.interval_ms(self.now, holding, options.heartbeat_interval_ms, members),
            assignment: sends_assignment.then(|| Arc::unwrap_or_clone(assignment.partitions)),
        })
    }

    /// Removes a member whose session has expired.
    pub(crate) fn fence_share_member(&mut self, group_id: &Str, member_id: &Str) {
        // Without the share group, there is no member to remove.
        let Ok(draft) = self.share_draft(group_id) else { return };
        match self.remove_share_member(draft, member_id, RebalanceReason::TimedOut(Timeout::Session)) {
            Ok(()) => self.soft.events.push(group_id, Some(member_id), EventKind::MemberTimedOut(Timeout::Session)),
            // The tombstones exceed `max.message.bytes`, which an operator may raise. The next timeout tries again.
            Err(_) => self.restart_share_session(group_id, member_id),
        }
    }

    /// Deletes the member's records, and raises the group epoch.
    fn remove_share_member(&mut self, mut draft: Draft, id: &Str, reason: RebalanceReason) -> Result<(), Refusal> {
        // Kafka's replay requires this order.
        draft.write(Entry::Assignment(id.clone(), None));
        draft.write(Entry::Target(id.clone(), None));
        draft.write(Entry::Member(id.clone(), None));
        draft.bump_epoch(&self.soft.topics);
        draft.rebalance = Some((reason, id.clone()));
        let group = draft.id.clone();
        // Only a join has the lower memory limit.
        let is_join = false;
        self.commit_share(draft, is_join)?;
        // This schedules a check of the group's share state, which also drops the in-memory state of an empty, idle
        // group.
        self.recheck_share(&group);
        self.soft.timers.cancel(Timer::ShareSession { group, member: id.clone() });
        Ok(())
    }
}

impl Draft {
    /// Stores what the member reports. Returns a reason if the group must rebalance.
    fn update_member(&mut self, id: &Str, request: &ShareHeartbeat) -> Option<RebalanceReason> {
        let old = self.group.members.get(id).cloned();
        let topics = request.topics.as_ref().map(|names| Arc::new(names.iter().map(Str::detached).collect()));
        // A field that the request omits keeps its value. Strings are detached, which copies them out of the request's
        // buffer.
        let new = ShareMember {
            rack_id: request.rack_id.as_ref().map(Str::detached).or_else(|| old.as_ref()?.rack_id.clone()),
            client_id: request.client_id.detached(),
            client_host: request.client_host.detached(),
            topics: topics.or_else(|| Some(old.as_ref()?.topics.clone())).unwrap_or_default(),
        };
        let reason = match old {
            Some(old) if *old == new => return None,
            Some(old) => (old.topics != new.topics).then_some(RebalanceReason::SubscriptionChanged),
            None => Some(RebalanceReason::Joined),
        };
        self.write(Entry::Member(id.clone(), Some(Arc::new(new))));
        reason
    }

    /// Brings the targets to the group epoch. A group that reads nothing does not wait for the assignment interval.
    fn update_targets(&mut self, topics: &Topics, options: &ShareOptions, wall_ms: i64) {
        let group = self.group.clone();
        // A timestamp in the future is not recent, so a clock that was set back delays nothing.
        let is_recent =
            (0..options.assignment_interval_ms.into()).contains(&wall_ms.saturating_sub(group.target_timestamp));
        if group.epoch <= group.target_epoch || (is_recent && group.targets.values().any(|target| !target.is_empty())) {
            return;
        }
        for (id, target) in group.members.keys().zip(assign(&group, topics)) {
            if group.targets.get(id).is_none_or(|old| **old != target) {
                self.write(Entry::Target(id.clone(), Some(Arc::new(target))));
            }
        }
        self.write(Entry::TargetEpoch(Some((group.epoch, wall_ms))));
    }

    /// Gives the member its target, without topics that it has dropped since. Also returns whether that is a change.
    /// `has_rebalanced` means that this heartbeat has raised the group epoch.
    fn reconcile(&mut self, id: &Str, topics: &Topics, has_rebalanced: bool) -> (ShareAssignment, bool) {
        let old = self.group.assignments.get(id).cloned().unwrap_or_default();
        let epoch = self.group.target_epoch;
        if old.epoch == epoch && !has_rebalanced {
            return (old, false);
        }

        let subscribed = topics.ids(self.group.members.get(id).into_iter().flat_map(|member| member.topics.iter()));
        let mut partitions = self.group.targets.get(id).cloned().unwrap_or_default();
        if !partitions.keys().all(|id| subscribed.contains(id)) {
            Arc::make_mut(&mut partitions).retain(|id, _| subscribed.contains(id));
        }

        // Within one epoch the previous epoch stays, so that a member that has missed a response is still accepted.
        let previous_epoch = if old.epoch == epoch { old.previous_epoch } else { old.epoch };
        let new = ShareAssignment { epoch, previous_epoch, partitions };
        let is_new = new != old;
        if is_new {
            self.write(Entry::Assignment(id.clone(), Some(new.clone())));
        }
        (new, is_new)
    }
}

/// Whether the subscribed topics, or their initialized partitions, differ from those of the group epoch.
fn has_other_topics(group: &ShareGroup, topics: &Topics) -> bool {
    let names = group.subscribed_topics();
    // Only the partitions with initialized share state are assignable.
    let wanted: BTreeSet<_> = names.iter().flat_map(|name| assignable(group, topics, name)).collect();
    let assigned: BTreeSet<_> = group.targets.values().flat_map(|target| each(target)).collect();
    // While a new target is outstanding, the partitions are expected to differ.
    (group.epoch <= group.target_epoch && wanted != assigned) || topics.hash_of(names) != group.metadata_hash
}

fn validate(group_id: &Str, request: &ShareHeartbeat) -> Result<(), Refusal> {
    let message = if request.member_id.trim().is_empty() {
        "MemberId can't be empty."
    } else if group_id.trim().is_empty() {
        "GroupId can't be empty."
    } else if request.rack_id.as_ref().is_some_and(|rack| rack.trim().is_empty()) {
        "RackId can't be empty."
    } else if request.member_epoch == JOINS && request.topics.as_ref().is_none_or(Vec::is_empty) {
        "SubscribedTopicNames must be set in first request."
    } else if request.member_epoch < LEAVES {
        "MemberEpoch is invalid."
    } else {
        return Ok(());
    };
    Err(Refusal::new(ErrorCode::InvalidRequest, message))
}

/// Checks the member and its epoch. Returns its id, detached from the request's buffer.
fn find_member(
    draft: &Draft,
    request: &ShareHeartbeat,
    options: &ShareOptions,
    rejections: &Rejections,
) -> Result<Str, Refusal> {
    let group = &draft.group;
    let received = request.member_epoch;
    let Some((id, _)) = group.members.get_key_value(&request.member_id) else {
        return if received != JOINS {
            let message = format!("Member {} is not a member of group {}.", request.member_id, draft.id);
            Err(Refusal::new(ErrorCode::UnknownMemberId, message))
        } else if group.members.len() >= options.max_group_size {
            // This counts the rejection for the operator. The zero means that the limit that would suffice is unknown.
            rejections.note_for(&limits::SHARE_MEMBERS, &draft.id, 0);
            let message = format!("The share group has {} members (group.share.max.size).", options.max_group_size);
            Err(Refusal::new(ErrorCode::GroupMaxSizeReached, message))
        } else {
            Ok(request.member_id.detached())
        };
    };

    let (epoch, previous) =
        group.assignments.get(id).map_or((JOINS, JOINS), |assignment| (assignment.epoch, assignment.previous_epoch));
    // The previous epoch is accepted, because the response with the new one may have been lost.
    if ![JOINS, LEAVES, epoch, previous].contains(&received) {
        let message = format!("The member epoch is {epoch}, not {received}. The member must rejoin.");
        return Err(Refusal::new(ErrorCode::FencedMemberEpoch, message));
    }
    Ok(id.clone())
}
