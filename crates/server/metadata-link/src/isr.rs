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
use observe::{Seldom, info_up_to};
use replicas::cluster::Cluster;
use replicas::metrics::Replication;
use replicas::partition::{Partition, Partitions};
use replication::{IsrChange, IsrReason};
use runtime::Clock;
use tokio::sync::mpsc::UnboundedReceiver;
use types::{Backoff, ErrorCode, NodeId, Uuid};

use crate::controller_link::ControllerLink;

/// Partitions in one request.
const MAX_PARTITIONS: usize = 5_000;
/// ISR changes per minute that are logged at INFO.
const MAX_LINES: u32 = 100;
/// The pause after a request in which a change failed.
const BACKOFF: Duration = Duration::from_millis(50);
/// A follower that takes a partition out of its fetch session has this long to put it back.
const WITHDRAWAL_GRACE: Duration = Duration::from_millis(200);
/// Lag is checked this many times within `replica.lag.time.max.ms`.
const CHECKS_PER_LAG_TIME: u32 = 8;

type Changes = BTreeMap<(Uuid, i32), (Arc<Partition>, IsrChange)>;

/// Manages the ISRs of the partitions that this broker leads.
#[derive(Debug)]
pub struct IsrManager {
    pub node: NodeId,
    pub clock: Clock,
    pub conditions: Conditions,
    pub cluster: Cluster,
    pub controller: Arc<ControllerLink>,
    pub partitions: Arc<Partitions>,
    pub metrics: Arc<Replication>,
    /// Limits the log lines about accepted changes.
    pub lines: Seldom,
}

impl IsrManager {
    /// Proposes the removal of followers that lag for longer than `max_lag`, as long as the broker runs.
    pub async fn check_lag(self: Arc<Self>, max_lag: Duration) {
        loop {
            tasks::sleep((max_lag / CHECKS_PER_LAG_TIME).max(Duration::from_millis(10))).await;
            if self.cluster.image().brokers().len() > 1 && self.partitions.activity().lag.take() {
                let now = self.clock.monotonic();
                self.partitions.all().iter().for_each(|it| it.change_leader(|leader| leader.check_lag(max_lag, now)));
            }
        }
    }

    /// A follower closed a fetch connection. Unless it fetches again within the grace period, it leaves the ISRs.
    pub fn follower_closed(self: Arc<Self>, follower: NodeId, connection: u64, grace: Duration) {
        if !self.cluster.image().is_active(follower) {
            return;
        }
        tasks::spawn(async move {
            tasks::sleep(grace).await;
            self.partitions
                .all()
                .iter()
                .for_each(|it| it.change_leader(|leader| leader.disconnected(follower, connection)));
        });
    }

    /// A follower took these partitions out of its fetch session, as it does when it cannot write them. Unless it
    /// fetches them again within the grace period, it leaves their ISRs, so that producers do not wait for it.
    pub fn follower_withdrew(&self, follower: NodeId, mut partitions: Vec<Arc<Partition>>) {
        partitions.retain(|it| it.as_leader(|leader| leader.awaits(follower)) == Some(true));
        if partitions.is_empty() {
            return;
        }
        let since = self.clock.monotonic();
        tasks::spawn(async move {
            tasks::sleep(WITHDRAWAL_GRACE).await;
            partitions.iter().for_each(|it| it.change_leader(|leader| leader.withdrew(follower, since)));
        });
    }

    /// Sends the pending changes of the partitions that arrive, as long as the broker runs.
    pub async fn send_changes(self: Arc<Self>, mut proposals: UnboundedReceiver<Arc<Partition>>) {
        let mut due = Vec::new();
        let mut retry = self.conditions.retry(Backoff::constant(BACKOFF));
        while !due.is_empty() || proposals.recv_many(&mut due, MAX_PARTITIONS).await > 0 {
            let room = MAX_PARTITIONS.saturating_sub(due.len());
            due.extend(std::iter::from_fn(|| proposals.try_recv().ok()).take(room));
            let pending = due.drain(..).filter_map(|partition| {
                let change = partition.as_leader(|leader| leader.pending_change().cloned())??;
                Some(((partition.topic_id(), partition.number()), (partition, change)))
            });
            let mut changes: Changes = pending.collect();
            match if changes.is_empty() { Ok(true) } else { self.send(&mut changes).await } {
                Ok(true) => retry.succeeded(),
                Ok(false) => {
                    retry.succeeded();
                    tasks::sleep(retry.expected()).await;
                }
                Err(code) => tasks::sleep(retry.passing(CONTROLLER_FAILING.because(code).key("AlterPartition"))).await,
            }
            due.extend(changes.into_values().map(|(partition, _)| partition));
        }
    }

