//! An application's load: an idempotent producer of keyed 1 KB JSON with `acks=all`, and two consumer groups.
//!
//! The programs are in `bench/producers`. For each input line `RATE COUNT`, a program sends that many records on a fixed
//! schedule. It prints `done` when both groups have read them. It then checks that each group read each record once, and
//! prints the p50 and p99 in microseconds from a record's scheduled time to its consumption.

use super::many_partitions::replicas;
use super::producers::{Client, Producer};
use super::{Leg, TOPIC_SETTINGS};
use crate::failure::Failure;
use crate::leg::{Latency, Measurement};
use crate::raw::topics;
use crate::servers::cluster::NODE_IDS;

/// A rate is sustained if its p99 stays below this.
const MAX_P99_US: f64 = 100_000.0;
/// The search gives up below this rate.
const MIN_RATE: u32 = 50;
const MAX_WARM_UP_RUNS: usize = 12;

/// The shape of the load.
#[derive(Clone, Copy, Debug)]
pub struct Application {
    /// The client library.
    pub client: Client,
    /// The topic's partitions.
    pub partitions: i32,
    /// The producer's `compression.type` and `linger.ms`.
    pub batching: (&'static str, u32),
    /// Records per second.
    pub rate: u32,
    /// Searches for the highest sustained rate, starting at `rate`.
    pub searches: bool,
}

/// Warms the cluster and the client up on the load, and then measures it.
pub fn run(leg: &Leg<'_>, load: Application) -> Result<Measurement, Failure> {
    let placement: Vec<_> =
        (0..load.partitions).zip(NODE_IDS.iter().cycle()).map(|(number, id)| replicas(*id, number)).collect();
    topics::create_placed(&mut leg.cluster.connect(NODE_IDS[0])?, &leg.topic, &placement, &TOPIC_SETTINGS)?;
    leg.await_full_isr()?;
    let arguments = [
        leg.cluster.bootstrap_servers(),
        leg.topic.clone(),
        "enable.idempotence=true".to_owned(),
        format!("compression.type={}", load.batching.0),
        format!("linger.ms={}", load.batching.1),
    ];
    let mut program = leg.programs()?.start_application(load.client, &arguments, leg.scratch.directory())?;
    let mut at_rate = |rate| timed_run(leg, &mut program, rate);
    let result = warm_up(&mut || at_rate(load.rate))
        .and_then(|()| if load.searches { search(load.rate, &mut at_rate) } else { at_rate(load.rate) });
    drop(program);
    leg.delete_topic(true).and(result)
}

fn timed_run(leg: &Leg<'_>, program: &mut Producer, rate: u32) -> Result<Measurement, Failure> {
    let (seconds, meter) = (leg.duration.as_secs_f64(), leg.meter()?);
    let records = (f64::from(rate) * seconds) as u64;
    program.write_line(&format!("{rate} {records}"))?;
    program.next_line()?;
    let (usage, line) = (meter.stop()?, program.next_line()?);
    let quantiles = line.split_once(' ').and_then(|(p50, p99)| p50.parse().ok().zip(p99.parse().ok()));
    let (p50_us, p99_us) = quantiles.ok_or_else(|| Failure::new(format!("the application printed '{line}'")))?;
    Ok(Measurement {
        seconds,
        records,
        latency: Latency { p50_us, p99_us, ..Latency::default() },
        ..Measurement::of(usage)
    })
}

/// Repeats a run until two in a row lower neither the CPU time nor the median latency by a tenth.
fn warm_up(run: &mut dyn FnMut() -> Result<Measurement, Failure>) -> Result<(), Failure> {
    let (mut best, mut steady) = ((f64::MAX, f64::MAX), 0);
    for _ in 0..MAX_WARM_UP_RUNS {
        let (cpu, p50) = run().map(|it| (it.broker_cpu_seconds, it.latency.p50_us))?;
        steady = if cpu < 0.9 * best.0 || p50 < 0.9 * best.1 { 0 } else { steady + 1 };
        best = (best.0.min(cpu), best.1.min(p50));
        if steady == 2 {
            break;
        }
    }
    Ok(())
}

/// The run at the highest sustained rate, to within an eighth. A rate gets two attempts.
fn search(mut rate: u32, run: &mut dyn FnMut(u32) -> Result<Measurement, Failure>) -> Result<Measurement, Failure> {
    let (mut best, mut sustained, mut failed) = (None, 0, u32::MAX);
    while rate >= MIN_RATE && failed - sustained > sustained / 8 {
        let mut attempts = (0..2).map(|_| run(rate));
        match attempts.find(|it| !matches!(it, Ok(it) if it.latency.p99_us >= MAX_P99_US)).transpose()? {
            Some(measurement) => (best, sustained) = (Some(measurement), rate),
            None => failed = rate,
        }
        rate = sustained.midpoint(failed).min(rate.saturating_mul(2));
    }
    best.ok_or_else(|| Failure::new(format!("the p99 exceeds 100 ms even at {failed} records a second")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_ends_just_below_the_limit() {
        for limit in [10, 300, 2_000, 77_000] {
            let found = search(2_000, &mut |rate| {
                let latency = Latency { p99_us: if rate > limit { MAX_P99_US } else { 1.0 }, ..Latency::default() };
                Ok(Measurement { records: rate.into(), latency, ..Measurement::default() })
            });
            assert_eq!(found.is_ok_and(|it| (limit * 7 / 8..=limit).contains(&(it.records as u32))), limit > MIN_RATE);
        }
    }
}
