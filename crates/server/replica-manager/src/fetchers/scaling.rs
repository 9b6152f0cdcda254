//! Decides, without I/O, whether one fetcher or all of them copy the partitions of a leader.
//!
//! One fetcher is the cheapest: a Produce request for many partitions becomes one response and one acknowledgement.
//! Several are faster if the work exceeds one core, or if a record would wait for a slow round trip of other partitions.
//! So the partitions are *merged* on one fetcher, and are *spread* over all at the first sign that they need more.
//! There is no step in between, because a burst would have to wait for each.
//!
//! Two things prevent oscillation. Spread fetchers stay so under half of the load that spreads them. And if the need
//! returns soon after a merge, the next merge waits twice as long.

use std::time::Duration;

/// One fetcher copies this many bytes in a microsecond with ease, also over TLS. It is 200 MB/s.
const EASY_BYTES_PER_MICROSECOND: u64 = 200;
/// Shorter rounds can keep one fetcher busy far below its capacity, because they grow with the load.
const SLOW_ROUND: Duration = Duration::from_millis(2);
/// The fetchers' work is summed over periods of at least this length.
const PERIOD: Duration = Duration::from_millis(50);
/// The fetchers are busy after this many busy periods in a row. A single stall can touch two.
const BUSY_PERIODS: u32 = 4;

/// From this round trip time on, a leader is distant.
const LONG_ROUND_TRIP: Duration = Duration::from_millis(2);
/// A leader is distant after this many slow probes in a row. Fewer may only have waited for a CPU.
const SLOW_PROBES: u32 = 16;
/// The time between two probes while a leader is near, while that is in doubt, and while it is distant.
const NEAR_PROBE_INTERVAL: Duration = Duration::from_secs(1);
const DOUBT_PROBE_INTERVAL: Duration = Duration::from_millis(25);
const DISTANT_PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// The limits that a simulation lowers, so that its short runs reach them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Thresholds {
    /// A burst has this many bytes more than one fetcher copies with ease.
    burst_bytes: u64,
    /// The time without a need after which the partitions are merged. It doubles up to `max_quiet`.
    min_quiet: Duration,
    max_quiet: Duration,
    /// A quick response shows for this long that the leader is near. A machine that is short of CPU can delay all
    /// responses for much longer than it takes to probe, and a leader seldom moves.
    stays_near: Duration,
}

impl Thresholds {
    pub(super) const REAL: Thresholds = Thresholds {
        burst_bytes: 4 << 20,
        min_quiet: Duration::from_secs(60),
        max_quiet: Duration::from_secs(16 * 60),
        stays_near: Duration::from_secs(10 * 60),
    };
    pub(super) const SIMULATED: Thresholds = Thresholds {
        burst_bytes: 512,
        min_quiet: Duration::from_secs(2),
        max_quiet: Duration::from_secs(8),
        stays_near: Duration::from_secs(2),
    };
}

/// One fetch, from its planning to the append of its response.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Round {
    /// From the request to the first byte of the response.
    pub(super) wait: Duration,
    /// The rest of the round: the fsync, the transfer and the append.
    pub(super) work: Duration,
    /// The record bytes in the response.
    pub(super) bytes: usize,
    /// A partition still ends below the leader's high watermark.
    pub(super) is_behind: bool,
    /// The fetch was a *probe*, which the leader does not park. Its wait is the round trip time.
    pub(super) is_probe: bool,
}

/// Why one fetcher is not enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    CatchUp,
    Burst,
    Busy,
    Distance,
}

impl Need {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Need::CatchUp => "a replica is catching up",
            Need::Burst => "records arrive at a high rate",
            Need::Busy => "one fetcher is busy for over half of the time",
            Need::Distance => "the round trip to the leader is long",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Spread(Need),
    Merge,
}

