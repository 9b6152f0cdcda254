//! One long schedule of the application, while retention deletes segments and a third consumer lags.
//!
//! That consumer pauses for four minutes, or for less in a short run. Then the leaders' logs are fsynced and evicted
//! from the page cache, and it reads what it has missed as fast as it can.
//!
//! The brokers check retention every five minutes, so a replica keeps at most eleven minutes and a segment. That is
//! about 9 GB on all nodes, whatever the length of the run. A run of less than ten minutes may delete nothing.

use std::thread;
use std::time::{Duration, Instant};

use super::topic_reader::TopicReader;
use super::{Application, Running, TOPIC_SETTINGS};
use crate::failure::Failure;
use crate::leg::Measurement;
use crate::{machine, pages};

/// The topic's settings. The retention exceeds [`MAX_LAG`], so that the lagging consumer misses no record.
pub const SETTINGS: [(&str, &str); 3] = [TOPIC_SETTINGS[0], ("segment.bytes", "67108864"), ("retention.ms", "360000")];

/// The load lasts this many timed runs, which is half an hour with `--seconds 20`.
const TIMED_RUNS: u32 = 90;
const INTERVAL: Duration = Duration::from_secs(10);
const MIN_INTERVALS: u32 = 12;
const MAX_LAG: Duration = Duration::from_secs(240);
/// The run fails if retention deletes nothing for this long, before the disk fills.
const RETENTION_TIMEOUT: Duration = Duration::from_secs(14 * 60);

/// Measures one round.
pub fn run(running: &mut Running<'_>, load: Application) -> Result<Measurement, Failure> {
    let leg = running.leg;
    let duration = leg.duration * TIMED_RUNS;
    let intervals = (duration.div_duration_f64(INTERVAL).round() as u32).max(MIN_INTERVALS);
    let disk_read_bytes = || leg.cluster.pids().into_iter().map(machine::disk_read_bytes).sum::<Result<u64, _>>();
    let mut reader = TopicReader::at_end(leg, load.partitions)?;
    let deleted_before = reader.deleted_records()?;
    let disk_bytes_before = disk_read_bytes()?;

    let schedule = running.begin(load.rate, duration, 0.0, Some(intervals))?;
    let begin = Instant::now();
    let mut catch_ups = Vec::new();
    let mut bytes = 0;
    let mut reading = Duration::ZERO;
    for due in catch_up_times(duration) {
        thread::sleep(due.saturating_sub(begin.elapsed()));
        let start = begin.elapsed().as_secs_f64();
        reader.directories().try_for_each(|directory| pages::evict(&directory))?;

        let evicted = Instant::now();
        let read = reader.catch_up(|_, _| ())?;
        reading += evicted.elapsed();
        bytes += read.bytes;
        let end = begin.elapsed().as_secs_f64();
        catch_ups.push(start..end);
        eprintln!("  caught up on {} MB from {start:.1} s to {end:.1} s", read.bytes / 1_000_000);

        if read.records == 0 {
            return Err(running.program.failure("has stopped producing"));
        }
        if due > RETENTION_TIMEOUT && reader.deleted_records()? == deleted_before {
            return Err(Failure::new("retention has deleted no segment"));
        }
    }

    let mut measurement = running.finish(schedule)?;
    measurement.timeline.catch_ups = catch_ups.leak();
    Ok(Measurement {
        read_rate: bytes as f64 / reading.as_secs_f64(),
        // Readahead can exceed what was requested.
        cold_share: ((disk_read_bytes()? - disk_bytes_before) as f64 / bytes as f64).min(1.0),
        deleted_records: reader.deleted_records()? - deleted_before,
        ..measurement
    })
}

/// At least three times, and none so late that the catch-up would outlast the load.
fn catch_up_times(duration: Duration) -> impl Iterator<Item = Duration> {
    let lag = MAX_LAG.min(duration / 4);
    (1..).map(move |number| lag * number).take_while(move |&due| due + lag / 4 < duration)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consumer_catches_up_in_short_and_long_runs_and_never_lags_past_retention() {
        let times = |seconds| catch_up_times(Duration::from_secs(seconds)).map(|it| it.as_secs()).collect::<Vec<_>>();
        assert_eq!(times(12), [3, 6, 9]);
        assert_eq!(times(1800), [240, 480, 720, 960, 1200, 1440, 1680]);
        assert!(MAX_LAG.as_millis() < SETTINGS[2].1.parse().unwrap());
    }
}
