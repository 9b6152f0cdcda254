//! Initializes and deletes a group's state at the share coordinators.
//!
//! The group first records its intent (`initializing`, `deleting`), then the driver carries out an order, then the
//! group records the result. A new coordinator continues from the records. A group has one order at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use machine::{DRIVER, Ticket};
use types::{Backoff, ErrorCode, NO_OFFSET, Offset, Str, Uuid};

use super::ShareAnswer;
use super::group::StateTopics;
use super::turn::{Draft, LivingShare};
use crate::consumer::Refusal;
use crate::coordinator::Turn;
use crate::timers::Timer;
use crate::{Answer, Soft};

/// The backoff after the first failed order. It doubles with each further one.
const FIRST_BACKOFF: Duration = Duration::from_millis(100);

/// The partitions for which an order failed.
pub type StateFailures = BTreeMap<(Uuid, i32), ErrorCode>;

/// Requests that the driver sends to the share coordinators, for as long as [`Soft::awaits`] the result.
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

impl LivingShare {
    /// The request that waits for the order's result.
    pub(crate) fn waiting(&self) -> Option<Ticket> {
        Some(self.pending.as_ref()?.request.as_ref()?.0)
    }
}

impl Soft {
    /// Whether this very order is still the current one of its group.
    pub fn awaits(&self, order: &Arc<StateOrder>) -> bool {
        self.pending_order(&order.group_id).is_some_and(|it| Arc::ptr_eq(&it.order, order))
    }

    pub(super) fn pending_order(&self, group_id: &str) -> Option<&PendingOrder> {
        self.shares.get(group_id)?.pending.as_ref()
    }
}

