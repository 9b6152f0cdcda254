//! The latency of an authenticated client, alone and then beside a flood of unauthenticated connections, and whether
//! the server keeps its memory limit.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use super::latency;
use crate::failure::{Failure, Within};
use crate::leg::{Door, Leg, Measurement};
use crate::machine;
use crate::raw::login;
use crate::raw::strangers::Strangers;
use crate::servers::{Program, Server, kafka, more_listeners};

/// Vltava's memory budget in this row.
const MEMORY_BYTES: u64 = 256 << 20;

/// Measures this many records a second, end to end as in [`latency`].
pub fn run(leg: &Leg<'_>, records_per_second: u64, value_bytes: usize) -> Result<Measurement, Failure> {
    let place = leg.scratch.place("flood")?;
    let (memory, limit) = memory(leg.program);
    let listeners = more_listeners(&place, &[("SSL", place.tls_port), (login::LISTENER, place.login_port)]);
    let settings = listeners + &leg.certificate.settings() + login::SETTINGS + &memory;
    let server = Server::start_with(leg.program, place, &settings)?;
    let leg = Leg { server: &server, bystander: Some(leg.server), door: Door::Login, ..*leg };

    // The first time is for the server to warm up.
    latency::run(&leg, records_per_second, value_bytes).within("warming up")?;
    let alone = latency::run(&leg, records_per_second, value_bytes).within("alone")?;
    let mut strangers = Strangers::of(&server, leg.certificate)?;
    let is_over = AtomicBool::new(false);
    let (beside, resident_bytes) = thread::scope(|scope| {
        scope.spawn(|| strangers.rage(&is_over));
        thread::sleep(Strangers::gathering());
        let beside = latency::run(&leg, records_per_second, value_bytes);
        let resident_bytes = machine::resident_bytes(server.pid());
        is_over.store(true, Ordering::Relaxed);
        (beside, resident_bytes)
    });
    Ok(Measurement {
        latency_alone: alone.latency,
        resident_bytes: resident_bytes?,
        memory_limit_bytes: limit,
        ..beside.within("beside the flood")?
    })
}

/// Settings for a server's memory, and how much they allow it.
fn memory(program: &Program) -> (String, u64) {
    match program {
        Program::Kafka(_) => (String::new(), kafka::HEAP_BYTES),
        Program::Vltava(_) => (format!("vltava.memory.bytes={MEMORY_BYTES}\n"), MEMORY_BYTES),
    }
}