/// The decision for one leader. It gets the rounds of all of the leader's fetchers.
#[derive(Debug)]
pub(super) struct Scaler {
    thresholds: Thresholds,
    is_spread: bool,
    needed_at: Duration,
    merged_at: Option<Duration>,
    /// The time without a need that the next merge requires.
    quiet: Duration,
    burst: BurstMeter,
    work: WorkMeter,
    distance: DistanceMeter,
}

impl Scaler {
    pub(super) fn new(thresholds: Thresholds) -> Scaler {
        Scaler {
            thresholds,
            is_spread: false,
            needed_at: Duration::ZERO,
            merged_at: None,
            quiet: thresholds.min_quiet,
            burst: BurstMeter::default(),
            work: WorkMeter::default(),
            distance: DistanceMeter::default(),
        }
    }

    pub(super) fn is_spread(&self) -> bool {
        self.is_spread
    }

    /// Takes a round that has just ended, and returns the change that it causes, if any.
    pub(super) fn note_round(&mut self, round: &Round, now: Duration) -> Option<Change> {
        let Some(need) = self.measure(round, now) else { return self.merge_if_quiet(now) };
        self.needed_at = now;
        if self.is_spread {
            return None;
        }

        let Thresholds { min_quiet, max_quiet, .. } = self.thresholds;
        // If the need returns soon after a merge, the next merge waits twice as long.
        let was_premature = self.merged_at.is_some_and(|at| now.saturating_sub(at) < max_quiet);
        self.quiet = if was_premature { max_quiet.min(self.quiet * 2) } else { min_quiet };
        self.is_spread = true;
        Some(Change::Spread(need))
    }

    /// Returns true if the fetch after this round should be a probe. An idle follower sends none.
    pub(super) fn take_probe(&mut self, round: &Round, now: Duration) -> bool {
        round.bytes > 0 && self.distance.take_probe(now)
    }

    /// Feeds a round to all meters. Returns why one fetcher is not enough, or `None` if it is. The order of the reasons
    /// matters only for the log line, because each of them spreads the partitions.
    fn measure(&mut self, round: &Round, now: Duration) -> Option<Need> {
        // The load of spread fetchers counts double, so they stay spread down to half of the load that spread them.
        let weight: u32 = if self.is_spread { 2 } else { 1 };
        // Spread fetchers count all their work, because their short rounds would add up to slow rounds of one. A single
        // fetcher counts only its slow rounds.
        let work = if self.is_spread || round.work >= SLOW_ROUND { round.work } else { Duration::ZERO };

        let is_burst = self.burst.note(u64::from(weight) * round.bytes as u64, self.thresholds.burst_bytes, now);
        let is_busy = self.work.note(weight * work, now);
        let is_distant = self.distance.note(round, self.thresholds.stays_near, now);

        if round.is_behind {
            Some(Need::CatchUp)
        } else if is_burst {
            Some(Need::Burst)
        } else if is_busy {
            Some(Need::Busy)
        } else if is_distant {
            Some(Need::Distance)
        } else {
            None
        }
    }

    fn merge_if_quiet(&mut self, now: Duration) -> Option<Change> {
        if !self.is_spread || now.saturating_sub(self.needed_at) < self.quiet {
            return None;
        }
        self.is_spread = false;
        self.merged_at = Some(now);
        Some(Change::Merge)
    }
}

/// A leaky bucket of bytes, which drains at the rate that one fetcher copies with ease.
#[derive(Debug, Default)]
struct BurstMeter {
    level: u64,
    drained_at: Duration,
}

impl BurstMeter {
    /// Returns true if the bucket is full.
    fn note(&mut self, bytes: u64, capacity: u64, now: Duration) -> bool {
        let elapsed_us = u64::try_from(now.saturating_sub(self.drained_at).as_micros()).unwrap_or(u64::MAX);
        let remaining = self.level.saturating_sub(elapsed_us.saturating_mul(EASY_BYTES_PER_MICROSECOND));
        self.level = capacity.min(remaining + bytes);
        self.drained_at = self.drained_at.max(now);
        self.level == capacity
    }
}

