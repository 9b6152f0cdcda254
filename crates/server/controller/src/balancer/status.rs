//! Turns a round into the status that clients see, and measures the progress of its moves from the brokers' reports.
//!
//! The *balancer* evens out the brokers' load with *moves*, which are reassignments of partitions. In each periodic
//! *round*, it decides which moves to start or cancel.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use activity_reports::balancer::{BrokerFigures, Moving, Status, Wait, remaining_ms};
use balancing::balancer::Round;
use balancing::plan::{Move, Reason};
use types::{NodeId, TopicPartition};

use super::Report;

/// A throttled replica grows in bursts, so its rate is the mean of this time.
const RATE_WINDOW: Duration = Duration::from_secs(60);

/// A new replica in one report of its broker.
#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Duration,
    bytes: u64,
    /// What it has yet to copy.
    missing_bytes: u64,
}

/// The recent samples of a new replica, the oldest first.
#[derive(Debug, Default)]
struct Sizes(VecDeque<Sample>);

impl Sizes {
    fn add(&mut self, sample: Sample) {
        // Several rounds can see the same report.
        if self.0.back().is_none_or(|last| last.at < sample.at) {
            self.0.push_back(sample);
        }
        // One sample from before the window stays, so that the rate covers all of it.
        while self.0.get(1).is_some_and(|second| second.at + RATE_WINDOW <= sample.at) {
            self.0.pop_front();
        }
    }

    fn bytes(&self) -> u64 {
        self.0.back().map_or(0, |last| last.bytes)
    }

    fn bytes_per_second(&self) -> Option<u64> {
        self.rate_of(|first, last| last.bytes.saturating_sub(first.bytes))
    }

    /// The time until the replica has caught up. It follows from how fast the missing bytes shrink: what producers
    /// write meanwhile makes the replica grow, but does not bring its end nearer.
    fn remaining_ms(&self) -> Option<u64> {
        let gain_per_second = self.rate_of(|first, last| first.missing_bytes.saturating_sub(last.missing_bytes))?;
        remaining_ms(self.0.back()?.missing_bytes, gain_per_second)
    }

    /// The change from the first to the last sample, for each second. `None` before the second report.
    fn rate_of(&self, change: impl Fn(Sample, Sample) -> u64) -> Option<u64> {
        let first = *self.0.front()?;
        let last = *self.0.back()?;
        (first.at < last.at).then(|| (change(first, last) as f64 / (last.at - first.at).as_secs_f64()) as u64)
    }
}

/// The sizes of the replicas that the running moves add.
#[derive(Debug, Default)]
pub(super) struct Progress {
    sizes: BTreeMap<(TopicPartition, NodeId), Sizes>,
}

impl Progress {
    /// Adds a sample for each replica that a running move adds, from its broker's last report. All other replicas are
    /// forgotten.
    pub(super) fn observe(&mut self, moves: &[Move], reports: &BTreeMap<NodeId, Report>) {
        let mut copies: BTreeMap<NodeId, BTreeMap<(&str, i32), &Move>> = BTreeMap::new();
        for moving in moves {
            for id in moving.added() {
                copies.entry(id).or_default().insert((&*moving.key.topic, moving.key.partition), moving);
            }
        }

        let mut earlier = std::mem::take(&mut self.sizes);
        for (id, keys) in copies {
            let Some((at, load)) = reports.get(&id) else { continue };
            for replica in &load.replicas {
                let Some(moving) = keys.get(&(replica.topic.as_str(), replica.partition)) else { continue };
                let key = (moving.key.clone(), id);
                let mut sizes = earlier.remove(&key).unwrap_or_default();
                let missing_bytes = moving.bytes.saturating_sub(replica.bytes);
                sizes.add(Sample { at: *at, bytes: replica.bytes, missing_bytes });
                self.sizes.insert(key, sizes);
            }
        }
    }

