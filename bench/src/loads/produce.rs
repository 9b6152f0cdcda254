//! One connection that keeps a fixed number of Produce requests in flight.

use std::path::Path;
use std::time::{Duration, Instant};

use super::now_ms;
use crate::failure::{Failure, Within};
use crate::floors::produce_server;
use crate::leg::{Leg, Measurement};
use crate::raw::connection::Connection;
use crate::raw::produce::{Acks, ProduceFrames, batch};
use crate::verify;
use crate::{machine, pages};

/// The timeout for the first requests of a topic.
const PRIME_LIMIT: Duration = Duration::from_secs(60);

/// What the requests look like.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// Bytes of a record's value.
    pub value_bytes: usize,
    /// A batch is filled up to this; with 0 it holds one record.
    pub batch_bytes: usize,
    /// A request has a batch for each of these.
    pub partitions: i32,
    /// Requests in flight.
    pub depth: usize,
}

/// When a load ends: at the first of the two.
#[derive(Clone, Copy, Debug)]
pub struct Limit {
    /// The maximum duration.
    pub duration: Duration,
    /// The maximum bytes of batches.
    pub bytes: u64,
}

/// What a load has sent, all of it acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sent {
    /// Requests.
    pub requests: u64,
    /// Records in each partition.
    pub records_per_partition: u64,
    /// Bytes of all batches.
    pub bytes: u64,
}

/// Produces for as long as the leg lasts, then reads everything back.
pub fn run(leg: &Leg<'_>, shape: &Shape) -> Result<Measurement, Failure> {
    leg.with_topic(shape.partitions, |topic| {
        let mut connection = leg.connect()?;
        let limit = Limit { duration: leg.duration, bytes: pages::MOST };
        let mut load = Load::prepare(topic, shape)?;
        let primed = load.prime(&mut connection)?;
        if shape.batch_bytes > 0 {
            load.hold_pages(leg, limit)?;
        }
        let meter = leg.meter()?;
        let sent = load.run(&mut connection, limit)?;
        let usage = meter.stop()?;
        let records = primed.records_per_partition + sent.records_per_partition;
        for partition in 0..shape.partitions {
            verify::partition(&mut connection, topic, partition, records).within("verification")?;
        }
        Ok(Measurement {
            requests: sent.requests,
            records: sent.records_per_partition * shape.partitions as u64,
            bytes: sent.bytes,
            written_bytes: primed.bytes + sent.bytes,
            resident_bytes: machine::resident_bytes(leg.server.pid())?,
            ..Measurement::of(usage)
        })
    })
}

/// The same, followed by the same requests to a bare server, whose rate is in records.
pub fn run_beside_floor(leg: &Leg<'_>, shape: &Shape) -> Result<Measurement, Failure> {
    let measurement = run(leg, shape)?;
    Ok(Measurement { bare_rate: bare_rate(leg.scratch.directory(), shape, 1, leg.duration)?, ..measurement })
}

/// The records per second of a bare server with this many replicas.
pub fn bare_rate(directory: &Path, shape: &Shape, replicas: usize, duration: Duration) -> Result<f64, Failure> {
    let mut load = Load::prepare("bare", shape)?;
    let batch_bytes = load.request_bytes as usize / shape.partitions as usize;
    let address = produce_server::start(directory, "bare", shape.partitions, batch_bytes, replicas)?;
    let mut connection = Connection::open(address)?;
    load.prime(&mut connection)?;
    pages::back(directory, pages::LEAST)?;
    let begin = Instant::now();
    let sent = load.run(&mut connection, Limit { duration, bytes: pages::LEAST / replicas as u64 })?;
    let records = sent.records_per_partition * shape.partitions as u64;
    Ok(records as f64 / begin.elapsed().as_secs_f64())
}

/// Frames that are ready, so that nothing is encoded while the clock runs.
pub struct Load {
    frames: ProduceFrames,
    depth: usize,
    request_bytes: u64,
    records_per_batch: u64,
    replicas: u64,
    ballast: Option<pages::Ballast>,
}

impl Load {
    /// Encodes the request.
    pub fn prepare(topic: &str, shape: &Shape) -> Result<Load, Failure> {
        Load::new(topic, shape, Acks::Leader, 1)
    }

    /// Encodes the request with `acks=all`, for a topic with this many replicas.
    pub fn replicated(topic: &str, shape: &Shape, replicas: u64) -> Result<Load, Failure> {
        Load::new(topic, shape, Acks::All, replicas)
    }

    fn new(topic: &str, shape: &Shape, acks: Acks, replicas: u64) -> Result<Load, Failure> {
        let batch = batch(shape.value_bytes, shape.batch_bytes, now_ms())?;
        let records = batch::BatchView::parse(&batch)?.count();
        Ok(Load {
            frames: ProduceFrames::to(topic, 0..shape.partitions, &batch, acks, shape.depth)?,
            depth: shape.depth,
            request_bytes: (batch.len() * shape.partitions as usize) as u64,
            records_per_batch: records as u64,
            replicas,
            ballast: None,
        })
    }

    /// Keeps the pages backed that the server will need up to this limit.
    pub fn hold_pages(&mut self, leg: &Leg<'_>, limit: Limit) -> Result<(), Failure> {
        self.use_ballast(leg.ballast(limit.bytes)?);
        Ok(())
    }

    /// Frees these pages as the replicas write.
    pub fn use_ballast(&mut self, ballast: pages::Ballast) {
        self.ballast = Some(ballast);
    }

    /// Sends two full windows of requests, so that the topic's files are created and mapped before the measurement. A
    /// real partition pays that cost once in years, and a leg lasts seconds.
    pub fn prime(&mut self, connection: &mut Connection) -> Result<Sent, Failure> {
        let bytes = self.request_bytes * self.depth as u64 * 2;
        self.run(connection, Limit { duration: PRIME_LIMIT, bytes })
    }

    /// Sends until the limit and waits for the last response.
    pub fn run(&mut self, connection: &mut Connection, limit: Limit) -> Result<Sent, Failure> {
        let deadline = Instant::now() + limit.duration;
        let most = limit.bytes / self.request_bytes;
        let (mut sent, mut answered) = (0, 0);
        loop {
            if sent < most && Instant::now() < deadline {
                let room = (self.depth as u64 - (sent - answered)).min(most - sent);
                if let Some(ballast) = &self.ballast {
                    ballast.make_room_for(room * self.request_bytes * self.replicas).within("freeing pages")?;
                }
                self.frames.send(connection, room as usize)?;
                sent += room;
            } else if sent == answered {
                break;
            }
            answered += self.frames.take_answers(connection)?;
        }
        Ok(Sent {
            requests: answered,
            records_per_partition: answered * self.records_per_batch,
            bytes: answered * self.request_bytes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bare_server_responds_to_every_pipelined_request() {
        let shape = Shape { value_bytes: 100, batch_bytes: 0, partitions: 3, depth: 5 };
        let mut load = Load::prepare("bare", &shape).unwrap();
        let directory = std::env::temp_dir().join(format!("bench-bare-{}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        for replicas in [1, 3] {
            let address = produce_server::start(&directory, "bare", 3, load.request_bytes as usize / 3, replicas);
            assert_eq!(load.prime(&mut Connection::open(address.unwrap()).unwrap()).unwrap().requests, 10);
        }
        std::fs::remove_dir(directory).unwrap();
    }
}
