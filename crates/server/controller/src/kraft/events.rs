//! The controller's log lines (logger `metadata`): fencing, elections and ISR changes, each with its reason.
//!
//! A decision is the set of metadata changes that the controller makes for one command or timer.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use metadata::image::{LeaderRecoveryState, PartitionRegistration};
use metadata::{Changes, ClusterImage, Command};
use observe::{PartitionList, RateLimitedLog, info_up_to};
use types::{LeaderEpoch, NodeId};

/// A decision that changes at most this many partitions has a line for each at INFO. A larger one has summaries.
const MAX_PARTITION_LINES: usize = 3;
/// Unclean elections of one decision that have their own line at INFO, however large the decision is.
const MAX_UNCLEAN_LINES: usize = 20;
/// Lines per minute at INFO about elections, and again about ISR changes. A broker that catches up causes many
/// decisions.
const MAX_LINES_PER_MINUTE: u32 = 100;

/// Limits the lines about partitions.
#[derive(Debug, Default)]
pub(super) struct EventLog {
    elections: RateLimitedLog,
    isr_changes: RateLimitedLog,
}

/// A change of one partition's leader or ISR.
struct Change<'a> {
    kind: Kind,
    topic: &'a str,
    number: i32,
    old: &'a PartitionRegistration,
    new: &'a PartitionRegistration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Election,
    UncleanElection,
    Offline,
    Isr,
    /// The leader added followers that caught up, and logs that itself.
    CatchUp,
}

impl Kind {
    /// Classifies a partition's change; `None` if its leader and ISR are the same. `last_unclean` is the leader epoch
    /// of its last unclean election.
    fn of(
        old: &PartitionRegistration,
        new: &PartitionRegistration,
        last_unclean: LeaderEpoch,
        cause: Cause,
    ) -> Option<Kind> {
        let is_catch_up =
            matches!(cause, Cause::AlterPartition(_)) && old.isr.iter().all(|replica| new.isr.contains(replica));
        Some(match new.leader {
            _ if new.leader == old.leader && new.isr == old.isr => return None,
            _ if new.leader == old.leader && is_catch_up => Kind::CatchUp,
            _ if new.leader == old.leader => Kind::Isr,
            types::NO_NODE => Kind::Offline,
            _ if is_unclean_election(old, new, last_unclean) => Kind::UncleanElection,
            _ => Kind::Election,
        })
    }
}

/// What led to a decision.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cause {
    Registration(NodeId),
    Heartbeat(NodeId),
    Shutdown(NodeId),
    Disconnect(NodeId),
    /// The followers cannot reach a leader.
    Unreachable,
    AlterPartition(NodeId),
    /// A broker has reported a problem of its own, such as a hung disk.
    Unfit,
    Timer,
    Request,
}