    /// A move ends with its slowest new replica.
    fn describe(&self, moving: Move) -> Moving {
        // The progress is unknown until every new replica has been reported.
        let all: Option<Vec<&Sizes>> = moving.added().map(|id| self.sizes.get(&(moving.key.clone(), id))).collect();
        let slowest = all.and_then(|all| all.into_iter().min_by_key(|sizes| sizes.bytes()));
        Moving {
            topic: moving.key.topic.to_string(),
            partition: moving.key.partition,
            from: moving.from,
            to: moving.to,
            bytes: moving.bytes,
            reason: moving.reason.name().to_owned(),
            copied_bytes: slowest.map(Sizes::bytes),
            bytes_per_second: slowest.and_then(Sizes::bytes_per_second),
            remaining_ms: slowest.and_then(Sizes::remaining_ms),
        }
    }
}

/// The status after a round. `moves` are those that still run then, and `queued` counts the planned ones that wait
/// for them. The fields that no round determines keep their defaults, and are filled when the status is requested.
pub(super) fn of_round(round: Round, moves: Vec<Move>, progress: &Progress) -> Status {
    // A wait is something that keeps the balancer from acting. `Reason::Requested` marks one that can concern any move,
    // and so is shown without a reason.
    let waits = round.waits.into_iter().map(|wait| Wait {
        reason: (wait.reason != Reason::Requested).then(|| wait.reason.name().to_owned()),
        brokers: wait.brokers,
        text: wait.text,
        is_blocking: wait.is_blocking,
        partitions: wait.partitions.iter().map(|key| format!("{}-{}", key.topic, key.partition)).collect(),
    });
    // The figures are each broker's load, from which the balancer decides.
    let figures = round.figures.into_iter().map(|(id, figures)| BrokerFigures {
        id,
        replicas: figures.replicas,
        preferred_leaders: figures.preferred_leaders,
        traffic: figures.traffic,
        traffic_percent: figures.traffic_percent,
        disk_used_percent: figures.disk_used_percent,
    });
    // `is_enabled` is replaced with the current setting when the status is requested. `is_known` means that the fields
    // come from a round, and `is_blocked` that every recent round has had a wait that needs an operator.
    Status {
        is_enabled: true,
        is_known: true,
        // Resting means that no move starts, because a node of the cluster lacks the balancer.
        is_resting: round.is_resting,
        is_blocked: round.is_blocked,
        moves: moves.into_iter().map(|moving| progress.describe(moving)).collect(),
        queued: round.queued,
        queued_bytes: round.queued_bytes,
        waits: waits.collect(),
        figures: figures.collect(),
        ..Status::default()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use activity_reports::load::{Load, ReplicaLoad};

    use super::*;

    #[test]
    fn rate_and_remaining_time_follow_from_the_reports_of_the_last_minute() {
        let key = TopicPartition::new("t", 0);
        let moving = Move { key, from: vec![1], to: vec![2], bytes: 1_000, reason: Reason::Drain };
        let mut progress = Progress::default();
        assert_eq!(progress.describe(moving.clone()).copied_bytes, None);

        let mut after_report = |seconds: u64, bytes: u64| {
            let replica = ReplicaLoad { topic: "t".to_owned(), bytes, ..ReplicaLoad::default() };
            let load = Arc::new(Load { replicas: vec![replica], ..Load::default() });
            let reports = BTreeMap::from([(2, (Duration::from_secs(seconds), load))]);
            progress.observe(std::slice::from_ref(&moving), &reports);
            let described = progress.describe(moving.clone());
            (described.copied_bytes, described.bytes_per_second, described.remaining_ms)
        };
        assert_eq!(after_report(10, 100), (Some(100), None, None));
        assert_eq!(after_report(20, 400), (Some(400), Some(30), Some(20_000)));
        assert_eq!(after_report(20, 400), (Some(400), Some(30), Some(20_000)));
        assert_eq!(after_report(30, 400), (Some(400), Some(15), Some(40_000)));
        assert_eq!(after_report(80, 400), (Some(400), Some(0), None));
    }

    #[test]
    fn records_that_are_produced_meanwhile_do_not_shorten_the_remaining_time() {
        let mut sizes = Sizes::default();
        sizes.add(Sample { at: Duration::ZERO, bytes: 0, missing_bytes: 1_000 });
        sizes.add(Sample { at: Duration::from_secs(10), bytes: 400, missing_bytes: 900 });
        assert_eq!((sizes.bytes_per_second(), sizes.remaining_ms()), (Some(40), Some(90_000)));
    }
}
