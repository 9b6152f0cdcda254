//! Initializes and deletes a group's state at the share coordinators.
//!
//! The group first records its intent (`initializing`, `deleting`), then the driver carries out an order, then the
//! group records the result. A new coordinator continues from the records. A group has one order at a time.
//!
//! The *driver* is the broker's code that runs this coordinator. `soft` is the state that exists only in memory. A
//! `Draft` is a working copy of the group, whose changes take effect only with `commit_share`. A topic is *carried* if
//! a restore or a mirror has set start offsets in it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use state_machine::{DRIVER, Ticket};
use types::{Backoff, ErrorCode, NO_OFFSET, Offset, Str, Uuid};

use super::ShareAnswer;
use super::context::{Draft, LiveShareGroup};
use super::group::StateTopics;
use crate::consumer::Refusal;
use crate::coordinator::DecisionContext;
use crate::timers::Timer;
use crate::{Answer, Soft, TopicFacts, Topics};

/// The backoff after the first failed order. It doubles with each further one.
const FIRST_BACKOFF: Duration = Duration::from_millis(100);
/// The deleted topics whose names a group remembers.
const MAX_DELETED_TOPICS: usize = 100;

/// The partitions for which an order failed.
pub type StateFailures = BTreeMap<(Uuid, i32), ErrorCode>;

/// An order: requests that the driver sends to the share coordinators, for as long as [`Soft::awaits`] the result.
#[derive(Debug, PartialEq)]
pub struct StateOrder {
    /// The group.
    pub group_id: Str,
    /// The state epoch for initialized partitions.
    pub state_epoch: i32,
    /// The change for each partition.
    pub changes: BTreeMap<(Uuid, i32), StateChange>,
}

/// A change to the state of one share partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateChange {
    /// Creates or resets it with this start offset.
    Initialize(Offset),
    /// Deletes it.
    Delete,
}

#[derive(Debug)]
pub(super) struct PendingOrder {
    order: Arc<StateOrder>,
    /// The administrator's request, with the failures that were known before the order.
    request: Option<(Ticket, StateFailures)>,
}

impl LiveShareGroup {
    /// The request that waits for the order's result.
    pub(crate) fn waiting(&self) -> Option<Ticket> {
        Some(self.pending.as_ref()?.request.as_ref()?.0)
    }
}

impl Soft {
    /// Whether this very order is still the current one of its group.
    pub fn awaits(&self, order: &Arc<StateOrder>) -> bool {
        self.pending_order(&order.group_id).is_some_and(|pending| Arc::ptr_eq(&pending.order, order))
    }

    pub(super) fn pending_order(&self, group_id: &str) -> Option<&PendingOrder> {
        self.shares.get(group_id)?.pending.as_ref()
    }
}

