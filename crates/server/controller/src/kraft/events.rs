//! The controller's log lines (logger `metadata`): fencing, elections and ISR changes, each with its reason.

use std::fmt;
use std::time::Duration;

use metadata::image::{LeaderRecoveryState, Partition};
use metadata::{Changes, ClusterImage, Command};
use observe::{Seldom, info_up_to};
use types::NodeId;

/// Partitions that one decision logs by name at INFO. The others are logged at DEBUG, and counted in one line.
const MAX_PARTITION_LINES: usize = 20;
/// Lines per minute at INFO about elections, and again about ISR changes. A broker that catches up causes many decisions.
const MAX_LINES_PER_MINUTE: u32 = 100;

/// Limits the lines about partitions.
#[derive(Debug, Default)]
pub(super) struct EventLog {
    elections: Seldom,
    isr_changes: Seldom,
    summaries: Seldom,
}

/// What led to a decision.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cause {
    Registration(NodeId),
    Heartbeat(NodeId),
    Shutdown(NodeId),
    Disconnect(NodeId),
    Unreachable,
    AlterPartition(NodeId),
    Unfit,
    Timer,
    Request,
}

impl Cause {
    pub(super) fn of(command: &Command) -> Cause {
        match command {
            Command::RegisterBroker(it) | Command::ReplaceBroker(it, _) | Command::ReplaceIntactBroker(it, _) => {
                Cause::Registration(it.broker_id)
            }
            Command::BrokerHeartbeat(it) if it.want_shut_down => Cause::Shutdown(it.broker_id),
            Command::BrokerHeartbeat(it) | Command::HeartbeatWithLogs(it, _) => Cause::Heartbeat(it.broker_id),
            Command::FenceBroker(it) => Cause::Disconnect(it.broker_id),
            Command::SetBrokenLinks(_) => Cause::Unreachable,
            Command::SetFitness(_) => Cause::Unfit,
            Command::AlterPartition(it) => Cause::AlterPartition(it.broker_id),
            _ => Cause::Request,
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Cause::Registration(id) => write!(f, "broker {id} registered"),
            Cause::Heartbeat(id) => write!(f, "a heartbeat of broker {id}"),
            Cause::Shutdown(id) => write!(f, "controlled shutdown of broker {id}"),
            Cause::Disconnect(id) => write!(f, "broker {id} closed its connections or stopped responding"),
            Cause::Unreachable => f.write_str("the followers cannot reach the leader"),
            Cause::Unfit => f.write_str("a broker reported that it is unfit"),
            Cause::AlterPartition(id) => write!(f, "AlterPartition from leader {id}"),
            Cause::Timer => f.write_str("the controller's periodic election"),
            Cause::Request => f.write_str("an administrative request"),
        }
    }
}

impl EventLog {
    /// Logs what a decision changed. The start and stop of a cluster's only broker are no failover, and are not logged.
    pub(super) fn decided(&self, before: &ClusterImage, after: &ClusterImage, cause: Cause, now: Duration) {
        let is_start_or_stop = matches!(cause, Cause::Registration(_) | Cause::Heartbeat(_) | Cause::Shutdown(_));
        if after.brokers().len() < 2 && is_start_or_stop {
            return;
        }
        let changes = Changes::between(before, after);
        let reason = log_brokers(&changes, before, after, cause);
        self.log_partitions(&changes, before, after, &reason, now);
    }

    fn log_partitions(
        &self,
        changes: &Changes,
        before: &ClusterImage,
        after: &ClusterImage,
        reason: &str,
        now: Duration,
    ) {
        let (mut changed, mut unclean, mut offline) = (0, 0, 0);
        for change in &changes.topics {
            let Some((old, new)) = before.topic_by_id(change.id).zip(after.topic_by_id(change.id)) else { continue };
            for number in &change.partitions {
                let Some((old, new)) = old.partitions.get(number).zip(new.partitions.get(number)) else { continue };
                let (lines, what) = match new.leader {
                    _ if new.leader == old.leader && new.isr == old.isr => continue,
                    _ if new.leader == old.leader => (&self.isr_changes, "changed an ISR"),
                    types::NO_NODE => {
                        offline += 1;
                        (&self.elections, "a partition has no leader")
                    }
                    _ if is_unclean_election(old, new) => {
                        unclean += 1;
                        (&self.elections, "elected a leader from outside the ISR; records may be lost")
                    }
                    _ => (&self.elections, "elected a leader"),
                };
                changed += 1;
                let (partition, leader, epoch) = (format!("{}-{number}", change.name), new.leader, new.leader_epoch);
                if changed <= MAX_PARTITION_LINES {
                    info_up_to!(lines, MAX_LINES_PER_MINUTE, now, target: "metadata", partition, leader, epoch, isr = ?new.isr, was = ?old.isr, reason, "{what}");
                } else {
                    tracing::debug!(target: "metadata", partition, leader, epoch, isr = ?new.isr, was = ?old.isr, reason, "{what}");
                }
            }
        }
        if changed > MAX_PARTITION_LINES {
            let partitions = changed - MAX_PARTITION_LINES;
            info_up_to!(self.summaries, MAX_LINES_PER_MINUTE, now, target: "metadata", partitions, reason, "changed the leader or ISR of more partitions");
        }
        // No limit may hide these two.
        if unclean > 0 {
            tracing::warn!(target: "metadata", partitions = unclean, reason, "unclean leader election");
        }
        if offline > 0 {
            tracing::warn!(target: "metadata", partitions = offline, reason, "partitions went offline");
        }
    }
}

/// Logs the changes of brokers, and returns the reason for the changes of partitions.
fn log_brokers(changes: &Changes, before: &ClusterImage, after: &ClusterImage, cause: Cause) -> String {
    let mut reason = cause.to_string();
    for &broker in &changes.brokers {
        let Some(new) = after.broker(broker) else {
            tracing::info!(target: "metadata", broker, reason, "unregistered a broker");
            continue;
        };
        match before.broker(broker).filter(|old| old.epoch == new.epoch) {
            None => tracing::info!(target: "metadata", broker, broker_epoch = new.epoch, "registered a broker"),
            Some(old) if new.fenced && !old.fenced => {
                if matches!(cause, Cause::Timer) {
                    reason = format!("broker {broker} sent no heartbeat within broker.session.timeout.ms");
                }
                tracing::info!(target: "metadata", broker, reason, "fenced a broker");
            }
            Some(old) if old.fenced && !new.fenced => {
                tracing::info!(target: "metadata", broker, reason, "unfenced a broker")
            }
            Some(_) => {}
        }
    }
    reason
}

/// Can the new leader lack committed records? The change that completes a reassignment can add a replica to the ISR
/// and elect it in one step, which is clean.
pub(super) fn is_unclean_election(old: &Partition, new: &Partition) -> bool {
    // One change can add a replica to the ISR and elect it. An unclean election leaves no other member.
    if old.has_leader() && new.isr.contains(&old.leader) {
        return false;
    }
    let was_complete = old.isr.contains(&new.leader) || old.eligible_leader_replicas.contains(&new.leader);
    let was_reassigned = old.is_reassigning() || !old.replicas.contains(&new.leader);
    !was_complete && (!was_reassigned || new.leader_recovery_state == LeaderRecoveryState::Recovering)
}
