//! The servers under test: how a program is formatted and started, and when it counts as started.
//!
//! Both programs read the same `server.properties`, apart from what `own_settings` adds. The settings are the defaults,
//! with two exceptions. Deleted topics leave the disk after a second instead of a minute, so that one leg's files do
//! not slow the next. Groups have no initial rebalance delay, which would hide the time of the rebalance itself.

pub mod certificate;
pub mod cluster;
pub mod kafka;
mod process;
pub mod vltava;

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use types::Uuid;

use self::certificate::Certificate;
use self::kafka::Kafka;
use self::process::Process;
pub use self::process::{find_program, last_lines, run_to_end};
use self::vltava::Vltava;
use crate::failure::{Failure, Within};
use crate::network;
use crate::raw::connection::Connection;
use crate::scratch::Place;

/// The timeout for a server's first response.
const START_LIMIT: Duration = Duration::from_secs(120);
/// How long a server may take to stop.
const STOP_LIMIT: Duration = Duration::from_secs(240);
/// The pause between two attempts to get the first response is a fraction of the elapsed time, within these bounds.
const TRY_SHORTEST: Duration = Duration::from_micros(100);
const TRY_LONGEST: Duration = Duration::from_millis(2);

const CLUSTER_ID: Uuid = Uuid::from_bytes(*b"vltava-benchmark");

/// A program that serves Kafka's protocol.
#[derive(Clone, Debug)]
pub enum Program {
    /// Apache Kafka on a JVM.
    Kafka(Kafka),
    /// Vltava.
    Vltava(Vltava),
}

impl Program {
    /// Its name in reports.
    pub fn name(&self) -> &'static str {
        match self {
            Program::Kafka(_) => "Kafka",
            Program::Vltava(_) => "Vltava",
        }
    }

    /// Name, version and what it runs on, in one line.
    pub fn description(&self) -> String {
        match self {
            Program::Kafka(kafka) => kafka.description(),
            Program::Vltava(vltava) => vltava.description(),
        }
    }

    fn own_settings(&self) -> &'static str {
        match self {
            Program::Kafka(_) => kafka::SETTINGS,
            Program::Vltava(_) => vltava::SETTINGS,
        }
    }

    fn format_command(&self, place: &Place, properties: &Path, cluster_id: &str) -> Result<Command, Failure> {
        match self {
            Program::Kafka(kafka) => kafka.format_command(place, properties, cluster_id),
            Program::Vltava(vltava) => Ok(vltava.format_command(properties, cluster_id)),
        }
    }

    fn serve_command(&self, place: &Place, properties: &Path) -> Command {
        match self {
            Program::Kafka(kafka) => kafka.serve_command(place, properties),
            Program::Vltava(vltava) => vltava.serve_command(properties),
        }
    }
}

/// How a server ends before it is started again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// It shuts down cleanly, and the harness waits for its exit.
    Clean,
    /// It is killed.
    Killed,
    /// It gets SIGSTOP, and is killed only before its next start.
    Frozen,
    /// Its packets are dropped, and it is killed only before its next start.
    Unplugged,
}

/// A running server with a directory of its own. Dropping it kills it and removes its files.
pub struct Server {
    program: Program,
    process: Process,
    place: Place,
    started_in: Duration,
    is_unplugged: bool,
    /// Set if its main listener uses TLS.
    certificate: Option<Certificate>,
}

impl Server {
    /// Formats an empty directory, starts the program and waits for its first ApiVersions response.
    pub fn start(program: &Program, place: Place) -> Result<Server, Failure> {
        Server::start_with(program, place, "")
    }

    /// The same with settings that go before those of the program.
    pub fn start_with(program: &Program, place: Place, more: &str) -> Result<Server, Failure> {
        format(program, &place, &(settings(&place) + program.own_settings() + more))?;
        let begun = Instant::now();
        let mut server = Server::spawn(program, place)?;
        server.await_first_answer(begun)?;
        Ok(server)
    }

    /// The same with another cluster id than all other servers have.
    pub fn start_in_other_cluster(program: &Program, place: Place, more: &str) -> Result<Server, Failure> {
        let (properties, id) = (properties_of(&place), Uuid::from_bytes(*b"vltava-elsewhere"));
        fs::write(&properties, settings(&place) + program.own_settings() + more).within(properties.display())?;
        run_to_end(program.format_command(&place, &properties, &id.to_string())?, "formatting")?;
        let mut server = Server::spawn(program, place)?;
        server.await_first_answer(Instant::now()).map(|()| server)
    }

    /// Ends the server and starts it again on the same files. Returns the time of the start.
    pub fn restart(&mut self, ending: Ending) -> Result<Instant, Failure> {
        self.end(ending)?;
        let begun = Instant::now();
        self.relaunch()?;
        self.await_first_answer(begun)?;
        Ok(begun)
    }

