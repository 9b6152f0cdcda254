//! Times the replicas that are outside the ISR, and decides which of them are lost.
//!
//! A replica's timer ends only when it joins the ISR, so a broker cannot restart it by registering again.
//!
//! | The replica's broker | The replica is lost |
//! |---|---|
//! | is down, or its directory has failed | one broker timeout after it has left the ISR |
//! | runs | three broker timeouts after the broker was first seen running without it |
//! | is in a crash loop | whenever it is outside the ISR |
//!
//! A replica that a move adds has no time limit unless its directory fails, because its copy may be long. Its copy is
//! *stalled* if its broker runs and its size stays the same for a broker timeout.
//!
//! The *broker timeout* is `vltava.balancer.broker.timeout.ms`. A broker *runs*, or is active, if it is unfenced and
//! not shutting down. It is in a *crash loop* if it keeps restarting.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{NodeId, TopicPartition};

use super::crash_loops::CrashLoops;
use super::{Context, PartitionState};

/// Why a replica is outside the ISR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    BrokerDown,
    FailedDirectory,
    Behind,
}

#[derive(Clone, Copy, Debug)]
struct Absence {
    since: Duration,
    cause: Cause,
    /// When it was first seen `Behind`. A later change of the cause does not reset it.
    first_behind_at: Option<Duration>,
    /// The reported size of the replica, if a reassignment adds it.
    copied_bytes: Option<u64>,
    /// When that size or the cause last changed.
    progressed_at: Duration,
    /// A reassignment adds it. Such a copy takes as long as its size and its throttle require.
    is_new: bool,
}

impl Absence {
    /// When the replica counts as lost; `None` if it has no time limit.
    fn lost_at(&self, context: &Context<'_>) -> Option<Duration> {
        match self.cause {
            // The copy of a new replica may be long. If its broker stays down, the balancer's timer for that broker
            // decides.
            Cause::BrokerDown | Cause::Behind if self.is_new => None,
            Cause::BrokerDown | Cause::FailedDirectory => Some(self.since + context.settings.broker_timeout),
            Cause::Behind => Some(self.first_behind_at? + context.settings.catch_up_timeout()),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Absences {
    replicas: BTreeMap<(TopicPartition, NodeId), Absence>,
    crash_loops: CrashLoops,
    /// Over a third of the registered brokers run and do not catch up. The cause is then likely to be a leader, the
    /// network or the load, and copies would add to it.
    is_lag_widespread: bool,
    /// For each broker, the partitions whose copy to it is stalled.
    stalled_copies: BTreeMap<NodeId, BTreeSet<TopicPartition>>,
}

impl Absences {
    /// Updates the timers, and derives the crash loops, the stalled copies and `is_lag_widespread`. The balancer calls
    /// it in each round, and `context` has that round's time, settings and state of the cluster.
    pub(super) fn observe(&mut self, context: &Context<'_>) {
        let now = context.now;
        // The map is rebuilt, so a replica that has joined the ISR or no longer exists loses its timer.
        let mut earlier = std::mem::take(&mut self.replicas);
        self.stalled_copies.clear();
        for partition in &context.cluster.partitions {
            for &id in &partition.replicas {
                let Some(cause) = cause_of(context, partition, id) else { continue };
                let key = (partition.key.clone(), id);
                let before = earlier.remove(&key);
                // `since` survives a change of the cause. `progressed_at` survives only if the cause and the size stay.
                let with_same_cause = before.filter(|before| before.cause == cause);
                let copied_bytes = partition.copied_bytes.get(&id).copied();
                let without_progress = with_same_cause.filter(|before| before.copied_bytes == copied_bytes);
                let absence = Absence {
                    since: before.map_or(now, |before| before.since),
                    cause,
                    first_behind_at: before
                        .and_then(|before| before.first_behind_at)
                        .or((cause == Cause::Behind).then_some(now)),
                    copied_bytes,
                    progressed_at: without_progress.map_or(now, |before| before.progressed_at),
                    is_new: partition.adding.contains(&id),
                };

                // The delay is the broker timeout, but at least the time for which a report of the size is valid.
                let has_stood_still = now >= absence.progressed_at + context.settings.stalled_copy_delay();
                if absence.is_new && cause == Cause::Behind && has_stood_still {
                    self.stalled_copies.entry(id).or_default().insert(partition.key.clone());
                }
                self.replicas.insert(key, absence);
            }
        }

        // The brokers that are catching up after a restart. For one that has been down repeatedly, that time counts
        // towards a crash loop. The copy of a new replica is outside the ISR by design, so it does not count.
        let behind = self.replicas.iter().filter(|(_, absence)| absence.cause == Cause::Behind && !absence.is_new);
        let catching_up: BTreeSet<NodeId> = behind.map(|((_, id), _)| *id).collect();
        self.crash_loops.observe(context, &catching_up);

        // `first_losses` has one entry for each broker, so this counts brokers, not replicas.
        let overdue = self.first_losses(context, Cause::Behind).into_values().filter(|lost_at| *lost_at <= now);
        self.is_lag_widespread = 3 * overdue.count() > context.brokers.len();
    }

    /// Whether this replica must be replaced: its time outside the ISR is up, or its broker is in a crash loop.
    pub(super) fn is_lost(&self, context: &Context<'_>, partition: &PartitionState, id: NodeId) -> bool {
        // This spares the lookup for nearly all replicas.
        if partition.isr.contains(&id) && !partition.offline.contains(&id) {
            return false;
        }
        let Some(absence) = self.replicas.get(&(partition.key.clone(), id)) else { return false };
        let is_overdue = absence.lost_at(context).is_some_and(|lost_at| lost_at <= context.now);
        let is_excused = absence.cause == Cause::Behind && self.is_lag_widespread;
        self.is_in_crash_loop(id) || (is_overdue && !is_excused)
    }

    pub(super) fn is_in_crash_loop(&self, id: NodeId) -> bool {
        self.crash_loops.contains(id)
    }

    pub(super) fn has_stalled_copy(&self, id: NodeId) -> bool {
        self.stalled_copies.contains_key(&id)
    }

    pub(super) fn is_copy_stalled(&self, key: &TopicPartition, id: NodeId) -> bool {
        self.stalled_copies.get(&id).is_some_and(|keys| keys.contains(key))
    }

    pub(super) fn is_lag_widespread(&self) -> bool {
        self.is_lag_widespread
    }

    /// For each broker, when the first of its replicas that are absent for this cause counts as lost.
    pub(super) fn first_losses(&self, context: &Context<'_>, cause: Cause) -> BTreeMap<NodeId, Duration> {
        let mut first: BTreeMap<NodeId, Duration> = BTreeMap::new();
        for ((_, id), absence) in self.replicas.iter().filter(|(_, absence)| absence.cause == cause) {
            let Some(lost_at) = absence.lost_at(context) else { continue };
            let earliest = first.entry(*id).or_insert(lost_at);
            *earliest = lost_at.min(*earliest);
        }
        first
    }
}

/// Why the replica is outside the ISR. Returns `None` for a replica in the ISR, and while the partition has no leader,
/// because no replica can join the ISR then. A replica in a failed log directory (`offline`) always has a cause.
fn cause_of(context: &Context<'_>, partition: &PartitionState, id: NodeId) -> Option<Cause> {
    if partition.offline.contains(&id) {
        Some(Cause::FailedDirectory)
    } else if partition.leader.is_none() || partition.isr.contains(&id) {
        None
    } else if context.is_active(id) {
        Some(Cause::Behind)
    } else {
        Some(Cause::BrokerDown)
    }
}
