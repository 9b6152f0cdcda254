//! A month with the default timers. `--nocapture` prints the bytes that were moved beside the least possible.
//!
//! Six brokers, of which one has a small disk, hold partitions whose size grows by 1 % a day and varies by 15 % within
//! each day. One of six topics has half of the traffic. Each week, all brokers and the controller restart. A broker is
//! added on day 8, one is lost for good on day 15, and its successor is added on day 20.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use runtime::Random;
use types::{NodeId, TopicPartition};

use super::model::{GIB, MINUTE, Model};
use crate::plan::{Move, Reason, Traffic};

const DAY: Duration = Duration::from_secs(86_400);
const SMALL_BROKER: NodeId = 6;
const LOST_BROKER: NodeId = 2;
/// The default throttle, divided among the five replicas that a broker copies at a time.
const COPIED_PER_SECOND: u64 = 10 << 20;
/// The default of `log.segment.delete.delay.ms`.
const DELETE_DELAY: Duration = MINUTE;

struct Month {
    model: Model,
    random: Random,
    /// Until then, the rounds follow each other closely. In the quiet times between, most rounds are left out.
    busy_until: Duration,
}

impl Month {
    fn run_for(&mut self, time: Duration) {
        let is_short = types::test_size::is_short();
        let busy_tick = if is_short { MINUTE } else { self.model.settings.round_interval() };
        let quiet_tick = if is_short { 30 * MINUTE } else { 10 * MINUTE };

        let end = self.model.now + time;
        while self.model.now < end {
            let tick = if self.model.now < self.busy_until { busy_tick } else { quiet_tick };
            let tick = tick.min(end - self.model.now);
            self.apply_load();
            self.model.tick = tick;
            self.model.bytes_per_tick = COPIED_PER_SECOND * tick.as_secs();
            self.model.run_for(tick);

            let last = &self.model.last;
            let counts_down = ["lost in", "leave it in", "starts in"].iter().any(|text| self.model.waits_for(text));
            if counts_down || !last.running.is_empty() || !last.starts.is_empty() {
                self.stay_busy();
            }
            assert!(!self.model.last.is_blocked, "{:?}", self.model.last);
        }
    }

    fn stay_busy(&mut self) {
        self.busy_until = self.model.now + 5 * MINUTE;
    }

    /// The balancer sees the mean traffic of a day, which has no daily cycle and varies by a few percent.
    fn apply_load(&mut self) {
        let days = self.model.now.as_secs_f64() / DAY.as_secs_f64();
        let scale = (1.0 + 0.01 * days) * (1.0 + 0.15 * (days * std::f64::consts::TAU).sin());
        for (index, partition) in self.model.partitions.iter_mut().enumerate() {
            partition.bytes = ((6 + index as u64 % 5) as f64 * GIB as f64 * scale) as u64;
            let mean: u64 = if index < 12 { 5 << 20 } else { 1 << 20 };
            let written = mean / 100 * (96 + self.random.next_u64() % 9);
            partition.traffic = Traffic { written, served: 2 * written };
        }
    }

    fn running(&self) -> Vec<NodeId> {
        self.model.machines.values().filter(|machine| machine.state.is_active).map(|it| it.state.id).collect()
    }

    fn restart_all(&mut self) {
        for id in self.running() {
            for is_running in [false, true] {
                self.model.set_running(id, is_running);
                self.stay_busy();
                self.run_for(4 * MINUTE);
            }
            self.model.elect_preferred_leaders();
        }
        self.model.fail_over();
    }

    /// Returns the new broker's share of the bytes.
    fn add_broker(&mut self, id: NodeId) -> u64 {
        self.model.add(id, None);
        self.model.machine(id).delete_delay = DELETE_DELAY;
        self.stay_busy();
        let stored: u64 = self.model.partitions.iter().map(|partition| 3 * partition.bytes).sum();
        stored / self.running().len() as u64
    }

    /// Returns the bytes that it had.
    fn lose_broker(&mut self, id: NodeId) -> u64 {
        self.model.set_running(id, false);
        self.stay_busy();
        self.model.bytes(id).0
    }

    fn busiest_to_mean(&self) -> f64 {
        let traffic = self.model.traffic();
        (*traffic.iter().max().unwrap() * self.running().len() as u64) as f64 / traffic.iter().sum::<u64>() as f64
    }
}

/// The moves that bring a replica back to a broker that it has left. The replacement of a lost one has to go somewhere.
fn returns(moves: &[Move]) -> Vec<&Move> {
    let mut left: BTreeSet<(&TopicPartition, NodeId)> = BTreeSet::new();
    let mut found = Vec::new();
    for moved in moves {
        if moved.reason != Reason::Lost && moved.added().any(|id| left.contains(&(&moved.key, id))) {
            found.push(moved);
        }
        left.extend(moved.from.iter().filter(|id| !moved.to.contains(id)).map(|id| (&moved.key, *id)));
    }
    found
}

#[test]
fn month_moves_little_more_than_it_must_and_nothing_back() {
    let mut month = Month { model: Model::new(6, 0, 6), random: Random::seeded(1), busy_until: Duration::ZERO };
    month.model.machines.values_mut().for_each(|machine| machine.delete_delay = DELETE_DELAY);
    month.model.machine(SMALL_BROKER).disk_bytes = 400 * GIB;

    let mut least_bytes = 0;
    let mut worst_traffic: f64 = 0.0;
    let mut days_with_moves = Vec::new();
    for day in 0..30 {
        let started = month.model.started.len();
        match day {
            3 | 10 | 17 | 24 => month.restart_all(),
            8 => least_bytes += month.add_broker(7),
            15 => least_bytes += month.lose_broker(LOST_BROKER),
            20 => least_bytes += month.add_broker(8),
            _ => {}
        }
        month.run_for(DAY * (day + 1) - month.model.now);

        worst_traffic = worst_traffic.max(month.busiest_to_mean());
        if month.model.started.len() > started {
            days_with_moves.push(day);
        }
    }

    let moves = &month.model.started;
    let mut by_reason: BTreeMap<&str, (usize, u64)> = BTreeMap::new();
    for moved in moves {
        let (count, gib) = by_reason.entry(moved.reason.name()).or_default();
        *count += 1;
        *gib += moved.copied_bytes() / GIB;
    }
    let moved_bytes: u64 = moves.iter().map(Move::copied_bytes).sum();
    println!("moved {} GiB, and the least possible is {} GiB", moved_bytes / GIB, least_bytes / GIB);
    println!("moves and GiB by reason: {by_reason:?}, on the days {days_with_moves:?}");
    println!("at the end of a day, the busiest broker had at most {worst_traffic:.2} times the mean traffic");

    assert_eq!(returns(moves), Vec::<&Move>::new());
    assert!(month.model.cancelled.is_empty() && month.model.count(LOST_BROKER) == 0, "{:?}", month.model.counts());
    assert!(by_reason.contains_key("full-disk"), "the small disk never filled");
    assert!(moved_bytes * 10 <= least_bytes * 13);
    assert!(worst_traffic <= 1.2);
}
