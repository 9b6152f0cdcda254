//! When partitions change hands: what is given up, in which order, and what comes.
//!
//! ```text
//!  Settled ──rebalance──▶ GivingUp (listener, commit) ──▶ Joining ──assigned──▶ [GivingUp] ──▶ Settled
//! ```
//!
//! Eager members give everything up before they join. Cooperative ones (all strategies are cooperative) keep reading, give up
//! what the assignment takes from them, and join once more, so that others can have it (KIP-429). Where the coordinator assigns
//! (KIP-848) there is nothing to join: assignments come whenever it likes, and each is carried out in the same way.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::oneshot;
use types::TopicPartition;

use super::commit::Offsets;
use super::error::{CommitError, ConsumerError};
use super::membership::{Notice, Order, Wish};
use super::position::{Position, Reading};
use super::{Consumer, Event, Subscribed};
use crate::config::{AssignmentStrategy, GroupProtocol};

/// Where the consumer stands in a rebalance.
#[derive(Debug)]
pub(super) enum Phase {
    /// It reads what it has.
    Settled,
    /// Offsets of these partitions are being committed before they go.
    GivingUp { turn: u64, partitions: BTreeSet<TopicPartition>, then: Then },
    /// It waits for its assignment.
    Joining,
}

/// What follows when partitions have been given up.
#[derive(Debug)]
pub(super) enum Then {
    Join,
    /// This is the whole assignment, and its number.
    Settle(BTreeSet<TopicPartition>, u64),
}

impl Phase {
    /// Is this partition on its way out?
    pub(super) fn gives_up(&self, partition: &TopicPartition) -> bool {
        matches!(self, Phase::GivingUp { partitions, .. } if partitions.contains(partition))
    }
}

impl Consumer {
    fn is_cooperative(&self) -> bool {
        self.config.assignment_strategies.iter().copied().all(AssignmentStrategy::is_cooperative)
    }

    fn is_assigned_by_coordinator(&self) -> bool {
        self.config.group_protocol == GroupProtocol::Consumer
    }

    /// There is a reason to divide anew: gives up what has to be, then joins.
    pub(super) fn rebalance(&mut self) {
        if self.is_assigned_by_coordinator() {
            // It will say what has to be given up.
            return self.order_join(Vec::new());
        }
        if !matches!(self.phase, Phase::Settled) {
            self.rejoin = true;
            return;
        }
        let wanted = self.subscription();
        let partitions = self.readings.keys();
        let leaving = partitions.filter(|partition| !self.is_cooperative() || !wanted.contains(&*partition.topic));
        let leaving = leaving.cloned().collect();
        self.give_up(leaving, Then::Join);
    }

    fn give_up(&mut self, partitions: BTreeSet<TopicPartition>, then: Then) {
        let offsets = self.offsets_to_leave(&partitions);
        self.serial += 1;
        let turn = self.serial;
        let is_deferred = !partitions.is_empty() && self.listener.as_ref().is_some_and(|it| it.defers_revocation());
        self.phase = Phase::GivingUp { turn, partitions, then };
        let pending = if offsets.is_empty() { None } else { self.commit(offsets).ok() };
        if is_deferred {
            return;
        }
        let Some(pending) = pending else {
            return self.given_up(turn, Ok(()));
        };
        let events = self.sender.clone();
        tokio::spawn(async move {
            let outcome = pending.await;
            // A consumer that was dropped does not need it.
            let _ = events.send(Event::Group(Notice::GivenUp(turn, outcome)));
        });
    }

    /// Lets the group reassign the partitions that were revoked, for a listener that
    /// [defers revocations](super::RebalanceListener::defers_revocation). It does nothing if no revocation is pending.
    pub fn complete_revocation(&mut self) {
        if let Phase::GivingUp { turn, .. } = self.phase {
            self.given_up(turn, Ok(()));
        }
    }

    /// What is to be committed before partitions go: what the listener says, and what is committed by itself.
    fn offsets_to_leave(&mut self, partitions: &BTreeSet<TopicPartition>) -> Offsets {
        if partitions.is_empty() {
            return Offsets::new();
        }
        let mut offsets = if self.commits_by_itself() { self.uncommitted() } else { Offsets::new() };
        offsets.retain(|partition, _| partitions.contains(partition));
        let positions = self.readings.iter().filter_map(|(partition, reading)| {
            Some((partition.clone(), reading.offset()?)).filter(|(partition, _)| partitions.contains(partition))
        });
        let positions: BTreeMap<_, _> = positions.collect();
        if let Some(listener) = &mut self.listener {
            let leaving: Vec<TopicPartition> = partitions.iter().cloned().collect();
            offsets.extend(listener.revoked(&leaving, &positions));
        }
        offsets
    }

    /// Offsets of partitions that go were committed, or could not be.
    fn given_up(&mut self, done: u64, outcome: Result<(), CommitError>) {
        if let Err(error) = outcome {
            tracing::warn!(%error, "offset commit failed before partitions were revoked");
        }
        // The partitions may have been lost meanwhile, and others come.
        if !matches!(self.phase, Phase::GivingUp { turn, .. } if turn == done) {
            return;
        }
        let phase = std::mem::replace(&mut self.phase, Phase::Settled);
        let Phase::GivingUp { partitions, then, .. } = phase else { return };
        self.readings.retain(|partition, _| !partitions.contains(partition));
        match then {
            Then::Join => self.join(),
            Then::Settle(assigned, number) => self.settle(assigned, number, !partitions.is_empty()),
        }
    }

    fn join(&mut self) {
        self.phase = Phase::Joining;
        self.order_join(self.readings.keys().cloned().collect());
    }

