//! A server of its own, started in an empty, formatted directory: how long until it answers, and what it takes when idle.

use crate::failure::Failure;
use crate::leg::{Leg, Measurement};
use crate::servers::Server;
use crate::{machine, meter};

/// From exec to the first answer to ApiVersions.
pub fn time(leg: &Leg<'_>) -> Result<Measurement, Failure> {
    let server = start(leg)?;
    Ok(Measurement { start_seconds: server.started_in().as_secs_f64(), ..cost(&server)? })
}

/// Memory and CPU of a server that nobody asks anything.
pub fn idle(leg: &Leg<'_>) -> Result<Measurement, Failure> {
    let server = start(leg)?;
    Ok(Measurement {
        idle_cpu_seconds: meter::idle_cpu_seconds(server.pid())?,
        resident_bytes: machine::resident_bytes(server.pid())?,
        ..Measurement::default()
    })
}

fn start(leg: &Leg<'_>) -> Result<Server, Failure> {
    Server::start(leg.program, leg.scratch.place("fresh")?)
}

fn cost(server: &Server) -> Result<Measurement, Failure> {
    Ok(Measurement { broker_cpu_seconds: machine::process_cpu_seconds(server.pid())?, ..Measurement::default() })
}
