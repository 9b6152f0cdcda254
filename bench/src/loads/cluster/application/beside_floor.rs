//! The cost of one batch in the brokers and in a [`BareCluster`].
//!
//! A first run records the application's batches. In each round, the bare nodes get those while the application runs
//! again. Both then meet the same cold caches and the same competition for the CPUs, and each has its own counters.

use std::time::Duration;

use super::topic_reader::TopicReader;
use super::{Application, Rounds, Running};
use crate::failure::Failure;
use crate::floors::bare_cluster::{BareCluster, Recording};
use crate::leg::{Cost, Measurement};
use crate::meter::perf::{CACHE_MISSES, PerfCounter, SYSTEM_CALLS};
use crate::meter::threads::{ThreadMeter, Threads};

/// The longest recording, and the longest run under `perf`.
const MAX_SAMPLE: Duration = Duration::from_secs(5);

/// Records the batches and measures all rounds.
pub fn run(running: &mut Running<'_>, load: Application, rounds: &mut Rounds) -> Result<(), Failure> {
    let leg = running.leg;
    let partitions = load.partitions as usize;
    let sample = leg.duration.min(MAX_SAMPLE);

    // A batch leaves the producer within about a millisecond of its last record.
    let mut reader = TopicReader::at_end(leg, load.partitions)?;
    let mut recording = Recording::new(partitions, sample);
    running.run(load.rate, sample, 0.0)?;
    reader.catch_up(|partition, batch| recording.add(partition, batch.max_timestamp(), batch.bytes()))?;

    let mut both =
        Both { running, reader, recording, rate: load.rate, brokers: Threads::OfProcesses(leg.cluster.pids()) };
    rounds.repeat(|| {
        let bare = BareCluster::start(leg.scratch.directory(), partitions)?;
        let measurement = both.time(&bare, leg.duration).and_then(|timed| both.count_events(&bare, sample, timed));
        bare.stop().and(measurement)
    })?;

    let lacks = |count: fn(&Cost) -> Option<f64>| rounds.measurements.iter().any(|it| count(&it.cost).is_none());
    let events = [("system calls", lacks(|it| it.system_calls)), ("cache misses", lacks(|it| it.cache_misses))];
    for (event, _) in events.into_iter().filter(|&(_, is_missing)| is_missing) {
        let earlier = rounds.warning.take().map(|warning| warning + "; ").unwrap_or_default();
        rounds.warning = Some(format!("{earlier}{event} are left out, because `perf stat` cannot count them here"));
    }
    Ok(())
}

/// The application and its replay.
struct Both<'a, 'b> {
    running: &'b mut Running<'a>,
    reader: TopicReader<'a>,
    recording: Recording,
    rate: u32,
    brokers: Threads,
}

impl Both<'_, '_> {
    /// Measures CPU time and wake-ups.
    fn time(&mut self, bare: &BareCluster, duration: Duration) -> Result<Measurement, Failure> {
        let meter = ThreadMeter::start(&self.brokers)?;
        let bare_meter = ThreadMeter::start(bare.threads())?;
        let (measurement, bare_batches) = run_both(self.running, self.rate, bare, &self.recording, duration)?;
        let bare_cost = bare_meter.stop()?;
        let cost = meter.stop()?;

        let read = self.reader.catch_up(|_, _| ())?;
        if read.records != measurement.records {
            let sent = measurement.records;
            return Err(Failure::new(format!("the log has {} new records, but {sent} were sent", read.records)));
        }
        Ok(Measurement {
            requests: read.batches,
            bytes: read.bytes,
            cost: cost.per(read.batches as f64),
            bare_cost: bare_cost.per(bare_batches as f64),
            ..measurement
        })
    }

    /// Adds system calls and cache misses from another run.
    fn count_events(
        &mut self,
        bare: &BareCluster,
        duration: Duration,
        mut timed: Measurement,
    ) -> Result<Measurement, Failure> {
        let directory = self.running.leg.scratch.directory();
        let start = |threads| [SYSTEM_CALLS, CACHE_MISSES].map(|event| PerfCounter::start(event, threads, directory));
        let bare_counters = start(bare.threads());
        let counters = start(&self.brokers);
        let (_, bare_batches) = run_both(self.running, self.rate, bare, &self.recording, duration)?;
        let counts = counters.map(PerfCounter::stop);
        let bare_counts = bare_counters.map(PerfCounter::stop);

        let batches = self.reader.catch_up(|_, _| ())?.batches;
        let per_batch = |counts: [Option<f64>; 2], batches: u64| counts.map(|it| Some(it? / batches as f64));
        [timed.cost.system_calls, timed.cost.cache_misses] = per_batch(counts, batches);
        [timed.bare_cost.system_calls, timed.bare_cost.cache_misses] = per_batch(bare_counts, bare_batches);
        Ok(timed)
    }
}

/// Returns the application's measurement and the number of replayed batches.
fn run_both(
    running: &mut Running<'_>,
    rate: u32,
    bare: &BareCluster,
    recording: &Recording,
    duration: Duration,
) -> Result<(Measurement, u64), Failure> {
    let schedule = running.begin(rate, duration, 0.0, None)?;
    let bare_batches = bare.replay(recording, duration)?;
    Ok((running.finish(schedule)?, bare_batches))
}
