//! Sends the leaders' ISR changes to the controller with AlterPartition, and looks for followers that lag.
//! `replication::Leader` decides the changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conditions::Conditions;
use conditions::table::nodes::CONTROLLER_FAILING;
use metadata::controller::{AlterPartition, AlterPartitionTopic, IsrMember, NewPartitionState, PartitionState};
use metadata::image::LeaderRecoveryState;
use metadata::{Answer, Command};
use observe::{PartitionList, RateLimitedLog, info_up_to};
use replica_manager::cluster::MetadataCache;
use replica_manager::metrics::Replication;
use replica_manager::partition::{Partition, Partitions};
use replication::{IsrChange, IsrReason};
use runtime::Clock;
use tokio::sync::mpsc::UnboundedReceiver;
use types::{Backoff, ErrorCode, NodeId, Uuid};

use crate::controller_link::ControllerLink;

/// Partitions in one request.
const MAX_PARTITIONS: usize = 5_000;
/// Lines about ISR changes per minute at INFO.
const MAX_LINES: u32 = 100;
/// A follower catches up one partition after another. Its expansions within this time share a line.
const SUMMARY_DELAY: Duration = Duration::from_secs(2);
/// The pause after a request in which a change failed.
const BACKOFF: Duration = Duration::from_millis(50);
/// A follower that takes a partition out of its fetch session has this long to put it back.
const WITHDRAWAL_GRACE: Duration = Duration::from_millis(200);
/// Lag is checked this many times within `replica.lag.time.max.ms`.
const CHECKS_PER_LAG_TIME: u32 = 8;

type Changes = BTreeMap<(Uuid, i32), (Arc<Partition>, IsrChange)>;

/// The accepted changes that are not logged at INFO yet.
#[derive(Debug, Default)]
struct Unlogged {
    /// One for each reason, the oldest first.
    summaries: Vec<Summary>,
    /// The monotonic time at which to log them.
    deadline: Option<Duration>,
}

#[derive(Debug)]
struct Summary {
    reason: IsrReason,
    partitions: PartitionList,
    smallest_isr: Vec<NodeId>,
}

impl Unlogged {
    /// Adds an accepted change to the summary of its reason, and sets the time at which the summaries are logged.
    fn add(&mut self, reason: IsrReason, topic: &str, partition: i32, isr: &[NodeId], now: Duration) {
        let known = self.summaries.iter().position(|summary| summary.reason == reason);
        let index = known.unwrap_or_else(|| {
            self.summaries.push(Summary { reason, partitions: PartitionList::default(), smallest_isr: isr.to_vec() });
            self.summaries.len() - 1
        });
        let summary = &mut self.summaries[index];
        summary.partitions.add(topic, partition);
        if isr.len() < summary.smallest_isr.len() {
            summary.smallest_isr = isr.to_vec();
        }

        // A shrink is logged at once, because its time helps to find the cause.
        let deadline = if matches!(reason, IsrReason::CaughtUp(_)) { now + SUMMARY_DELAY } else { now };
        self.deadline = Some(self.deadline.map_or(deadline, |earlier| earlier.min(deadline)));
    }

    fn take_due(&mut self, now: Duration) -> Vec<Summary> {
        if self.deadline.is_some_and(|deadline| deadline <= now) { std::mem::take(self).summaries } else { Vec::new() }
    }
}

/// Manages the ISRs of the partitions that this broker leads.
#[derive(Debug)]
pub struct IsrManager {
    pub node: NodeId,
    pub clock: Clock,
    pub conditions: Conditions,
    pub cluster: MetadataCache,
    pub controller: Arc<ControllerLink>,
    pub partitions: Arc<Partitions>,
    pub metrics: Arc<Replication>,
    /// Limits the log lines about accepted changes.
    pub lines: RateLimitedLog,
}

impl IsrManager {
    /// Proposes the removal of followers that lag for longer than `max_lag`, as long as the broker runs.
    pub async fn check_lag(self: Arc<Self>, max_lag: Duration) {
        loop {
            tasks::sleep((max_lag / CHECKS_PER_LAG_TIME).max(Duration::from_millis(10))).await;
            // A sole broker has no followers. The `lag` flag is raised when a follower may be behind, so an idle broker
            // skips the visit of all partitions.
            if self.cluster.image().brokers().len() > 1 && self.partitions.activity().lag.take() {
                let now = self.clock.monotonic();
                for partition in self.partitions.all().iter() {
                    // The call changes nothing on a follower. On a leader, it submits a resulting proposal to
                    // `send_changes`.
                    partition.update_isr_and_high_watermark(|leader| leader.check_lag(max_lag, now));
                }
            }
        }
    }

    /// A follower closed a fetch connection. Unless it fetches on another one within the grace period, it leaves the
    /// ISRs of the partitions that it fetched on this one.
    pub fn follower_closed(self: Arc<Self>, follower: NodeId, connection: u64, grace: Duration) {
        // A broker that is fenced or shutting down is removed from the ISRs by the controller.
        if !self.cluster.image().is_active(follower) {
            return;
        }
        tasks::spawn(async move {
            tasks::sleep(grace).await;
            for partition in self.partitions.all().iter() {
                partition.update_isr_and_high_watermark(|leader| leader.disconnected(follower, connection));
            }
        });
    }