impl Turn<'_> {
    /// Finishes deletions, and then initializes the subscribed partitions that have no state.
    pub(crate) fn reconcile_share_state(&mut self, group_id: &Str) {
        let Ok(draft) = self.share_draft(group_id) else { return };
        if self.soft.pending_order(group_id).is_some() {
            return;
        }
        let state = draft.group.topics.clone();
        let subscribed = draft.group.subscribed_topics().into_iter().filter_map(|name| self.soft.topics.topic(name));
        let all = subscribed.flat_map(|topic| (0..topic.partitions).map(move |number| (topic.id, number)));
        let missing: BTreeMap<_, _> =
            all.filter(|it| !state.is_initialized(it.0, it.1)).map(|it| (it, NO_OFFSET)).collect();
        let result = if !state.deleting.is_empty() {
            self.order_deletion(draft, &state.deleting, None)
        } else if !missing.is_empty() {
            self.order_initialization(draft, missing, None)
        } else {
            if draft.group.members.is_empty() {
                self.soft.shares.remove(group_id);
            }
            Ok(())
        };
        if result.is_err() {
            self.soft.tally.targets_put_off += 1;
            self.retry_share_state(group_id);
        }
    }

    pub(super) fn order_initialization(
        &mut self,
        mut draft: Draft,
        offsets: BTreeMap<(Uuid, i32), Offset>,
        ticket: Option<Ticket>,
    ) -> Result<(), Refusal> {
        draft.change_topics(|state| {
            for &(id, number) in offsets.keys() {
                if !state.is_initialized(id, number) {
                    state.initializing.entry(id).or_default().insert(number);
                    state.names.entry(id).or_insert_with(|| self.soft.topics.name(id).unwrap_or_default());
                }
            }
        });
        let changes = offsets.into_iter().map(|(partition, offset)| (partition, StateChange::Initialize(offset)));
        self.order(draft, changes.collect(), ticket.map(|ticket| (ticket, StateFailures::new())))
    }

    pub(super) fn order_deletion(
        &mut self,
        mut draft: Draft,
        ids: &BTreeSet<Uuid>,
        ticket: Option<Ticket>,
    ) -> Result<(), Refusal> {
        let (mut changes, mut unknown) = (BTreeMap::new(), StateFailures::new());
        draft.change_topics(|state| {
            for &id in ids {
                let topics = &self.soft.topics;
                if state.remove(&id).is_none() {
                    unknown.insert((id, 0), ErrorCode::UnknownTopicOrPartition);
                } else if let Some(topic) = topics.name(id).and_then(|name| topics.topic(&name)) {
                    // The share coordinators remove the state of a deleted topic by themselves.
                    changes.extend((0..topic.partitions).map(|number| ((id, number), StateChange::Delete)));
                    state.deleting.insert(id);
                    state.names.insert(id, topic.name);
                }
            }
        });
        self.order(draft, changes, ticket.map(|ticket| (ticket, unknown)))
    }

    fn order(
        &mut self,
        draft: Draft,
        changes: BTreeMap<(Uuid, i32), StateChange>,
        request: Option<(Ticket, StateFailures)>,
    ) -> Result<(), Refusal> {
        let order = Arc::new(StateOrder { group_id: draft.id.clone(), state_epoch: draft.group.epoch, changes });
        self.commit_share(draft, false)?;
        let living = self.soft.shares.entry(order.group_id.clone()).or_default();
        living.pending = Some(PendingOrder { order: order.clone(), request });
        self.answer(DRIVER, Answer::Share(ShareAnswer::Order(order)));
        Ok(())
    }

    pub(super) fn finish_order(&mut self, order: &Arc<StateOrder>, mut failures: StateFailures) {
        let group_id = &order.group_id;
        let Some(living) = self.soft.shares.get_mut(group_id) else { return };
        let Some(pending) = living.pending.take_if(|it| Arc::ptr_eq(&it.order, order)) else { return };
        if pending.request.is_none() {
            // Such a partition has state already, left by an earlier group of this name.
            failures.retain(|_, code| *code != ErrorCode::FencedStateEpoch);
        }
        let result = self.share_draft(group_id).and_then(|mut draft| {
            draft.change_topics(|state| state.record_result(order, &failures));
            self.commit_share(draft, false)
        });
        self.recheck_share(group_id);
        if result.is_ok() && failures.is_empty() {
            self.soft.shares.entry(group_id.clone()).or_default().failures = 0;
        } else {
            self.retry_share_state(group_id);
        }
        if let Some((ticket, known)) = pending.request {
            failures.extend(known);
            self.answer(ticket, Answer::Share(result.map_or_else(Into::into, |()| ShareAnswer::Changed(failures))));
        }
    }

    fn retry_share_state(&mut self, group_id: &Str) {
        let max_ms = self.soft.options.of_share_group(group_id).max_retry_backoff_ms;
        let living = self.soft.shares.entry(group_id.clone()).or_default();
        living.failures = living.failures.saturating_add(1);
        // A ledger has no source of randomness.
        let backoff = Backoff::new(FIRST_BACKOFF, Duration::from_millis(max_ms.max(0) as u64));
        let backoff_ms = backoff.exact_delay(living.failures).as_millis() as i64;
        self.soft.timers.schedule(Timer::ShareState(group_id.clone()), self.now.after_ms(backoff_ms));
    }

    /// Schedules `forget_deleted_share_topics` for the groups that need it, so that no decision grows too large.
    pub(crate) fn find_deleted_share_topics(&mut self) {
        for (group_id, group) in &self.durable.shares {
            if group.topics.names.keys().any(|&id| self.soft.topics.name(id).is_none()) {
                self.soft.timers.schedule(Timer::ShareTopicsDeleted(group_id.clone()), self.now.monotonic);
            }
        }
    }

    pub(crate) fn forget_deleted_share_topics(&mut self, group_id: &Str) {
        let Ok(mut draft) = self.share_draft(group_id) else { return };
        let before = draft.group.topics.clone();
        let deleted = before.names.keys().filter(|&&id| self.soft.topics.name(id).is_none());
        draft.change_topics(|state| deleted.for_each(|id| drop(state.remove(id))));
        // After a failure, the next cleanup finds the group again.
        let _ = self.commit_share(draft, false);
    }
}

impl StateTopics {
    fn record_result(&mut self, order: &StateOrder, failures: &StateFailures) {
        let failed_topics: BTreeSet<Uuid> = failures.keys().map(|(id, _)| *id).collect();
        for (&(id, number), change) in order.changes.iter().filter(|(it, _)| !failures.contains_key(*it)) {
            if *change == StateChange::Delete {
                if !failed_topics.contains(&id) {
                    self.remove(&id);
                }
            } else if self.initializing.get_mut(&id).is_some_and(|numbers| numbers.remove(&number)) {
                self.initialized.entry(id).or_default().insert(number);
            }
        }
        self.initializing.retain(|_, numbers| !numbers.is_empty());
    }
}
