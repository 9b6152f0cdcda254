//! Consumers that repeatedly read recent records from the page cache, or one consumer that reads them once from disk.

use std::thread;
use std::time::{Duration, Instant};

use super::produce::{Limit, Load, Shape};
use crate::failure::{Failure, Within};
use crate::leg::{Leg, Measurement};
use crate::pages;
use crate::raw::connection::Connection;
use crate::raw::fetch::FetchFrame;
use crate::verify;

/// The bytes that are written first. They stay in memory on any machine that can run both servers.
const STORED_BYTES: u64 = 1_000_000_000;
/// The maximum bytes of a fetch.
const FETCH_BYTES: i32 = 1 << 20;
/// The timeout for writing the records.
const WRITE_LIMIT: Duration = Duration::from_secs(60);

/// The consumers of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readers {
    /// This many consumers read from memory, each on its own connection.
    Cached(usize),
    /// One consumer reads once from disk.
    Cold,
}

/// Fetches of 1 MB, one in flight, from batches of this size.
pub fn run(leg: &Leg<'_>, batch_bytes: usize, readers: Readers) -> Result<Measurement, Failure> {
    leg.with_topic(1, |topic| {
        let mut connection = leg.connect()?;
        let shape = Shape { value_bytes: 1024, batch_bytes, partitions: 1, depth: 5 };
        let limit = Limit { duration: WRITE_LIMIT, bytes: STORED_BYTES };
        let stored = Load::prepare(topic, &shape)?.run(&mut connection, limit)?;
        let end = i64::try_from(stored.records_per_partition).unwrap_or(i64::MAX);
        verify::partition(&mut connection, topic, 0, stored.records_per_partition).within("verification")?;
        if readers == Readers::Cold {
            pages::evict(&leg.server.data().join(format!("{topic}-0")))?;
        }
        let meter = leg.meter()?;
        let read = match readers {
            Readers::Cached(1) => read_around(&mut connection, topic, end, leg.duration)?,
            Readers::Cached(count) => read_by_many(leg, topic, end, count)?,
            Readers::Cold => read_around(&mut connection, topic, end, Duration::ZERO)?,
        };
        let usage = meter.stop()?;
        Ok(Measurement { written_bytes: stored.bytes, ..read.measurement(Measurement::of(usage)) })
    })
}

#[derive(Default)]
struct Read {
    requests: u64,
    records: u64,
    bytes: u64,
}

impl Read {
    fn measurement(&self, cost: Measurement) -> Measurement {
        Measurement { requests: self.requests, records: self.records, bytes: self.bytes, ..cost }
    }
}

fn read_by_many(leg: &Leg<'_>, topic: &str, end: i64, count: usize) -> Result<Read, Failure> {
    let mut connections = (0..count).map(|_| leg.connect()).collect::<Result<Vec<_>, _>>()?;
    let duration = leg.duration;
    thread::scope(|scope| {
        let reading = connections.iter_mut().map(|it| scope.spawn(move || read_around(it, topic, end, duration)));
        let reading: Vec<_> = reading.collect();
        let mut sum = Read::default();
        for it in reading {
            let read = it.join().map_err(|_| Failure::new("a reader panicked"))??;
            sum = Read {
                requests: sum.requests + read.requests,
                records: sum.records + read.records,
                bytes: sum.bytes + read.bytes,
            };
        }
        Ok(sum)
    })
}

/// Reads from 0 to the end again and again, at least once. Offsets must be dense; the checksums were verified before.
fn read_around(connection: &mut Connection, topic: &str, end: i64, duration: Duration) -> Result<Read, Failure> {
    let mut fetch = FetchFrame::new(topic, 0, FETCH_BYTES)?;
    let deadline = Instant::now() + duration;
    let mut read = Read::default();
    let mut next = 0;
    let mut is_through = false;
    while !is_through || Instant::now() < deadline {
        let asked = next;
        let fetched = fetch.ask(connection, asked)?;
        for batch in fetched.batches() {
            let batch = batch?;
            if batch.base_offset() != next {
                return Err(Failure::new(format!("offset {next} was expected, {} came", batch.base_offset())));
            }
            next = batch.next_offset();
            read.bytes += batch.bytes().len() as u64;
        }
        if next == asked {
            return Err(Failure::new(format!("nothing came from offset {asked} on, {end} was stored")));
        }
        read.requests += 1;
        read.records += (next - asked) as u64;
        if next >= end {
            (next, is_through) = (0, true);
        }
    }
    Ok(read)
}
