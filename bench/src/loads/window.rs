//! An idempotent librdkafka producer sends keyed 1 KB records with `acks=all`, as fast as its window allows.
//!
//! For each input line `MICROSECONDS MOST`, `producers/window.c` sends for that long or up to that many records, waits for
//! all acknowledgements, and prints their number.

use std::path::Path;
use std::time::Duration;

use super::cluster::producers::Producers;
use crate::failure::Failure;
use crate::leg::{Leg, Measurement};
use crate::meter::Meter;
use crate::pages;
use crate::raw::connection::Connection;
use crate::raw::topics;
use crate::servers::{Program, Server};
use crate::tool::Tool;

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
        Program::Kafka(_) => leg.with_topic(partitions, |topic| produce(leg, leg.server, topic)),
        Program::Vltava(_) => {
            let settings = "vltava.durability=replicated-or-synced\n";
            let server = Server::start_with(leg.program, leg.scratch.place("window")?, settings)?;
            topics::create(&mut Connection::open(server.address())?, TOPIC, partitions)?;
            produce(leg, &server, TOPIC)
        }
    }
}

fn produce(leg: &Leg<'_>, server: &Server, topic: &str) -> Result<Measurement, Failure> {
    let programs = leg.producers.ok_or_else(|| Failure::new("the producer programs are not prepared"))?;
    let mut window = Window::start(programs, &server.address().to_string(), topic, leg.scratch.directory())?;
    window.run(Meter::start(server.pid(), leg.bystander.map(Server::pid))?, leg.duration, 1)
}
