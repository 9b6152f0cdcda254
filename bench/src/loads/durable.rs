//! Acknowledgements that survive a power cut: `acks=all` from a server that fsyncs before it responds.
//!
//! The load starts its own servers: Kafka with `log.flush.interval.messages=1`, and Vltava with its default. The same
//! leg also measures the disk: the time of a small append and its `fdatasync`.

use std::thread;
use std::time::{Duration, Instant};

use super::now_ms;
use crate::failure::{Failure, Within};
use crate::floors::{self, quantile};
use crate::leg::{Latency, Leg, Measurement};
use crate::meter::Meter;
use crate::pages::{self, Ballast};
use crate::raw::connection::Connection;
use crate::raw::produce::{Acks, ProduceFrames, batch};
use crate::raw::topics;
use crate::servers::{Program, Server};
use crate::verify;

const BATCH_BYTES: usize = 16_384;
const VALUE_BYTES: usize = 1024;
/// The warm-up time of a new server.
const WARM_UP: Duration = Duration::from_secs(5);

/// Uses this many connections to one partition, each with one request in flight.
pub fn run(leg: &Leg<'_>, connections: usize) -> Result<Measurement, Failure> {
    let settings = match leg.program {
        Program::Kafka(_) => "log.flush.interval.messages=1\n",
        Program::Vltava(_) => "vltava.durability=replicated-or-synced\n",
    };
    let place = leg.scratch.place("durable")?;
    let scratch = place.directory.join("syncs");
    let server = Server::start_with(leg.program, place, settings)?;
    let mut connection = Connection::open(server.address())?;
    topics::create(&mut connection, "durable", 1)?;
    let ballast = leg.ballast(pages::MOST)?;
    let warm = load(&server, &ballast, connections, WARM_UP.min(leg.duration * 2))?;
    let meter = Meter::start(server.pid(), Some(leg.server.pid()))?;
    let mut times = load(&server, &ballast, connections, leg.duration)?;
    let usage = meter.stop()?;
    let records = (warm.len() + times.len()) as u64 * records_per_batch()?;
    verify::partition(&mut connection, "durable", 0, records).within("verification")?;
    times.sort_unstable();
    Ok(Measurement {
        requests: times.len() as u64,
        records: times.len() as u64 * records_per_batch()?,
        bytes: (times.len() * BATCH_BYTES) as u64,
        latency: Latency {
            p50_us: quantile(&times, 0.5),
            p99_us: quantile(&times, 0.99),
            p999_us: quantile(&times, 0.999),
        },
        sync_us: floors::sync_us(&scratch, BATCH_BYTES).within("measuring the disk")?,
        bare_server_us: floors::syncing_server_us(&scratch, BATCH_BYTES).within("measuring a bare server")?,
        ..Measurement::of(usage)
    })
}

/// The time of every acknowledgement.
fn load(server: &Server, ballast: &Ballast, connections: usize, duration: Duration) -> Result<Vec<Duration>, Failure> {
    let deadline = Instant::now() + duration;
    let produce = || {
        let mut connection = Connection::open(server.address())?;
        let batch = batch(VALUE_BYTES, BATCH_BYTES, now_ms())?;
        let mut frames = ProduceFrames::to("durable", 0..1, &batch, Acks::All, 1)?;
        let mut times = Vec::new();
        while Instant::now() < deadline {
            ballast.make_room_for(BATCH_BYTES as u64).within("freeing pages")?;
            let sent = Instant::now();
            frames.send(&mut connection, 1)?;
            frames.take_answer(&mut connection)?;
            times.push(sent.elapsed());
        }
        Ok::<_, Failure>(times)
    };
    thread::scope(|scope| {
        let running: Vec<_> = (0..connections).map(|_| scope.spawn(produce)).collect();
        let mut all = Vec::new();
        for it in running {
            all.extend(it.join().map_err(|_| Failure::new("a producer panicked"))??);
        }
        Ok(all)
    })
}

fn records_per_batch() -> Result<u64, Failure> {
    let batch = batch(VALUE_BYTES, BATCH_BYTES, 0)?;
    Ok(batch::BatchView::parse(&batch)?.count() as u64)
}