    /// Sends one request. The changes that must be sent again stay in `changes`. Returns whether all were accepted.
    async fn send(&self, changes: &mut Changes) -> Result<bool, ErrorCode> {
        let command = Command::AlterPartition(self.command(changes));
        let result = self.controller.ask(command).await.and_then(|answer| match answer {
            Answer::AlterPartition(result) => result.map_err(|refusal| refusal.code),
            _ => Err(ErrorCode::UnknownServerError),
        });
        let topics = result.inspect_err(|_| self.metrics.failed_isr_updates.add(changes.len() as u64))?;
        let (asked, mut accepted) = (changes.len(), 0);
        for topic in topics {
            for altered in topic.partitions {
                let key = (topic.topic_id, altered.partition);
                let Some((partition, change)) = changes.remove(&key) else { continue };
                let code = match altered.result {
                    Ok(state) => {
                        accepted += 1;
                        self.accept(&partition, &change, &state);
                        continue;
                    }
                    Err(refusal) => refusal.code,
                };
                self.metrics.failed_isr_updates.add(1);
                match code {
                    ErrorCode::IneligibleReplica | ErrorCode::OperationNotAttempted => {
                        partition.change_leader(|leader| leader.change_rejected(&change));
                    }
                    // An earlier attempt may have been applied. The change stays pending until the metadata says.
                    ErrorCode::FencedLeaderEpoch
                    | ErrorCode::InvalidUpdateVersion
                    | ErrorCode::NewLeaderElected
                    | ErrorCode::InvalidRequest
                    | ErrorCode::UnknownTopicId
                    | ErrorCode::UnknownTopicOrPartition => {}
                    _ => drop(changes.insert(key, (partition, change))),
                }
            }
        }
        Ok(accepted == asked)
    }

    fn accept(&self, partition: &Arc<Partition>, change: &IsrChange, state: &PartitionState) {
        // If the change completed a reassignment, the registration differs from the proposal, and the metadata says how.
        let is_as_proposed =
            state.isr.len() == change.isr.len() && change.isr.iter().all(|it| state.isr.contains(&it.0));
        if is_as_proposed && state.leader_epoch == change.leader_epoch {
            let now = self.clock.monotonic();
            partition.change_leader(|leader| leader.change_accepted(change, state.partition_epoch, now));
        }
        let (counter, what) = match change.reason {
            IsrReason::CaughtUp(_) => (&self.metrics.isr_expands, "expanded the ISR"),
            IsrReason::Lagging(_) | IsrReason::Disconnected(_) | IsrReason::Withdrawn(_) => {
                (&self.metrics.isr_shrinks, "shrank the ISR")
            }
            IsrReason::Recovered => return,
        };
        counter.add(1);
        let (now, reason) = (self.clock.monotonic(), change.reason.to_string());
        info_up_to!(self.lines, MAX_LINES, now, target: "replication", %partition, isr = ?state.isr, reason, "{what}");
    }

    fn command(&self, changes: &Changes) -> AlterPartition {
        let broker_epoch = self.cluster.broker_epoch();
        let mut topics: Vec<AlterPartitionTopic> = Vec::new();
        for (&(topic_id, partition), (_, change)) in changes {
            let members = change.isr.iter().map(|&(broker_id, epoch)| IsrMember {
                broker_id,
                broker_epoch: if broker_id == self.node { broker_epoch } else { epoch },
            });
            let state = NewPartitionState {
                partition,
                leader_epoch: change.leader_epoch,
                partition_epoch: change.partition_epoch,
                isr: members.collect(),
                leader_recovery_state: LeaderRecoveryState::Recovered.code(),
            };
            match topics.last_mut().filter(|topic| topic.topic_id == topic_id) {
                Some(topic) => topic.partitions.push(state),
                None => topics.push(AlterPartitionTopic { topic_id, partitions: vec![state] }),
            }
        }
        AlterPartition { broker_id: self.node, broker_epoch, topics }
    }
}