    /// Starts the program on a formatted directory, without waiting for it.
    fn spawn(program: &Program, place: Place) -> Result<Server, Failure> {
        let process = launch(program, &place)?;
        Ok(Server {
            program: program.clone(),
            process,
            place,
            started_in: Duration::ZERO,
            is_unplugged: false,
            certificate: None,
        })
    }

    fn end(&mut self, ending: Ending) -> Result<(), Failure> {
        match ending {
            Ending::Clean => self.process.stop(STOP_LIMIT).within(format!("stopping {}", self.program.name()))?,
            Ending::Killed => self.process.kill(),
            Ending::Frozen => self.process.signal(Signal::STOP)?,
            Ending::Unplugged => {
                network::drop_packets(&self.place)?;
                self.is_unplugged = true;
            }
        }
        Ok(())
    }

    fn relaunch(&mut self) -> Result<(), Failure> {
        self.process.kill();
        if std::mem::take(&mut self.is_unplugged) {
            network::heal()?;
        }
        self.process = launch(&self.program, &self.place)?;
        Ok(())
    }

    /// The process.
    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Opens a connection to its main listener.
    pub fn connect(&self) -> Result<Connection, Failure> {
        match &self.certificate {
            Some(certificate) => Connection::open_encrypted(self.address(), certificate.client()),
            None => Connection::open(self.address()),
        }
    }

    /// The address of the main listener.
    pub fn address(&self) -> SocketAddr {
        self.place.address()
    }

    /// The address of the TLS listener, if it has one.
    pub fn tls_address(&self) -> SocketAddr {
        self.place.tls_address()
    }

    /// The address of the SASL listener, if it has one.
    pub fn login_address(&self) -> SocketAddr {
        self.place.login_address()
    }

    /// Where the partitions' directories are.
    pub fn data(&self) -> PathBuf {
        self.place.data()
    }

    /// From exec to the first response.
    pub fn started_in(&self) -> Duration {
        self.started_in
    }

    fn await_first_answer(&mut self, begun: Instant) -> Result<(), Failure> {
        let what = format!("starting {}", self.program.name());
        loop {
            self.process.check_alive().within(&what)?;
            let answer = self.connect().and_then(|mut connection| connection.greet());
            let elapsed = begun.elapsed();
            match answer {
                Ok(()) => {
                    self.started_in = elapsed;
                    return Ok(());
                }
                Err(failure) if elapsed > START_LIMIT => return Err(failure).within(what),
                Err(_) => thread::sleep((elapsed / 50).clamp(TRY_SHORTEST, TRY_LONGEST)),
            }
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.process.kill();
        // What cannot be removed now goes with the directory of the run.
        let _ = fs::remove_dir_all(&self.place.directory);
    }
}

/// Settings for listeners beside those that every server has: for each, its protocol, which is also its name, and its port.
pub fn more_listeners(place: &Place, more: &[(&str, u16)]) -> String {
    let Place { port, controller_port, .. } = place;
    let mut listeners = format!("PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}");
    // Kafka has no protocol for a listener of this name as soon as others are protected.
    let mut protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT".to_owned();
    for (protocol, port) in more {
        listeners += &format!(",{protocol}://127.0.0.1:{port}");
        protocols += &format!(",{protocol}:{protocol}");
    }
    format!("listeners={listeners}\nlistener.security.protocol.map={protocols}\n")
}

fn properties_of(place: &Place) -> PathBuf {
    place.directory.join("server.properties")
}

/// Writes `server.properties` and formats the data directory.
fn format(program: &Program, place: &Place, settings: &str) -> Result<(), Failure> {
    let properties = properties_of(place);
    fs::write(&properties, settings).within(properties.display())?;
    let what = format!("formatting for {}", program.name());
    run_to_end(program.format_command(place, &properties, &CLUSTER_ID.to_string())?, &what)
}

fn launch(program: &Program, place: &Place) -> Result<Process, Failure> {
    let command = program.serve_command(place, &properties_of(place));
    Process::spawn(&command, place.cpu, network::group_of(place), &place.directory.join("output.log"))
}

fn settings(place: &Place) -> String {
    let Place { port, controller_port, .. } = place;
    let data = place.data();
    format!(
        "process.roles=broker,controller\n\
         node.id=1\n\
         listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}\n\
         controller.listener.names=CONTROLLER\n\
         controller.quorum.voters=1@127.0.0.1:{controller_port}\n\
         log.dirs={}\n\
         auto.create.topics.enable=false\n\
         log.segment.delete.delay.ms=1000\n\
         group.initial.rebalance.delay.ms=3\n\
         group.consumer.assignment.interval.ms=0\n\
         offsets.topic.replication.factor=1\n\
         transaction.state.log.replication.factor=1\n\
         transaction.state.log.min.isr=1\n",
        data.display()
    )
}