impl DecisionContext<'_> {
    /// Starts the group's next order: for the unfinished deletions, or else for the partitions that need state.
    pub(crate) fn reconcile_share_state(&mut self, group_id: &Str) {
        // There is no draft if the group has been removed, or is of another type.
        let Ok(draft) = self.share_draft(group_id) else { return };
        // The end of the running order schedules this again.
        if self.soft.pending_order(group_id).is_some() {
            return;
        }

        let state = draft.group.topics.clone();
        let subscribed = draft.group.subscribed_topics().into_iter().filter_map(|name| self.soft.topics.topic(name));
        let mut missing = BTreeMap::new();
        for topic in subscribed {
            let numbers = (0..topic.partitions).filter(|&number| !state.is_initialized(topic.id, number));
            missing.extend(numbers.map(|number| ((topic.id, number), state.initial_offset(&topic, number))));
        }
        // A partition that was added to a topic is read from its beginning.
        missing.extend(state.added_partitions(&self.soft.topics).map(|partition| (partition, 0)));
        // `arriving` lists the partitions of carried topics that are still `initializing`. `first_offset` is the
        // carried offset, or 0 without one. For a partition that is listed twice, the later entry wins.
        missing.extend(state.arriving().map(|(id, number)| ((id, number), state.first_offset(id, number))));

        // The group gives these orders itself, so no administrator's request waits for them.
        let no_request = None;
        let result = if !state.deleting.is_empty() {
            self.order_deletion(draft, &state.deleting, no_request)
        } else if !missing.is_empty() {
            self.order_initialization(draft, missing, no_request)
        } else {
            // Without members and without work, the group needs no in-memory state.
            if draft.group.members.is_empty() {
                self.soft.shares.remove(group_id);
            }
            Ok(())
        };

        // An order fails here if its record exceeds a limit. Until a retry succeeds, `note_assignment` lists the group
        // among those whose assignment does not fit into memory.
        self.soft.note_assignment(group_id, result.is_ok());
        if result.is_err() {
            self.retry_share_state(group_id);
        }
    }

    /// Records the intent, and orders that these partitions get state with these start offsets. `ticket` is the request
    /// that waits for the result, if there is one.
    pub(super) fn order_initialization(
        &mut self,
        mut draft: Draft,
        offsets: BTreeMap<(Uuid, i32), Offset>,
        ticket: Option<Ticket>,
    ) -> Result<(), Refusal> {
        draft.change_topics(|state| {
            // The first order for a topic records all its partitions. That tells them from those that are added later.
            for &(id, _) in offsets.keys() {
                if state.names.contains_key(&id) {
                    continue;
                }
                let name = self.soft.topics.name(id).unwrap_or_default();
                let count = self.soft.topics.topic(&name).map_or(0, |topic| topic.partitions);
                let ordered = offsets.range((id, 0)..=(id, i32::MAX)).map(|((_, number), _)| *number);
                state.initializing.insert(id, (0..count).chain(ordered).collect());
                state.names.insert(id, name);
            }
        });
        let changes = offsets.into_iter().map(|(partition, offset)| (partition, StateChange::Initialize(offset)));
        self.order(draft, changes.collect(), ticket.map(|ticket| (ticket, StateFailures::new())))
    }

    /// Records the intent, and orders that the state in these topics be deleted. `ticket` is as for
    /// `order_initialization`.
    pub(super) fn order_deletion(
        &mut self,
        mut draft: Draft,
        ids: &BTreeSet<Uuid>,
        ticket: Option<Ticket>,
    ) -> Result<(), Refusal> {
        let mut changes = BTreeMap::new();
        let mut unknown = StateFailures::new();
        draft.change_topics(|state| {
            for &id in ids {
                let topics = &self.soft.topics;
                // The group has no state in such a topic. Failures are keyed by partition, so partition 0 stands for
                // the topic.
                if state.remove(&id).is_none() {
                    unknown.insert((id, 0), ErrorCode::UnknownTopicOrPartition);
                } else if let Some(topic) = topics.name(id).and_then(|name| topics.topic(&name)) {
                    // The share coordinators remove the state of a deleted topic by themselves, so only an existing one
                    // needs an order.
                    changes.extend((0..topic.partitions).map(|number| ((id, number), StateChange::Delete)));
                    state.deleting.insert(id);
                    // The group's offsets are deleted, so the topic no longer counts as recreated, and a new
                    // subscription follows `share.auto.offset.reset`.
                    state.deleted.retain(|name| *name != topic.name);
                    state.names.insert(id, topic.name);
                }
            }
        });
        self.order(draft, changes, ticket.map(|ticket| (ticket, unknown)))
    }

    /// Commits the draft, and hands the changes to the driver as the group's pending order.
    fn order(
        &mut self,
        draft: Draft,
        changes: BTreeMap<(Uuid, i32), StateChange>,
        request: Option<(Ticket, StateFailures)>,
    ) -> Result<(), Refusal> {
        let order = Arc::new(StateOrder { group_id: draft.id.clone(), state_epoch: draft.group.epoch, changes });
        // A join has a lower memory limit than other changes. This change gets the full limit.
        let is_join = false;
        self.commit_share(draft, is_join)?;
        let live = self.soft.shares.entry(order.group_id.clone()).or_default();
        live.pending = Some(PendingOrder { order: order.clone(), request });
        // `DRIVER` is the driver's own ticket. It carries out the order once the draft's records are committed.
        self.answer(DRIVER, Answer::Share(ShareAnswer::Order(order)));
        Ok(())
    }

    /// Records the result of an order, schedules the next step or a retry, and responds to the request that waited for
    /// it. The result of an order that is no longer pending is ignored.
    pub(super) fn finish_order(&mut self, order: &Arc<StateOrder>, mut failures: StateFailures) {
        let group_id = &order.group_id;
        let Some(live) = self.soft.shares.get_mut(group_id) else { return };
        let Some(pending) = live.pending.take_if(|pending| Arc::ptr_eq(&pending.order, order)) else { return };
        if pending.request.is_none() {
            // The order is the group's own, and no request has asked for these offsets. A partition with
            // FENCED_STATE_EPOCH has state already, left by an earlier group of this name, so it counts as initialized.
            failures.retain(|_, code| *code != ErrorCode::FencedStateEpoch);
        }

        let result = self.share_draft(group_id).and_then(|mut draft| {
            draft.change_topics(|state| state.record_result(order, &failures));
            let is_join = false;
            self.commit_share(draft, is_join)
        });

        // This sets the timer for the next step to now. After a failure, `retry_share_state` moves that timer.
        self.recheck_share(group_id);
        if result.is_ok() && failures.is_empty() {
            self.soft.shares.entry(group_id.clone()).or_default().failures = 0;
        } else {
            self.retry_share_state(group_id);
        }

        if let Some((ticket, earlier_failures)) = pending.request {
            failures.extend(earlier_failures);
            self.answer(ticket, Answer::Share(result.map_or_else(Into::into, |()| ShareAnswer::Changed(failures))));
        }
    }

    /// Schedules `reconcile_share_state` after a backoff that doubles with each failure in a row.
    fn retry_share_state(&mut self, group_id: &Str) {
        let max_ms = self.soft.options.of_share_group(group_id).max_retry_backoff_ms;
        let live = self.soft.shares.entry(group_id.clone()).or_default();
        live.failures = live.failures.saturating_add(1);
        // The coordinator is a deterministic state machine, so the delay has no jitter.
        let backoff = Backoff::new(FIRST_BACKOFF, Duration::from_millis(max_ms.max(0) as u64));
        let backoff_ms = backoff.exact_delay(live.failures).as_millis() as i64;
        self.soft.timers.schedule(Timer::ShareState(group_id.clone()), self.now.after_ms(backoff_ms));
    }

    /// Schedules `forget_deleted_share_topics` for the groups that need it, so that no decision grows too large.
    /// A decision is the handling of one request or timeout, and its records must fit into one batch.
    pub(crate) fn find_deleted_share_topics(&mut self) {
        for (group_id, group) in &self.durable.shares {
            if group.topics.names.keys().any(|&id| self.soft.topics.name(id).is_none()) {
                self.soft.timers.schedule(Timer::ShareTopicsDeleted(group_id.clone()), self.now.monotonic);
            }
        }
    }

    /// Removes the topics that no longer exist from the group's state.
    pub(crate) fn forget_deleted_share_topics(&mut self, group_id: &Str) {
        let Ok(mut draft) = self.share_draft(group_id) else { return };
        let before = draft.group.topics.clone();
        let deleted = before.names.keys().filter(|&&id| self.soft.topics.name(id).is_none());
        draft.change_topics(|state| deleted.for_each(|id| state.note_deleted(id)));
        let is_join = false;
        // After a failure, the next cleanup finds the group again.
        let _ = self.commit_share(draft, is_join);
    }
}

