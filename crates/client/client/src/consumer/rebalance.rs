//! The consumer's side of a rebalance: revoking partitions and applying the new assignment.
//!
//! ```text
//!  Stable ──rebalance──▶ Revoking (listener, commit) ──▶ Joining ──assigned──▶ [Revoking] ──▶ Stable
//! ```
//!
//! Eager members revoke all partitions before they join. Cooperative members (all strategies are cooperative) keep
//! consuming, revoke only what the assignment removes, and rejoin so that other members can be assigned those
//! partitions (KIP-429). In the consumer protocol (KIP-848) there is no join phase: an assignment can arrive at any
//! time, and is applied in the same way.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::oneshot;
use types::TopicPartition;

use super::commit::Offsets;
use super::error::{CommitError, ConsumerError};
use super::membership::{Command, JoinSpec, Notice};
use super::position::{PartitionState, Position};
use super::{Consumer, Event, Subscribed};
use crate::config::{AssignmentStrategy, GroupProtocol};

/// The consumer's phase in a rebalance.
#[derive(Debug)]
pub(super) enum Phase {
    /// No rebalance is in progress.
    Stable,
    /// These partitions are being revoked, and their offsets are being committed.
    /// `serial` identifies this revocation, so that the late commit result of an earlier one cannot complete it.
    Revoking { serial: u64, partitions: BTreeSet<TopicPartition>, next_step: NextStep },
    /// The consumer waits for its assignment.
    Joining,
}

/// The step after a revocation.
#[derive(Debug)]
pub(super) enum NextStep {
    /// Join the group. Only the classic protocol revokes partitions before it joins.
    Join,
    /// Apply the full assignment, and acknowledge it with the given number.
    Apply(BTreeSet<TopicPartition>, u64),
}

impl Phase {
    /// Whether this partition is being revoked.
    pub(super) fn is_revoking(&self, partition: &TopicPartition) -> bool {
        matches!(self, Phase::Revoking { partitions, .. } if partitions.contains(partition))
    }
}

impl Consumer {
    fn is_cooperative(&self) -> bool {
        self.config.assignment_strategies.iter().copied().all(AssignmentStrategy::is_cooperative)
    }

    /// Whether the group uses the consumer protocol (KIP-848), in which the coordinator computes the assignment.
    fn is_assigned_by_coordinator(&self) -> bool {
        self.config.group_protocol == GroupProtocol::Consumer
    }

    /// Starts a rebalance: revokes partitions as needed, then joins.
    pub(super) fn rebalance(&mut self) {
        if self.is_assigned_by_coordinator() {
            // The coordinator's next assignment determines what to revoke.
            // The list of owned partitions is empty because only the classic protocol reads it.
            return self.request_join(Vec::new());
        }
        // A rebalance is in progress. Another one starts when its assignment has been applied.
        if !matches!(self.phase, Phase::Stable) {
            self.rejoin = true;
            return;
        }

        let wanted = self.subscription();
        // `states` has the position and the fetch state of each assigned partition.
        let partitions = self.states.keys();
        // An eager member revokes everything. A cooperative one revokes only the topics that it no longer subscribes
        // to.
        let to_revoke = partitions.filter(|partition| !self.is_cooperative() || !wanted.contains(&*partition.topic));
        let to_revoke = to_revoke.cloned().collect();
        self.revoke(to_revoke, NextStep::Join);
    }

    /// Starts a revocation: calls the listener and commits the offsets. `next_step` runs when the commit has finished,
    /// or at once if there is nothing to commit. A listener that defers the revocation decides itself when it runs.
    fn revoke(&mut self, partitions: BTreeSet<TopicPartition>, next_step: NextStep) {
        let offsets = self.offsets_to_commit(&partitions);
        self.serial += 1;
        let serial = self.serial;
        let is_deferred =
            !partitions.is_empty() && self.listener.as_ref().is_some_and(|listener| listener.defers_revocation());
        self.phase = Phase::Revoking { serial, partitions, next_step };
        // A commit that cannot be queued does not stop the revocation.
        let pending = if offsets.is_empty() { None } else { self.commit(offsets).ok() };
        // The application ends this revocation with `complete_revocation`. The queued commit still runs.
        if is_deferred {
            return;
        }

        let Some(pending) = pending else {
            return self.finish_revocation(serial, Ok(()));
        };
        let events = self.sender.clone();
        tokio::spawn(async move {
            let outcome = pending.await;
            // The consumer may have been dropped.
            let _ = events.send(Event::Group(Notice::Revoked(serial, outcome)));
        });
    }

