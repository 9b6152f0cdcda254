//! Compaction: the load fills a topic, turns compaction on, and measures the time until the cleaner has finished.
//!
//! It uses a server of its own, whose cleaner looks for work continuously. The first topic is the warm-up, and the
//! second is measured.

use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use batch::BatchBuilder;
use bytes::Bytes;

use super::now_ms;
use crate::failure::{Failure, Within};
use crate::leg::{Leg, Measurement};
use crate::meter::Meter;
use crate::raw::connection::Connection;
use crate::raw::fetch::FetchFrame;
use crate::raw::produce::{Acks, ProduceFrames, Turns};
use crate::raw::topics;
use crate::servers::Server;

const SETTINGS: &str = "log.cleaner.backoff.ms=50\nlog.cleaner.threads=1\n";
const CHECKPOINT: &str = "cleaner-offset-checkpoint";
const SEGMENT_BYTES: &str = "104857600";
const BATCH_BYTES: usize = 1_000_000;
const PAUSE: Duration = Duration::from_millis(5);
const LIMIT: Duration = Duration::from_secs(180);

/// What is written.
#[derive(Clone, Copy, Debug)]
pub struct Content {
    /// Bytes of a record's value.
    pub value_bytes: usize,
    /// Different keys.
    pub keys: u32,
    /// How often each key is written.
    pub versions: u32,
}

/// Writes and compacts twice; the second time counts.
pub fn run(leg: &Leg<'_>, content: &Content) -> Result<Measurement, Failure> {
    let server = Server::start_with(leg.program, leg.scratch.place("compaction")?, SETTINGS)?;
    let mut connection = Connection::open(server.address())?;
    compact(leg, &server, &mut connection, "warm-up", content)?;
    compact(leg, &server, &mut connection, "measured", content)
}

fn compact(
    leg: &Leg<'_>,
    server: &Server,
    connection: &mut Connection,
    topic: &str,
    content: &Content,
) -> Result<Measurement, Failure> {
    topics::order(connection, topic, 1, &[("segment.bytes", SEGMENT_BYTES), ("min.cleanable.dirty.ratio", "0")])?;
    topics::await_leaders(connection, topic, 1)?;
    let bytes = write(connection, topic, content)?;
    let meter = Meter::start(server.pid(), Some(leg.server.pid()))?;
    topics::set(connection, topic, "cleanup.policy", "compact")?;
    let end = i64::from(content.keys) * i64::from(content.versions);
    let cleaned = await_cleaner(&server.data().join(CHECKPOINT), topic)?;
    let usage = meter.stop()?;
    let left = count(connection, topic, end)?;
    // Every key must remain, and so must all records after the cleaned range.
    let expected = i64::from(content.keys) + (end - cleaned);
    if left < i64::from(content.keys) || left > expected {
        return Err(Failure::new(format!("{left} records are left, at most {expected} were expected")));
    }
    let share = cleaned as f64 / end as f64;
    Ok(Measurement {
        records: cleaned as u64,
        bytes: (bytes as f64 * share) as u64,
        written_bytes: 2 * bytes,
        ..Measurement::of(usage)
    })
}

/// Writes every key in turn, once for each version. Returns the bytes of the batches.
fn write(connection: &mut Connection, topic: &str, content: &Content) -> Result<u64, Failure> {
    let batches = batches(content)?;
    let bytes: u64 = batches.iter().map(|batch| batch.len() as u64).sum();
    let frames = batches.iter().map(|batch| ProduceFrames::to(topic, 0..1, batch, Acks::Leader, 1));
    let mut turns = Turns::new(frames.collect::<Result<_, _>>()?, 5);
    for _ in 0..content.versions as usize * turns.len() {
        turns.send(connection)?;
    }
    turns.finish(connection)?;
    Ok(bytes * u64::from(content.versions))
}

fn batches(content: &Content) -> Result<Vec<Bytes>, Failure> {
    let value = vec![b'v'; content.value_bytes];
    let mut batches = Vec::new();
    let mut builder = BatchBuilder::new(0);
    for key in 0..content.keys {
        builder.append(now_ms(), Some(format!("key-{key:08}").as_bytes()), Some(&value), &[]);
        if builder.size() + content.value_bytes + 32 > BATCH_BYTES || key + 1 == content.keys {
            batches.push(std::mem::replace(&mut builder, BatchBuilder::new(0)).build()?);
        }
    }
    Ok(batches)
}

/// Waits until the cleaner has written its checkpoint, which it does when it has finished.
fn await_cleaner(checkpoint: &Path, topic: &str) -> Result<i64, Failure> {
    let deadline = Instant::now() + LIMIT;
    loop {
        let text = fs::read_to_string(checkpoint).unwrap_or_default();
        let offset = text.lines().find_map(|line| line.strip_prefix(topic)?.trim().strip_prefix("0 ")?.parse().ok());
        match offset {
            Some(offset) if offset > 0 => return Ok(offset),
            _ if Instant::now() > deadline => return Err(Failure::new(format!("{topic} has not been cleaned"))),
            _ => thread::sleep(PAUSE),
        }
    }
}

/// Reads the topic to its end, checks every batch, and counts the records.
fn count(connection: &mut Connection, topic: &str, end: i64) -> Result<i64, Failure> {
    let mut fetch = FetchFrame::new(topic, 0, 4 << 20)?;
    let (mut next, mut records) = (0, 0);
    while next < end {
        let asked = next;
        for batch in fetch.ask(connection, asked)?.batches() {
            let batch = batch?;
            batch.check_crc().within("reading back")?;
            if batch.base_offset() < next {
                return Err(Failure::new(format!("offset {} comes after {}", batch.base_offset(), next - 1)));
            }
            next = batch.next_offset();
            records += i64::from(batch.count());
        }
        if next == asked {
            return Err(Failure::new(format!("nothing comes from offset {asked} on, {end} were written")));
        }
    }
    Ok(records)
}
