//! Ten thousand partitions on a server of its own: how soon they are usable, what small batches to all of them cost, what memory
//! they take, how long the server needs to serve them again after a stop and after a kill, and what it does when nobody asks.

use std::time::{Duration, Instant};

use super::now_ms;
use crate::failure::{Failure, Within};
use crate::leg::{Leg, Measurement};
use crate::meter::{self, Meter};
use crate::raw::connection::Connection;
use crate::raw::produce::{Acks, ProduceFrames, Turns, batch};
use crate::raw::topics;
use crate::servers::{Ending, Server};
use crate::{floors, machine, verify};

const TOPIC: &str = "many";
/// Partitions of one request.
const PER_REQUEST: i32 = 100;
const VALUE_BYTES: usize = 100;
const DEPTH: usize = 5;
/// So long after its start a server writes down the high watermarks that it has recovered; it is at rest after that.
const FIRST_CHECKPOINT: Duration = Duration::from_secs(5);

/// A topic with so many partitions.
pub fn run(leg: &Leg<'_>, partitions: i32) -> Result<Measurement, Failure> {
    let mut server = Server::start(leg.program, leg.scratch.place("many")?)?;
    let mut connection = Connection::open(server.address())?;
    let begin = Instant::now();
    topics::order(&mut connection, TOPIC, partitions, &[])?;
    topics::await_leaders(&mut connection, TOPIC, partitions)?;
    let usable = begin.elapsed();

    let batch = batch(VALUE_BYTES, 0, now_ms())?;
    let frames = (0..partitions)
        .step_by(PER_REQUEST as usize)
        .map(|first| ProduceFrames::to(TOPIC, first..(first + PER_REQUEST).min(partitions), &batch, Acks::Leader, 1));
    let mut turns = Turns::new(frames.collect::<Result<_, _>>()?, DEPTH);
    // Once to each, so that its files are made before the clock runs.
    write_to_each(&mut turns, &mut connection)?;

    let meter = Meter::start(server.pid(), Some(leg.server.pid()))?;
    let deadline = Instant::now() + leg.duration;
    let mut rounds = 0;
    while rounds == 0 || Instant::now() < deadline {
        for _ in 0..turns.len() {
            turns.send(&mut connection)?;
        }
        rounds += 1;
    }
    turns.finish(&mut connection)?;
    let usage = meter.stop()?;
    let resident_bytes = machine::resident_bytes(server.pid())?;

    let restart = ready_again(&mut server, Ending::Clean, partitions)?;
    // So that the kill finds records in every log that no checkpoint knows.
    write_to_each(&mut turns, &mut Connection::open(server.address())?)?;
    let recovery = ready_again(&mut server, Ending::Killed, partitions)?;
    std::thread::sleep(FIRST_CHECKPOINT);
    let idle_cpu_seconds = meter::idle_cpu_seconds(server.pid())?;
    let mut connection = Connection::open(server.address())?;
    for partition in 0..partitions {
        verify::partition(&mut connection, TOPIC, partition, rounds + 2).within("verification")?;
    }
    let bare = floors::appends_per_second(&leg.scratch.directory().join("files"), partitions as usize, &batch);
    Ok(Measurement {
        bare_appends_per_second: bare.within("measuring bare appends")?,
        requests: rounds * turns.len() as u64,
        records: rounds * partitions as u64,
        bytes: rounds * partitions as u64 * batch.len() as u64,
        usable_seconds: usable.as_secs_f64(),
        restart_seconds: restart,
        recovery_seconds: recovery,
        idle_cpu_seconds,
        resident_bytes,
        ..Measurement::of(usage)
    })
}

fn write_to_each(turns: &mut Turns, connection: &mut Connection) -> Result<(), Failure> {
    for _ in 0..turns.len() {
        turns.send(connection)?;
    }
    turns.finish(connection)
}

/// From exec until every partition can be read.
fn ready_again(server: &mut Server, ending: Ending, partitions: i32) -> Result<f64, Failure> {
    let begun = server.restart(ending)?;
    let mut connection = Connection::open(server.address())?;
    topics::await_leaders(&mut connection, TOPIC, partitions)?;
    Ok(begun.elapsed().as_secs_f64())
}
