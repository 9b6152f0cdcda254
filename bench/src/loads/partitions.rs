//! Ten thousand partitions on a server of their own. Measures the time until they are usable, the cost of small batches
//! to all of them, their memory, the restart time after a stop and after a kill, and the idle CPU time.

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
/// This long after its start, a server checkpoints the recovered high watermarks. It is idle afterwards.
const FIRST_CHECKPOINT: Duration = Duration::from_secs(5);

/// Uses a topic with this many partitions.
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
    // Write once to each partition, so that its files exist before the measurement.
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
    // This gives every log records above its checkpoint at the time of the kill.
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