/// Finds out whether the work keeps taking over half of the time.
#[derive(Debug, Default)]
struct WorkMeter {
    period_start: Duration,
    work: Duration,
    busy_periods: u32,
}

impl WorkMeter {
    /// Returns true if the fetchers are busy.
    fn note(&mut self, work: Duration, now: Duration) -> bool {
        self.work += work;
        let elapsed = now.saturating_sub(self.period_start);
        if elapsed >= PERIOD {
            self.busy_periods = if self.work * 2 > elapsed { self.busy_periods.saturating_add(1) } else { 0 };
            self.period_start = now;
            self.work = Duration::ZERO;
        }
        self.busy_periods >= BUSY_PERIODS
    }
}

/// Finds out whether the round trip is long. Any quick response shows that it is not. A slow response counts only if
/// the fetch was a probe, because the leader may have parked any other.
#[derive(Debug, Default)]
struct DistanceMeter {
    slow_probes: u32,
    near_until: Duration,
    next_probe: Duration,
}

impl DistanceMeter {
    /// Returns true if the leader is distant.
    fn note(&mut self, round: &Round, stays_near: Duration, now: Duration) -> bool {
        if round.wait < LONG_ROUND_TRIP {
            self.slow_probes = 0;
            self.near_until = now + stays_near;
        }
        if now < self.near_until {
            // Only a probe or a quick response postpones the next probe, or parked fetches would do so for ever.
            if round.is_probe || round.wait < LONG_ROUND_TRIP {
                self.next_probe = now + NEAR_PROBE_INTERVAL;
            }
        } else if round.is_probe {
            self.slow_probes = self.slow_probes.saturating_add(1);
        }
        self.is_distant()
    }

    fn is_distant(&self) -> bool {
        self.slow_probes >= SLOW_PROBES
    }