    fn order_join(&self, owned: Vec<TopicPartition>) {
        let pattern = match &self.subscribed {
            Subscribed::Pattern { for_coordinator, .. } => for_coordinator.clone(),
            _ => None,
        };
        self.order(Order::Join(Wish { topics: self.subscription().into_iter().collect(), pattern, owned }));
    }

    fn order(&self, order: Order) {
        if let Some(group) = &self.group {
            // The task lives as long as this consumer.
            let _ = group.orders.send(order);
        }
    }

    /// The assignment is in force. `gave_up`: others wait for what this member had.
    fn settle(&mut self, assigned: BTreeSet<TopicPartition>, number: u64, gave_up: bool) {
        self.phase = Phase::Settled;
        self.fetcher.due = true;
        let added: Vec<TopicPartition> =
            assigned.into_iter().filter(|partition| !self.readings.contains_key(partition)).collect();
        for partition in &added {
            self.serial += 1;
            self.readings.insert(partition.clone(), Reading::new(Position::Unknown, self.serial));
        }
        if let Some(listener) = &mut self.listener {
            listener.assigned(&added);
        }
        if self.is_assigned_by_coordinator() {
            self.order(Order::Settled(number));
        } else if std::mem::take(&mut self.rejoin) || gave_up {
            self.rebalance();
        }
    }

    /// Does a group say what it reads?
    pub(super) fn is_subscribed(&self) -> bool {
        matches!(self.subscribed, Subscribed::Topics(_) | Subscribed::Pattern { .. })
    }

    /// What is to be done about the assignment.
    pub(super) fn noticed(&mut self, notice: Notice) {
        if !self.is_subscribed() {
            return;
        }
        match notice {
            Notice::GivenUp(turn, outcome) => self.given_up(turn, outcome),
            Notice::Rebalance => {
                if matches!(self.phase, Phase::Settled) {
                    self.rebalance();
                }
            }
            Notice::Assigned { number, partitions } => {
                let assigned: BTreeSet<TopicPartition> = partitions.into_iter().collect();
                let leaving = self.readings.keys().filter(|partition| !assigned.contains(partition)).cloned();
                let leaving: BTreeSet<TopicPartition> = leaving.collect();
                self.give_up(leaving, Then::Settle(assigned, number));
            }
            Notice::Lost(reason) => {
                tracing::info!(group = ?self.config.group_id, reason, "lost group membership; rejoining");
                let joins_already = matches!(self.phase, Phase::Joining);
                self.lose();
                match joins_already {
                    true => self.phase = Phase::Joining,
                    false => self.rebalance(),
                }
            }
            Notice::Failed(error) => {
                self.lose();
                self.failed = Some(error);
            }
        }
    }

    /// The partitions are somebody else's already.
    fn lose(&mut self) {
        self.phase = Phase::Settled;
        let lost: Vec<TopicPartition> = std::mem::take(&mut self.readings).into_keys().collect();
        if let Some(listener) = &mut self.listener
            && !lost.is_empty()
        {
            listener.lost(&lost);
        }
    }

    /// The metadata may have changed: topics that match come and go, topics grow, topics are refused.
    pub(super) fn watch_topics(&mut self) {
        let metadata = self.cluster.metadata();
        if metadata.version == self.metadata_seen {
            return;
        }
        self.metadata_seen = metadata.version;
        if let Subscribed::Pattern { regex, matched, .. } = &mut self.subscribed {
            let excluded = self.config.exclude_internal_topics;
            let matching = metadata.topics.iter().filter(|(name, topic)| {
                topic.error.is_none() && regex.is_match(name) && !(excluded && topic.is_internal)
            });
            let matching: BTreeSet<String> = matching.map(|(name, _)| (**name).to_owned()).collect();
            if matched.as_ref() != Some(&matching) {
                *matched = Some(matching);
                return self.rebalance();
            }
        }
        if let Subscribed::Topics(topics) = &self.subscribed {
            for topic in topics {
                let refused = metadata.topic(topic).map(|info| info.error);
                if let Some(code) = refused.filter(|code| !code.is_none() && !code.is_retriable()) {
                    self.untold.add(ConsumerError::Topic { topic: topic.clone(), code });
                }
            }
        }
        let divided = self.group.as_ref().and_then(|group| group.shared.divided.lock().clone());
        let changed = divided.is_some_and(|divided| {
            // The topics of other members stay known for as long as this one leads.
            self.cluster.want_topics(divided.keys(), Some(self.cluster.config().metadata_max_age * 2));
            divided.iter().any(|(topic, count)| {
                let info = metadata.topic(topic).filter(|info| info.error.is_none());
                info.is_some_and(|info| info.partitions.len() != *count)
            })
        });
        if changed {
            self.rebalance();
        }
    }

    /// Gives everything up, and waits until the offsets are committed.
    pub(super) async fn give_up_all(&mut self) -> Result<(), CommitError> {
        let all: BTreeSet<TopicPartition> = self.readings.keys().cloned().collect();
        let offsets = self.offsets_to_leave(&all);
        self.readings.clear();
        self.phase = Phase::Settled;
        self.rejoin = false;
        if self.group.is_none() {
            return Ok(());
        }
        // Without offsets it still waits for the commits before it.
        self.commit(offsets)?.await
    }

    pub(super) async fn leave_group(&mut self) {
        let Some(group) = &self.group else { return };
        let (done, left) = oneshot::channel();
        if group.orders.send(Order::Leave(done)).is_ok() {
            // Where the task has ended there is nothing to wait for.
            let _ = left.await;
        }
    }
}
