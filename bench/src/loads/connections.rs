//! Many connections: the load opens them one by one, repeatedly sends a request on all at once, and then leaves them
//! idle.

use std::time::Instant;

use crate::failure::{Failure, Within};
use crate::leg::{Leg, Measurement};
use crate::raw::connection::Connection;
use crate::{floors, machine, meter};

/// Opens this many connections and sends ApiVersions on each, for as long as the leg lasts.
pub fn run(leg: &Leg<'_>, count: usize) -> Result<Measurement, Failure> {
    // Run this first, because it also grows this process's file table, which is slow and not the server's cost.
    let bare_opened_seconds = floors::connect_seconds(count).within("measuring a bare port")?;
    let mut connections = Vec::with_capacity(count);
    let begin = Instant::now();
    for number in 0..count {
        connections.push(leg.connect().within(format!("connection {number}"))?);
    }
    let opened = begin.elapsed();
    let begin = Instant::now();
    ask_each(&mut connections)?;
    let answered = begin.elapsed();
    let meter = leg.meter()?;
    let mut rounds = 0;
    let deadline = Instant::now() + leg.duration;
    while rounds == 0 || Instant::now() < deadline {
        ask_each(&mut connections)?;
        rounds += 1;
    }
    let usage = meter.stop()?;
    Ok(Measurement {
        requests: rounds * count as u64,
        opened_seconds: opened.as_secs_f64(),
        bare_opened_seconds,
        answered_seconds: answered.as_secs_f64(),
        idle_cpu_seconds: meter::idle_cpu_seconds(leg.server.pid())?,
        resident_bytes: machine::resident_bytes(leg.server.pid())?,
        ..Measurement::of(usage)
    })
}

fn ask_each(connections: &mut [Connection]) -> Result<(), Failure> {
    for connection in connections.iter_mut() {
        connection.ask_versions()?;
    }
    for (number, connection) in connections.iter_mut().enumerate() {
        connection.take_versions().within(format!("connection {number}"))?;
    }
    Ok(())
}
