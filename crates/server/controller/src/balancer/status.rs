//! Turns a round into the status that clients see, and measures the progress of its moves from the brokers' reports.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use activity_reports::balancer::{BrokerFigures, Moving, Status, Wait};
use balancing::balancer::Round;
use balancing::plan::{Move, Reason};
use types::{NodeId, TopicPartition};

use super::Report;

/// A throttled replica grows in bursts, so its rate is the mean of this time.
const RATE_WINDOW: Duration = Duration::from_secs(60);

/// The sizes of a new replica in its broker's recent reports, each with the time of the report, the oldest first.
#[derive(Debug, Default)]
struct Sizes(VecDeque<(Duration, u64)>);

impl Sizes {
    fn add(&mut self, at: Duration, bytes: u64) {
        // Several rounds can see the same report.
        if self.0.back().is_none_or(|(last_at, _)| *last_at < at) {
            self.0.push_back((at, bytes));
        }
        while self.0.get(1).is_some_and(|(second_at, _)| *second_at + RATE_WINDOW <= at) {
            self.0.pop_front();
        }
    }

    fn bytes(&self) -> u64 {
        self.0.back().map_or(0, |(_, bytes)| *bytes)
    }

    /// `None` before the second report.
    fn bytes_per_second(&self) -> Option<u64> {
        let (first_at, first_bytes) = *self.0.front()?;
        let (last_at, last_bytes) = *self.0.back()?;
        let growth = last_bytes.saturating_sub(first_bytes) as f64;
        (first_at < last_at).then(|| (growth / (last_at - first_at).as_secs_f64()) as u64)
    }
}

/// The sizes of the replicas that the running moves add.
#[derive(Debug, Default)]
pub(super) struct Progress {
    sizes: BTreeMap<(TopicPartition, NodeId), Sizes>,
}

impl Progress {
    pub(super) fn observe(&mut self, moves: &[Move], reports: &BTreeMap<NodeId, Report>) {
        let mut copies: BTreeMap<NodeId, BTreeMap<(&str, i32), &TopicPartition>> = BTreeMap::new();
        for moving in moves {
            for id in moving.added() {
                copies.entry(id).or_default().insert((&*moving.key.topic, moving.key.partition), &moving.key);
            }
        }

        let mut earlier = std::mem::take(&mut self.sizes);
        for (id, keys) in copies {
            let Some((at, load)) = reports.get(&id) else { continue };
            for replica in &load.replicas {
                let Some(&key) = keys.get(&(replica.topic.as_str(), replica.partition)) else { continue };
                let key = (key.clone(), id);
                let mut sizes = earlier.remove(&key).unwrap_or_default();
                sizes.add(*at, replica.bytes);
                self.sizes.insert(key, sizes);
            }
        }
    }

    /// A move ends with its slowest new replica.
    fn describe(&self, moving: Move) -> Moving {
        let all: Option<Vec<&Sizes>> = moving.added().map(|id| self.sizes.get(&(moving.key.clone(), id))).collect();
        let slowest = all.and_then(|all| all.into_iter().min_by_key(|sizes| sizes.bytes()));
        let remaining_ms = slowest.and_then(|sizes| {
            moving.bytes.saturating_sub(sizes.bytes()).saturating_mul(1_000).checked_div(sizes.bytes_per_second()?)
        });
        Moving {
            topic: moving.key.topic.to_string(),
            partition: moving.key.partition,
            from: moving.from,
            to: moving.to,
            bytes: moving.bytes,
            reason: moving.reason.name().to_owned(),
            copied_bytes: slowest.map(Sizes::bytes),
            bytes_per_second: slowest.and_then(Sizes::bytes_per_second),
            remaining_ms,
        }
    }
}

/// `moves` are those that run after the round.
pub(super) fn of_round(round: Round, moves: Vec<Move>, progress: &Progress) -> Status {
    let waits = round.waits.into_iter().map(|wait| Wait {
        reason: (wait.reason != Reason::Requested).then(|| wait.reason.name().to_owned()),
        brokers: wait.brokers,
        text: wait.text,
        is_blocking: wait.is_blocking,
        partitions: wait.partitions.iter().map(|key| format!("{}-{}", key.topic, key.partition)).collect(),
    });
    let figures = round.figures.into_iter().map(|(id, figures)| BrokerFigures {
        id,
        replicas: figures.replicas,
        preferred_leaders: figures.preferred_leaders,
        traffic: figures.traffic,
        traffic_percent: figures.traffic_percent,
        disk_used_percent: figures.disk_used_percent,
    });
    Status {
        is_enabled: true,
        is_known: true,
        is_resting: round.is_resting,
        is_blocked: round.is_blocked,
        moves: moves.into_iter().map(|moving| progress.describe(moving)).collect(),
        queued: round.queued,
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
}