    /// A follower took these partitions out of its fetch session, as it does when it cannot write them. Unless it
    /// fetches them again within the grace period, it leaves their ISRs, so that producers do not wait for it.
    pub fn follower_withdrew(&self, follower: NodeId, mut partitions: Vec<Arc<Partition>>) {
        // Only partitions that this broker leads, and whose high watermark waits for this follower, are affected.
        partitions.retain(|partition| partition.as_leader(|leader| leader.awaits(follower)) == Some(true));
        if partitions.is_empty() {
            return;
        }
        let since = self.clock.monotonic();
        tasks::spawn(async move {
            tasks::sleep(WITHDRAWAL_GRACE).await;
            for partition in partitions.iter() {
                partition.update_isr_and_high_watermark(|leader| leader.withdrew(follower, since));
            }
        });
    }

    /// Sends the pending changes of the partitions that arrive, as long as the broker runs.
    pub async fn send_changes(self: Arc<Self>, mut proposals: UnboundedReceiver<Arc<Partition>>) {
        let mut due = Vec::new();
        let mut retry = self.conditions.retry(Backoff::constant(BACKOFF));
        let mut unlogged = Unlogged::default();
        while !due.is_empty() || self.receive(&mut proposals, &mut due, &mut unlogged).await {
            let free_capacity = MAX_PARTITIONS.saturating_sub(due.len());
            due.extend(std::iter::from_fn(|| proposals.try_recv().ok()).take(free_capacity));

            // The change is read only now, because the leader may have resigned or withdrawn it since it was proposed.
            let pending = due.drain(..).filter_map(|partition| {
                let change = partition.as_leader(|leader| leader.pending_change().cloned())??;
                Some(((partition.topic_id(), partition.number()), (partition, change)))
            });
            let mut changes: Changes = pending.collect();
            let result = if changes.is_empty() { Ok(true) } else { self.send(&mut changes, &mut unlogged).await };
            self.log(unlogged.take_due(self.clock.monotonic()));

            match result {
                // The controller has accepted every change.
                Ok(true) => retry.succeeded(),
                // The controller works, so its failure condition ends. It has rejected a change, so `expected` gives a
                // pause without raising a condition.
                Ok(false) => {
                    retry.succeeded();
                    tasks::sleep(retry.expected()).await;
                }
                // The whole request failed. `passing` returns the pause, and raises the condition if the failures last.
                Err(code) => tasks::sleep(retry.passing(CONTROLLER_FAILING.because(code).key("AlterPartition"))).await,
            }
            // `send` has left only the changes that must be sent again.
            due.extend(changes.into_values().map(|(partition, _)| partition));
        }
    }

    /// Waits for proposals, and logs the summaries that become due meanwhile. Returns false if the channel is closed.
    async fn receive(
        &self,
        proposals: &mut UnboundedReceiver<Arc<Partition>>,
        due: &mut Vec<Arc<Partition>>,
        unlogged: &mut Unlogged,
    ) -> bool {
        if let Some(deadline) = unlogged.deadline {
            let wait = deadline.saturating_sub(self.clock.monotonic());
            if let Some(received) = tasks::timeout(wait, proposals.recv_many(due, MAX_PARTITIONS)).await {
                return received > 0;
            }
            self.log(std::mem::take(unlogged).summaries);
        }
        proposals.recv_many(due, MAX_PARTITIONS).await > 0
    }

    fn log(&self, summaries: Vec<Summary>) {
        let now = self.clock.monotonic();
        for Summary { reason, partitions, smallest_isr } in summaries {
            let what = if matches!(reason, IsrReason::CaughtUp(_)) { "expanded the ISR" } else { "shrank the ISR" };
            let reason = reason.to_string();
            let names = partitions.to_string();
            let partitions = partitions.count();
            info_up_to!(self.lines, MAX_LINES, now, target: "replication", partitions, reason, ?smallest_isr, names, "{what}");
        }
    }

