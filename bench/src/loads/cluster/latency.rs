//! Acknowledgement latency at a fixed rate, counted from the time at which each record was due.
//!
//! One request is in flight. Records that become due meanwhile go into the next batch, as with a producer that has
//! `linger.ms=0`. A broker that needs more than one period for a request therefore builds no growing queue.

use std::thread;
use std::time::{Duration, Instant};

use super::Leg;
use crate::failure::{Failure, Within};
use crate::floors::quantile;
use crate::leg::{Latency, Measurement};
use crate::loads::now_ms;
use crate::raw::produce::{Acks, ProduceFrames, batch_of};
use crate::servers::cluster::NODE_IDS;
use crate::{machine, verify};

const VALUE_BYTES: usize = 1024;
/// The default `batch.size` holds this many records.
const MAX_BATCH_RECORDS: usize = 15;
/// These records are sent before the measurement, so that every replica has its files.
const PRIMING_RECORDS: u64 = 100;
/// The sender spins for this long before a record is due, because a timer fires late.
const SPIN: Duration = Duration::from_micros(80);

/// Runs the load on the leg's topic, which the first node leads.
pub fn run(leg: &Leg<'_>, records_per_second: u32, duration: Duration) -> Result<Measurement, Failure> {
    let mut connection = leg.cluster.connect(NODE_IDS[0])?;
    let request =
        |records| ProduceFrames::to(&leg.topic, 0..1, &batch_of(records, VALUE_BYTES, now_ms())?, Acks::All, 1);
    let mut requests = (1..=MAX_BATCH_RECORDS).map(request).collect::<Result<Vec<_>, _>>()?;
    let mut produce = |records: usize| {
        requests[records - 1].send(&mut connection, 1)?;
        requests[records - 1].take_answer(&mut connection)
    };
    (0..PRIMING_RECORDS).try_for_each(|_| produce(1))?;

    machine::sharpen_timer();
    let period = Duration::from_secs(1) / records_per_second;
    let total = duration.div_duration_f64(period) as usize;
    let mut waits = Vec::with_capacity(total);
    let meter = leg.meter()?;
    let begin = Instant::now();
    let due = |number: usize| begin + period * number as u32;
    while waits.len() < total {
        let first = waits.len();
        let now = sleep_until(due(first));
        let count = (first..total).take(MAX_BATCH_RECORDS).take_while(|&number| due(number) <= now).count();
        produce(count)?;
        let acknowledged = Instant::now();
        waits.extend((first..first + count).map(|number| acknowledged - due(number)));
    }
    let usage = meter.stop()?;

    verify::partition(&mut connection, &leg.topic, 0, PRIMING_RECORDS + total as u64).within("verification")?;
    waits.sort_unstable();
    let at = |share| quantile(&waits, share);
    let latency = Latency { p50_us: at(0.5), p99_us: at(0.99), p999_us: at(0.999) };
    Ok(Measurement { records: total as u64, latency, ..Measurement::of(usage) })
}

/// Returns the current time, which is not before `moment`.
pub(super) fn sleep_until(moment: Instant) -> Instant {
    thread::sleep(moment.saturating_duration_since(Instant::now() + SPIN));
    while Instant::now() < moment {
        std::hint::spin_loop();
    }
    Instant::now()
}
