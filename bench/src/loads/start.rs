//! Starts a server in an empty, formatted directory, and measures the time to its first response and its idle cost.

use crate::failure::Failure;
use crate::leg::{Leg, Measurement};
use crate::servers::Server;
use crate::{machine, meter};

/// From exec to the first ApiVersions response.
pub fn time(leg: &Leg<'_>) -> Result<Measurement, Failure> {
    let server = start(leg)?;
    Ok(Measurement { start_seconds: server.started_in().as_secs_f64(), ..cost(&server)? })
}

/// The memory and CPU time of a server that gets no requests.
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