    /// Sends one AlterPartition request. The changes that must be sent again stay in `changes`, and the accepted ones
    /// are added to `unlogged`. Returns whether all were accepted, or the error if the whole request has failed.
    async fn send(&self, changes: &mut Changes, unlogged: &mut Unlogged) -> Result<bool, ErrorCode> {
        let command = Command::AlterPartition(self.command(changes));
        let result = self.controller.ask(command).await.and_then(|answer| match answer {
            Answer::AlterPartition(result) => result.map_err(|refusal| refusal.code),
            _ => Err(ErrorCode::UnknownServerError),
        });
        let topics = result.inspect_err(|_| self.metrics.failed_isr_updates.add(changes.len() as u64))?;

        let asked = changes.len();
        let mut accepted = 0;
        for topic in topics {
            for altered in topic.partitions {
                let key = (topic.topic_id, altered.partition);
                let Some((partition, change)) = changes.remove(&key) else { continue };
                let code = match altered.result {
                    Ok(state) => {
                        accepted += 1;
                        self.accept(&partition, &change, &state, unlogged);
                        continue;
                    }
                    Err(refusal) => refusal.code,
                };

                self.metrics.failed_isr_updates.add(1);
                match code {
                    // The controller has certainly not applied the change, so the leader drops it.
                    ErrorCode::IneligibleReplica | ErrorCode::OperationNotAttempted => {
                        partition.update_isr_and_high_watermark(|leader| leader.change_rejected(&change));
                    }
                    // An earlier attempt may have been applied, so the leader cannot drop the change, but a repetition
                    // would fail again. It stays pending on the leader until new metadata arrives.
                    ErrorCode::FencedLeaderEpoch
                    | ErrorCode::InvalidUpdateVersion
                    | ErrorCode::NewLeaderElected
                    | ErrorCode::InvalidRequest
                    | ErrorCode::UnknownTopicId
                    | ErrorCode::UnknownTopicOrPartition => {}
                    // After any other error the change is sent again.
                    _ => drop(changes.insert(key, (partition, change))),
                }
            }
        }
        Ok(accepted == asked)
    }

    /// Applies a change that the controller has accepted, counts it, and queues it for the log. `state` is what the
    /// controller has stored.
    fn accept(&self, partition: &Arc<Partition>, change: &IsrChange, state: &PartitionState, unlogged: &mut Unlogged) {
        // If the change completed a reassignment, the registration differs from the proposal, and the metadata says
        // how.
        let is_as_proposed =
            state.isr.len() == change.isr.len() && change.isr.iter().all(|(id, _)| state.isr.contains(id));
        if is_as_proposed && state.leader_epoch == change.leader_epoch {
            let now = self.clock.monotonic();
            partition
                .update_isr_and_high_watermark(|leader| leader.change_accepted(change, state.partition_epoch, now));
        }

        let counter = match change.reason {
            IsrReason::CaughtUp(_) => &self.metrics.isr_expands,
            IsrReason::Lagging(_) | IsrReason::Disconnected(_) | IsrReason::Withdrawn(_) => &self.metrics.isr_shrinks,
            // The leader has only reported its recovery from an unclean election. The members are the same.
            IsrReason::Recovered => return,
        };
        counter.add(1);

        tracing::debug!(target: "replication", %partition, isr = ?state.isr, reason = %change.reason, "changed an ISR");
        unlogged.add(change.reason, partition.topic_name(), partition.number(), &state.isr, self.clock.monotonic());
    }

    /// One request for all changes, grouped by topic.
    fn command(&self, changes: &Changes) -> AlterPartition {
        let broker_epoch = self.cluster.broker_epoch();
        let mut topics: Vec<AlterPartitionTopic> = Vec::new();
        for (&(topic_id, partition), (_, change)) in changes {
            // The leader's own entry takes the broker's current epoch.
            let members = change.isr.iter().map(|&(broker_id, epoch)| IsrMember {
                broker_id,
                broker_epoch: if broker_id == self.node { broker_epoch } else { epoch },
            });
            // Every change reports a recovered leader. After an unclean election, that report is the leader's first
            // change.
            let state = NewPartitionState {
                partition,
                leader_epoch: change.leader_epoch,
                partition_epoch: change.partition_epoch,
                isr: members.collect(),
                leader_recovery_state: LeaderRecoveryState::Recovered.code(),
            };
            // The map is ordered by topic id, so the partitions of a topic are adjacent.
            match topics.last_mut().filter(|topic| topic.topic_id == topic_id) {
                Some(topic) => topic.partitions.push(state),
                None => topics.push(AlterPartitionTopic { topic_id, partitions: vec![state] }),
            }
        }
        AlterPartition { broker_id: self.node, broker_epoch, topics }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expansions_share_a_line_and_a_shrink_is_due_at_once() {
        let at = Duration::from_millis;
        let mut unlogged = Unlogged::default();
        for partition in 0..1_000 {
            let now = at(partition as u64);
            unlogged.add(IsrReason::CaughtUp(3), "orders", partition, &[1, 2, 3], now);
            assert!(unlogged.take_due(now).is_empty());
        }
        let counts: Vec<usize> = unlogged.take_due(SUMMARY_DELAY).iter().map(|it| it.partitions.count()).collect();
        assert_eq!(counts, [1_000]);

        unlogged.add(IsrReason::CaughtUp(3), "users", 0, &[1, 2, 3], at(5_000));
        unlogged.add(IsrReason::Lagging(2), "users", 0, &[1, 3], at(5_001));
        let reasons: Vec<IsrReason> = unlogged.take_due(at(5_001)).iter().map(|it| it.reason).collect();
        assert_eq!(reasons, [IsrReason::CaughtUp(3), IsrReason::Lagging(2)]);
        assert_eq!(unlogged.deadline, None);
    }
}