impl Cause {
    /// The cause to log for the changes that this command makes.
    pub(super) fn of(command: &Command) -> Cause {
        match command {
            Command::RegisterBroker(registration)
            | Command::ReplaceBroker(registration, _)
            | Command::ReplaceIntactBroker(registration, _) => Cause::Registration(registration.broker_id),
            // A broker that is shutting down attaches no log report, so `HeartbeatWithLogs` needs no such arm.
            Command::BrokerHeartbeat(request) if request.want_shut_down => Cause::Shutdown(request.broker_id),
            Command::BrokerHeartbeat(request) | Command::HeartbeatWithLogs(request, _) => {
                Cause::Heartbeat(request.broker_id)
            }
            // The failure detection submits this command. No broker sends it.
            Command::FenceBroker(request) => Cause::Disconnect(request.broker_id),
            Command::SetBrokenLinks(_) => Cause::Unreachable,
            Command::SetFitness(_) => Cause::Unfit,
            Command::AlterPartition(request) => Cause::AlterPartition(request.broker_id),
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
        let partitions = changed_partitions(&changes, before, after, cause);
        self.log_partitions(&partitions, &reason, now);
        self.log_summaries(&partitions, &reason, now);
    }

    /// Logs a line for each partition, at DEBUG if a summary covers it.
    fn log_partitions(&self, changes: &[Change<'_>], reason: &str, now: Duration) {
        let is_small = changes.len() <= MAX_PARTITION_LINES;
        let mut unclean = 0;
        for &Change { kind, topic, number, old, new } in changes {
            let (lines, what, is_info) = match kind {
                Kind::Election => (&self.elections, "elected a leader", is_small),
                Kind::UncleanElection => {
                    unclean += 1;
                    let what = "elected a leader from outside the ISR; records may be lost";
                    (&self.elections, what, unclean <= MAX_UNCLEAN_LINES)
                }
                Kind::Offline => (&self.elections, "a partition has no leader", is_small),
                Kind::Isr => (&self.isr_changes, "changed an ISR", is_small),
                // The leader logs its own expansions, so this line is never at INFO.
                Kind::CatchUp => (&self.isr_changes, "changed an ISR", false),
            };

            let partition = format!("{topic}-{number}");
            let leader = new.leader;
            let epoch = new.leader_epoch;
            if is_info {
                // `info_up_to!` logs at INFO up to the limit, and at DEBUG beyond it.
                info_up_to!(lines, MAX_LINES_PER_MINUTE, now, target: "metadata", partition, leader, epoch, isr = ?new.isr, was = ?old.isr, reason, "{what}");
            } else {
                tracing::debug!(target: "metadata", partition, leader, epoch, isr = ?new.isr, was = ?old.isr, reason, "{what}");
            }
        }
    }

    /// Logs one line for each kind of change that a decision has made. Elections and ISR changes get one only if the
    /// decision is too large for a line about each partition.
    fn log_summaries(&self, changes: &[Change<'_>], reason: &str, now: Duration) {
        // A catch-up gets no summary, because the leader logs one.
        for kind in [Kind::Election, Kind::Isr, Kind::UncleanElection, Kind::Offline] {
            let of_kind = || changes.iter().filter(move |change| change.kind == kind);
            let Some(smallest_isr) = of_kind().map(|change| &change.new.isr).min_by_key(|isr| isr.len()) else {
                continue;
            };

            // The list prints as `orders (50 partitions), users-0`. `leaders` counts the partitions by their new
            // leader.
            let mut names = PartitionList::default();
            let mut leaders = BTreeMap::<NodeId, usize>::new();
            for change in of_kind() {
                names.add(change.topic, change.number);
                *leaders.entry(change.new.leader).or_default() += 1;
            }

            let partitions = names.count();
            let names = names.to_string();
            match kind {
                // These two are warnings, and bypass the rate limit.
                Kind::UncleanElection => {
                    tracing::warn!(target: "metadata", partitions, reason, names, "unclean leader election");
                }
                Kind::Offline => {
                    tracing::warn!(target: "metadata", partitions, reason, names, "partitions went offline");
                }
                // `info_up_to!` logs at INFO up to the rate limit, and at DEBUG beyond it.
                Kind::Election if changes.len() > MAX_PARTITION_LINES => {
                    info_up_to!(self.elections, MAX_LINES_PER_MINUTE, now, target: "metadata", partitions, reason, per_leader = ?leaders, ?smallest_isr, names, "elected leaders");
                }
                Kind::Isr if changes.len() > MAX_PARTITION_LINES => {
                    info_up_to!(self.isr_changes, MAX_LINES_PER_MINUTE, now, target: "metadata", partitions, reason, ?smallest_isr, names, "changed ISRs");
                }
                // A small decision already has a line for each partition.
                Kind::Election | Kind::Isr | Kind::CatchUp => {}
            }
        }
    }
}

/// The partitions whose leader or ISR differs between the images.
/// New and deleted partitions are left out.
fn changed_partitions<'a>(
    changes: &'a Changes,
    before: &'a ClusterImage,
    after: &'a ClusterImage,
    cause: Cause,
) -> Vec<Change<'a>> {
    let mut changed = Vec::new();
    for topic in &changes.topics {
        let Some((old, new)) = before.topic_by_id(topic.id).zip(after.topic_by_id(topic.id)) else { continue };
        for &number in &topic.partitions {
            let Some((old, new)) = old.partitions.get(&number).zip(new.partitions.get(&number)) else { continue };
            // The image keeps the leader epochs of the last two unclean elections, the older one first.
            let [_, last_unclean] = after.unclean_elections(topic.id, number);
            if let Some(kind) = Kind::of(old, new, last_unclean, cause) {
                changed.push(Change { kind, topic: &topic.name, number, old, new });
            }
        }
    }
    changed
}

/// Logs the changes of brokers, and returns the reason for the changes of partitions.
fn log_brokers(changes: &Changes, before: &ClusterImage, after: &ClusterImage, cause: Cause) -> String {
    let mut reason = cause.to_string();
    for &broker in &changes.brokers {
        let Some(new) = after.broker(broker) else {
            tracing::info!(target: "metadata", broker, reason, "unregistered a broker");
            continue;
        };
        // A new broker epoch means a new registration.
        match before.broker(broker).filter(|old| old.epoch == new.epoch) {
            None => tracing::info!(target: "metadata", broker, broker_epoch = new.epoch, "registered a broker"),
            Some(old) if new.fenced && !old.fenced => {
                // The timer fences a broker only when its session expires, which explains the elections better.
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

/// Can the new leader lack committed records? One from outside the ISR has them all if it has completed a reassignment,
/// or if its log was compared with an eligible one. `last_unclean` is the epoch of the partition's last unclean
/// election, which the leader may have recovered from between two images.
pub(super) fn is_unclean_election(
    old: &PartitionRegistration,
    new: &PartitionRegistration,
    last_unclean: LeaderEpoch,
) -> bool {
    // One change can add a replica to the ISR and elect it. An unclean election leaves no other member.
    if old.has_leader() && new.isr.contains(&old.leader) {
        return false;
    }
    let was_complete = old.isr.contains(&new.leader) || old.eligible_leader_replicas.contains(&new.leader);
    !was_complete && (last_unclean > old.leader_epoch || new.leader_recovery_state == LeaderRecoveryState::Recovering)
}
