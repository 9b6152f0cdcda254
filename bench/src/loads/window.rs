//! An idempotent librdkafka producer sends keyed 1 KB records with `acks=all`, as fast as its window allows.
//!
//! For each input line `MICROSECONDS MOST`, `producers/window.c` sends for that long or up to that many records, waits for
//! all acknowledgements, and prints their number.
//!
//! librdkafka sends one batch in each request, so the batches in the log count the requests. One fsync can cover at most
//! [`IN_FLIGHT`] of them. On one node, the disk's own time for that many bytes is measured after the load.

use std::path::Path;
use std::time::Duration;

use super::cluster::producers::Producers;
use crate::failure::{Failure, Within};
use crate::leg::{Leg, Measurement};
use crate::meter::Meter;
use crate::raw::connection::Connection;
use crate::raw::topics;
use crate::servers::{Program, Server};
use crate::tool::Tool;
use crate::{floors, pages, verify};

/// The most requests that an idempotent producer has in flight.
pub const IN_FLIGHT: u64 = 5;
/// How long the disk is measured.
const DISK_RUN: Duration = Duration::from_secs(1);
const MAX_UNACKNOWLEDGED: u32 = 5_000;
const VALUE_BYTES: u64 = 1024;
/// An untimed run connects, and gives every partition its files.
const FIRST_RUN: Duration = Duration::from_secs(1);
const FIRST_RUNS: usize = 2;
const TOPIC: &str = "window";

/// The running producer.
pub struct Window(Tool);

impl Window {
    /// Starts it, and makes the untimed runs.
    pub fn start(programs: &Producers, servers: &str, topic: &str, directory: &Path) -> Result<Window, Failure> {
        let mut command = programs.librdkafka_command("producers/window.c", directory)?;
        command.args([topic, &format!("bootstrap.servers={servers}"), "enable.idempotence=true"]);
        command.arg(format!("queue.buffering.max.messages={MAX_UNACKNOWLEDGED}"));
        let mut window = Window(Tool::spawn("librdkafka", &mut command, directory)?);
        for _ in 0..FIRST_RUNS {
            window.send(FIRST_RUN, u64::from(MAX_UNACKNOWLEDGED) * 10)?;
        }
        Ok(window)
    }

    /// One timed run, which writes at most [`pages::MOST`] bytes on all replicas.
    pub fn run(&mut self, meter: Meter, duration: Duration, replicas: u64) -> Result<Measurement, Failure> {
        let records = self.send(duration, pages::MOST / replicas / VALUE_BYTES)?;
        let bytes = records * VALUE_BYTES;
        Ok(Measurement { records, bytes, written_bytes: bytes * replicas, ..Measurement::of(meter.stop()?) })
    }

    fn send(&mut self, duration: Duration, most: u64) -> Result<u64, Failure> {
        self.0.write_line(&format!("{} {most}", duration.as_micros()))?;
        let line = self.0.next_line_after(duration)?;
        line.trim().parse().map_err(|_| self.0.failure(&format!("printed '{line}' instead of a number")))
    }
}

/// On one node with its default durability. Kafka's warm server has that; Vltava needs a server of its own.
pub fn run(leg: &Leg<'_>, partitions: i32) -> Result<Measurement, Failure> {
    match leg.program {
        Program::Kafka(_) => run_without_fsync(leg, partitions),
        Program::Vltava(_) => {
            let settings = "vltava.durability=replicated-or-synced\n";
            let server = Server::start_with(leg.program, leg.scratch.place("window")?, settings)?;
            topics::create(&mut Connection::open(server.address())?, TOPIC, partitions)?;
            produce(leg, &server, TOPIC, partitions)
        }
    }
}

/// On the run's own server, which has Kafka's durability in both programs.
pub fn run_without_fsync(leg: &Leg<'_>, partitions: i32) -> Result<Measurement, Failure> {
    leg.with_topic(partitions, |topic| produce(leg, leg.server, topic, partitions))
}

fn produce(leg: &Leg<'_>, server: &Server, topic: &str, partitions: i32) -> Result<Measurement, Failure> {
    let programs = leg.producers.ok_or_else(|| Failure::new("the producer programs are not prepared"))?;
    let mut window = Window::start(programs, &server.address().to_string(), topic, leg.scratch.directory())?;
    let mut connection = server.connect()?;
    let (records_before, batches_before) = verify::count(&mut connection, topic, partitions).within("verification")?;
    let measurement = window.run(Meter::start(server.pid(), leg.bystander.map(Server::pid))?, leg.duration, 1)?;

    let (records, batches) = verify::count(&mut connection, topic, partitions).within("verification")?;
    let acknowledged = records_before + measurement.records;
    if records != acknowledged {
        return Err(Failure::new(format!("the topic has {records} records, but {acknowledged} were acknowledged")));
    }

    let requests = batches.saturating_sub(batches_before);
    let bytes = measurement.bytes * IN_FLIGHT / requests.max(1);
    let sync_us = floors::overwrite_sync_us(leg.scratch.directory(), bytes as usize, DISK_RUN);
    Ok(Measurement { requests, sync_us: sync_us.within("measuring the disk")?, ..measurement })
}