    /// Lets the group reassign the partitions that were revoked, for a listener that
    /// [defers revocations](super::RebalanceListener::defers_revocation). It does nothing if no revocation is pending.
    pub fn complete_revocation(&mut self) {
        if let Phase::Revoking { serial, .. } = self.phase {
            self.finish_revocation(serial, Ok(()));
        }
    }

    /// Calls the listener, and returns the offsets to commit before the revocation: the listener's and the automatic
    /// ones.
    fn offsets_to_commit(&mut self, partitions: &BTreeSet<TopicPartition>) -> Offsets {
        if partitions.is_empty() {
            return Offsets::new();
        }
        let mut offsets = if self.auto_commits() { self.uncommitted() } else { Offsets::new() };
        offsets.retain(|partition, _| partitions.contains(partition));
        // The listener gets the next offset of each revoked partition whose position is known.
        let positions = self.states.iter().filter_map(|(partition, state)| {
            Some((partition.clone(), state.offset()?)).filter(|(partition, _)| partitions.contains(partition))
        });

        let positions: BTreeMap<_, _> = positions.collect();
        if let Some(listener) = &mut self.listener {
            let to_revoke: Vec<TopicPartition> = partitions.iter().cloned().collect();
            offsets.extend(listener.revoked(&to_revoke, &positions));
        }
        offsets
    }

    /// Completes a revocation after its commit has finished.
    /// `done` is the serial number of that revocation. A failed commit is only logged, because the group must get the
    /// partitions anyway.
    fn finish_revocation(&mut self, done: u64, outcome: Result<(), CommitError>) {
        if let Err(error) = outcome {
            tracing::warn!(%error, "offset commit failed before partitions were revoked");
        }
        // The membership may have been lost since, and another revocation may have started.
        if !matches!(self.phase, Phase::Revoking { serial, .. } if serial == done) {
            return;
        }

        let phase = std::mem::replace(&mut self.phase, Phase::Stable);
        let Phase::Revoking { partitions, next_step, .. } = phase else { return };
        self.states.retain(|partition, _| !partitions.contains(partition));
        match next_step {
            NextStep::Join => self.join(),
            NextStep::Apply(assigned, number) => self.apply_assignment(assigned, number, !partitions.is_empty()),
        }
    }

    /// Joins the classic group with the partitions that this member has kept.
    fn join(&mut self) {
        self.phase = Phase::Joining;
        self.request_join(self.states.keys().cloned().collect());
    }

    /// Sends the subscription to the membership task. `owned` lists the partitions that the member keeps during a
    /// classic rebalance.
    fn request_join(&self, owned: Vec<TopicPartition>) {
        // `for_coordinator` is the pattern's text, if the coordinator may resolve it.
        let pattern = match &self.subscribed {
            Subscribed::Pattern { for_coordinator, .. } => for_coordinator.clone(),
            _ => None,
        };
        self.send_command(Command::Join(JoinSpec {
            topics: self.subscription().into_iter().collect(),
            pattern,
            owned,
        }));
    }

    fn send_command(&self, command: Command) {
        if let Some(group) = &self.group {
            // The task lives as long as this consumer.
            let _ = group.commands.send(command);
        }
    }

    /// Applies an assignment. `has_revoked` means that other members wait for partitions that this member revoked.
    /// `number` identifies the assignment in its acknowledgement.
    fn apply_assignment(&mut self, assigned: BTreeSet<TopicPartition>, number: u64, has_revoked: bool) {
        self.phase = Phase::Stable;
        // This tells the fetcher that something has changed since it last planned its requests.
        self.fetcher.due = true;
        let added: Vec<TopicPartition> =
            assigned.into_iter().filter(|partition| !self.states.contains_key(partition)).collect();
        for partition in &added {
            // A new serial number makes the consumer ignore late responses from an earlier assignment of this
            // partition. `Position::Unknown` makes it look up the committed offset.
            self.serial += 1;
            self.states.insert(partition.clone(), PartitionState::new(Position::Unknown, self.serial));
        }

        if let Some(listener) = &mut self.listener {
            listener.assigned(&added);
        }
        if self.is_assigned_by_coordinator() {
            self.send_command(Command::Applied(number));
        } else if std::mem::take(&mut self.rejoin) || has_revoked {
            // A cooperative member rejoins so that the group can assign the partitions that it has revoked. `rejoin` is
            // set if the subscription or the metadata changed during this rebalance.
            self.rebalance();
        }
    }