impl StateTopics {
    /// Where the group starts in a partition. `share.auto.offset.reset` applies only to those that a topic had when the
    /// group first subscribed. All records of an added partition or a recreated topic are newer than that choice.
    fn initial_offset(&self, topic: &TopicFacts, number: i32) -> Offset {
        let is_recreated = self.deleted.contains(&topic.name)
            || self.names.iter().any(|(id, name)| *name == topic.name && *id != topic.id);
        let is_original = self.initializing.get(&topic.id).is_some_and(|numbers| numbers.contains(&number));
        let is_new = is_recreated || (self.names.contains_key(&topic.id) && !is_original);
        // `NO_OFFSET` (-1) leaves the choice to `share.auto.offset.reset`. A carried offset takes precedence over both.
        self.first_offset(topic.id, number).max(if is_new { 0 } else { NO_OFFSET })
    }

    /// The partitions that were added to the topics which the group has read. They get their state without a member, so
    /// that their lag and deleted records are reported. Carried topics are left out, because their start offsets may
    /// still arrive.
    pub(super) fn added_partitions(&self, topics: &Topics) -> impl Iterator<Item = (Uuid, i32)> {
        let read = self.initialized.keys().filter(|id| !self.carried.contains_key(*id));
        let read = read.filter_map(|&id| topics.topic(&topics.name(id)?));
        let all = read.flat_map(|topic| (0..topic.partitions).map(move |number| (topic.id, number)));
        all.filter(|&(id, number)| {
            !self.is_initialized(id, number)
                && !self.initializing.get(&id).is_some_and(|numbers| numbers.contains(&number))
        })
    }

    /// Forgets a deleted topic, but remembers its name, so that a new topic of that name is read from its beginning.
    fn note_deleted(&mut self, id: &Uuid) {
        // If the group's state in the topic was being deleted anyway, a new topic is a fresh start.
        let was_read = !self.deleting.contains(id);
        let Some(name) = self.remove(id).filter(|name| was_read && !name.is_empty()) else { return };
        self.deleted.retain(|deleted| *deleted != name);
        self.deleted.push(name);
        self.deleted.drain(..self.deleted.len().saturating_sub(MAX_DELETED_TOPICS));
    }

    /// Marks the partitions that succeeded as initialized, and forgets the topics whose state was deleted completely.
    fn record_result(&mut self, order: &StateOrder, failures: &StateFailures) {
        let failed_topics: BTreeSet<Uuid> = failures.keys().map(|(id, _)| *id).collect();
        for (&(id, number), change) in order.changes.iter().filter(|(partition, _)| !failures.contains_key(*partition))
        {
            if *change == StateChange::Delete {
                if !failed_topics.contains(&id) {
                    self.remove(&id);
                }
            } else if self.names.contains_key(&id) {
                // A topic that was deleted during the order has no name any more, and is skipped.
                self.initializing.entry(id).or_default().remove(&number);
                self.initialized.entry(id).or_default().insert(number);
            }
        }
        self.initializing.retain(|_, numbers| !numbers.is_empty());
    }
}