    /// Returns true if a probe is due, and schedules the next one.
    fn take_probe(&mut self, now: Duration) -> bool {
        if now < self.next_probe {
            return false;
        }
        // If the leader turns out to be near, `note` postpones the next probe.
        self.next_probe = now + if self.is_distant() { DISTANT_PROBE_INTERVAL } else { DOUBT_PROBE_INTERVAL };
        true
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use runtime::Random;

    use super::*;

    const FETCHERS: u32 = 8;
    const SECOND: Duration = Duration::from_secs(1);
    /// The real rule, which merges early enough to be seen in a few seconds.
    const IMPATIENT: Thresholds = Thresholds { min_quiet: SECOND, max_quiet: SECOND, ..Thresholds::REAL };
    /// The work of a round without records.
    const EMPTY_ROUND: Duration = Duration::from_micros(30);
    const MAX_RESPONSE: usize = (10 << 20) / FETCHERS as usize;

    /// Produce requests at a steady pace, each with records for all partitions.
    #[derive(Clone, Copy, Debug)]
    struct Load {
        interval: Duration,
        bytes: usize,
        /// The follower's work for the records of one request.
        work: Duration,
        round_trip: Duration,
    }

    /// 1 KB for each of 30 partitions, 50 times a second, on a local network.
    const LIGHT: Load = Load {
        interval: Duration::from_millis(20),
        bytes: 30_000,
        work: Duration::from_micros(300),
        round_trip: Duration::from_micros(200),
    };

    /// A model of a follower, whose fetchers divide each request equally and run in step.
    struct Follower {
        scaler: Scaler,
        now: Duration,
        probes: u32,
    }

    impl Follower {
        fn new(thresholds: Thresholds) -> Follower {
            Follower { scaler: Scaler::new(thresholds), now: Duration::ZERO, probes: 0 }
        }

        /// Returns the changes, each with its time since the start of the load.
        fn run(&mut self, load: Load, time: Duration) -> Vec<(Change, Duration)> {
            let start = self.now;
            let mut changes = Vec::new();
            let mut fetched: u32 = 0;
            let mut is_probe = false;

            while self.now < start + time {
                let fetchers = if self.scaler.is_spread() { FETCHERS } else { 1 };
                let next_request = start + fetched * load.interval;
                let parked = if is_probe { Duration::ZERO } else { next_request.saturating_sub(self.now) };
                let arrived = ((self.now + parked - start).as_nanos() / load.interval.as_nanos()) as u32 + 1;
                let max_requests = (MAX_RESPONSE * fetchers as usize / load.bytes.max(1)).max(1) as u32;
                let requests = (arrived - fetched).min(max_requests);
                fetched += requests;

                let round = Round {
                    wait: load.round_trip + parked,
                    work: EMPTY_ROUND + load.work * requests / fetchers,
                    bytes: load.bytes * requests as usize / fetchers as usize,
                    is_behind: false,
                    is_probe,
                };
                self.now += round.wait + round.work;
                for fetcher in 0..fetchers {
                    let round = Round { is_probe: is_probe && fetcher == 0, ..round };
                    let change = self.scaler.note_round(&round, self.now);
                    changes.extend(change.map(|change| (change, self.now - start)));
                }
                is_probe = self.scaler.take_probe(&round, self.now);
                self.probes += u32::from(is_probe);
            }
            changes
        }

        /// Runs a load that must cause exactly this change. Returns the time that it takes.
        fn expect(&mut self, change: Change, load: Load, time: Duration) -> Duration {
            let changes = self.run(load, time);
            assert!(matches!(changes[..], [(only, _)] if only == change), "{load:?}: {changes:?}");
            changes[0].1
        }
    }

    fn within(random: &Random, range: Range<u64>) -> u64 {
        range.start + random.next_u64() % (range.end - range.start)
    }

    #[test]
    fn light_load_keeps_one_fetcher_through_stalls_and_costs_one_probe_a_second() {
        let random = Random::seeded(1);
        let mut follower = Follower::new(Thresholds::REAL);
        for _ in 0..100 {
            assert_eq!(follower.run(LIGHT, SECOND), []);

            let stall = Duration::from_millis(within(&random, 1..3_000));
            follower.now += stall;
            let round = Round { wait: LIGHT.round_trip, work: stall, bytes: LIGHT.bytes, ..Round::default() };
            assert_eq!(follower.scaler.note_round(&round, follower.now), None);
        }

        follower.probes = 0;
        assert_eq!(follower.run(LIGHT, 100 * SECOND), []);
        assert!((90..=100).contains(&follower.probes), "{}", follower.probes);
    }

    #[test]
    fn short_rounds_without_a_pause_keep_one_fetcher() {
        let interval = Duration::from_micros(100);
        let load = Load { interval, bytes: 1_000, work: interval * 7 / 10, ..LIGHT };
        assert_eq!(Follower::new(Thresholds::REAL).run(load, 5 * SECOND), []);
    }

    #[test]
    fn replica_that_catches_up_gets_all_fetchers_after_one_response() {
        let round = Round { bytes: 1, is_behind: true, ..Round::default() };
        assert_eq!(Scaler::new(Thresholds::REAL).note_round(&round, SECOND), Some(Change::Spread(Need::CatchUp)));
    }

    #[test]
    fn overload_gets_all_fetchers_quickly_and_loses_them_after_a_quiet_minute() {
        let interval = Duration::from_millis(1);
        let large_records = Load { interval, bytes: 1_000_000, work: interval, ..LIGHT };
        let small_records = Load { interval, bytes: 100_000, work: interval * 2, ..LIGHT };

        for (load, need, limit_ms) in [(large_records, Need::Burst, 10), (small_records, Need::Busy, 400)] {
            let mut follower = Follower::new(Thresholds::REAL);
            follower.run(LIGHT, SECOND);
            let spread_after = follower.expect(Change::Spread(need), load, 3 * SECOND);
            assert!(spread_after < Duration::from_millis(limit_ms), "{need:?}: {spread_after:?}");

            let merged_after = follower.expect(Change::Merge, LIGHT, 100 * SECOND);
            assert!((59..=60).contains(&merged_after.as_secs()), "{need:?}: {merged_after:?}");
        }
    }

    #[test]
    fn distant_leader_keeps_all_fetchers_even_when_idle_until_it_is_near_again() {
        for round_trip in [2, 5, 50].map(Duration::from_millis) {
            let mut follower = Follower::new(Thresholds::REAL);
            let distant = Load { round_trip, ..LIGHT };
            let spread_after = follower.expect(Change::Spread(Need::Distance), distant, 100 * SECOND);
            assert!(spread_after < 2 * SECOND, "{round_trip:?}: {spread_after:?}");

            follower.probes = 0;
            let idle = Load { interval: SECOND / 2, bytes: 0, work: Duration::ZERO, round_trip };
            assert_eq!(follower.run(idle, 3_600 * SECOND), []);
            assert_eq!(follower.probes, 0);

            follower.expect(Change::Merge, LIGHT, 100 * SECOND);
        }
    }

    #[test]
    fn near_leader_keeps_one_fetcher_while_cpu_is_short_and_counts_as_distant_after_ten_slow_minutes() {
        let mut follower = Follower::new(Thresholds::REAL);
        let starved = Load { round_trip: Duration::from_millis(6), ..LIGHT };
        for _ in 0..5 {
            assert_eq!(follower.run(LIGHT, 2 * SECOND), []);
            assert_eq!(follower.run(starved, 300 * SECOND), []);
        }

        follower.run(LIGHT, 2 * SECOND);
        let spread_after = follower.expect(Change::Spread(Need::Distance), starved, 700 * SECOND);
        assert!((598..=602).contains(&spread_after.as_secs()), "{spread_after:?}");
    }

    #[test]
    fn no_steady_load_causes_a_merge_after_it_has_caused_a_spread() {
        let mut spread = 0;
        for seed in 0..200 {
            let random = Random::seeded(seed);
            let interval = Duration::from_micros(within(&random, 500..1_000) << within(&random, 0..8));
            let load = Load {
                interval,
                bytes: (interval.as_micros() as u64 * within(&random, 1..300)) as usize,
                work: interval * within(&random, 1..100) as u32 / 100,
                round_trip: Duration::from_micros(within(&random, 50..2_500)),
            };

            let changes = Follower::new(IMPATIENT).run(load, 5 * SECOND);
            assert!(matches!(changes[..], [] | [(Change::Spread(_), _)]), "seed {seed}, {load:?}: {changes:?}");
            spread += changes.len();
        }
        assert!((50..190).contains(&spread), "{spread} of the loads needed more fetchers");
    }

    #[test]
    fn no_pattern_of_bursts_spreads_the_partitions_more_than_eight_times_an_hour() {
        const HOURS: u32 = 24;
        for seed in 0..20 {
            let random = Random::seeded(seed);
            let mut scaler = Scaler::new(Thresholds::REAL);
            let mut next_burst = Duration::ZERO;
            let mut spreads = 0;

            for now in (0..HOURS * 720).map(|step| 5 * step * SECOND) {
                let bytes = if !scaler.is_spread() && now >= next_burst { 10 << 20 } else { 0 };
                match scaler.note_round(&Round { bytes, ..Round::default() }, now) {
                    Some(Change::Spread(_)) => spreads += 1,
                    // The worst times for a burst are at once, and just after the quiet time has been reset.
                    Some(Change::Merge) if within(&random, 0..1 + seed % 5) > 0 => next_burst = now,
                    Some(Change::Merge) => next_burst = now + Thresholds::REAL.max_quiet,
                    None => {}
                }
            }
            assert!((HOURS..=8 * HOURS).contains(&spreads), "seed {seed}: {spreads}");
        }
    }
}