    /// Whether the group manages the assignment.
    pub(super) fn is_subscribed(&self) -> bool {
        matches!(self.subscribed, Subscribed::Topics(_) | Subscribed::Pattern { .. })
    }

    /// Handles a group notice.
    pub(super) fn handle_notice(&mut self, notice: Notice) {
        // The notice belongs to a membership that has ended.
        if !self.is_subscribed() {
            return;
        }
        match notice {
            Notice::Revoked(serial, outcome) => self.finish_revocation(serial, outcome),
            Notice::Rebalance => {
                // In any other phase, the consumer is already taking part in a rebalance.
                if matches!(self.phase, Phase::Stable) {
                    self.rebalance();
                }
            }
            Notice::Assigned { number, partitions } => {
                let assigned: BTreeSet<TopicPartition> = partitions.into_iter().collect();
                let to_revoke = self.states.keys().filter(|partition| !assigned.contains(partition)).cloned();
                let to_revoke: BTreeSet<TopicPartition> = to_revoke.collect();
                self.revoke(to_revoke, NextStep::Apply(assigned, number));
            }
            Notice::Lost(reason) => {
                tracing::info!(group = ?self.config.group_id, reason, "lost group membership; rejoining");
                let is_joining = matches!(self.phase, Phase::Joining);
                self.drop_lost_partitions();
                // A join that is in progress retries by itself, so only its phase is restored.
                match is_joining {
                    true => self.phase = Phase::Joining,
                    false => self.rebalance(),
                }
            }
            Notice::Failed(error) => {
                self.drop_lost_partitions();
                // Every poll returns this fatal error until the next subscription.
                self.failed = Some(error);
            }
        }
    }

    /// Drops all partitions without a commit, because other members may already own them.
    fn drop_lost_partitions(&mut self) {
        self.phase = Phase::Stable;
        let lost: Vec<TopicPartition> = std::mem::take(&mut self.states).into_keys().collect();
        if let Some(listener) = &mut self.listener
            && !lost.is_empty()
        {
            listener.lost(&lost);
        }
    }

    /// Handles a metadata change: new pattern matches, topic errors and changed partition counts. Each poll calls it,
    /// and it does nothing unless the metadata has changed since the last call.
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
            // `matched` is `None` until the pattern is first matched against metadata, so that always starts a
            // rebalance.
            if matched.as_ref() != Some(&matching) {
                *matched = Some(matching);
                return self.rebalance();
            }
        }

        // An error that a later refresh will not clear, such as a missing ACL, is queued for a poll to return.
        if let Subscribed::Topics(topics) = &self.subscribed {
            for topic in topics {
                let error = metadata.topic(topic).map(|info| info.error);
                if let Some(code) = error.filter(|code| !code.is_none() && !code.is_retriable()) {
                    self.pending_errors.add(ConsumerError::Topic { topic: topic.clone(), code });
                }
            }
        }

        // On the leader of a classic group, these are the partition counts that the assignment was computed from. Other
        // members have `None`. New partitions get an owner only if the leader starts a rebalance.
        let leader_counts = self.group.as_ref().and_then(|group| group.shared.leader_counts.lock().clone());
        let changed = leader_counts.is_some_and(|leader_counts| {
            // This keeps the other members' topics in the metadata requests for the given time. Twice the maximum age
            // outlasts the next periodic refresh, after which this call is repeated.
            self.cluster.want_topics(leader_counts.keys(), Some(self.cluster.config().metadata_max_age * 2));
            leader_counts.iter().any(|(topic, count)| {
                let info = metadata.topic(topic).filter(|info| info.error.is_none());
                info.is_some_and(|info| info.partitions.len() != *count)
            })
        });
        if changed {
            self.rebalance();
        }
    }

    /// Revokes all partitions and waits for the commit.
    pub(super) async fn revoke_all(&mut self) -> Result<(), CommitError> {
        let all: BTreeSet<TopicPartition> = self.states.keys().cloned().collect();
        let offsets = self.offsets_to_commit(&all);
        self.states.clear();
        self.phase = Phase::Stable;
        self.rejoin = false;
        if self.group.is_none() {
            return Ok(());
        }
        // Even an empty commit waits for the earlier commits.
        self.commit(offsets)?.await
    }

    /// Makes the membership task leave the group, and waits until its request has finished or timed out.
    pub(super) async fn leave_group(&mut self) {
        let Some(group) = &self.group else { return };
        let (done, left) = oneshot::channel();
        if group.commands.send(Command::Leave(done)).is_ok() {
            // If the task has ended, there is nothing to wait for.
            let _ = left.await;
        }
    }
}
