//! Runs the producer programs: librdkafka's and Apache Kafka's in `bench/producers`, and `own_producer.rs`.
//!
//! Each sends records at a fixed rate. A record's value is the client's name and a number from 0. The program prints
//! `ready` after one second's records are acknowledged. A line on its standard input starts the measurement. At the end
//! of its input it flushes and prints the records sent, the records acknowledged, and the longest wait in microseconds.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::failure::{Failure, Within};
use crate::machine;
use crate::servers::kafka::Kafka;
use crate::servers::run_to_end;
use crate::tool::{self, Tool, source};

const RECORDS_PER_SECOND: u32 = 200;
/// Prints the path of the librdkafka that confluent-kafka loads.
const FIND_LIBRDKAFKA: &str =
    "import confluent_kafka; print(next(it[it.index('/'):] for it in open('/proc/self/maps') if '/librdkafka' in it))";

/// A client library.
#[derive(Clone, Copy, Debug)]
pub enum Client {
    /// librdkafka, through Python's confluent-kafka.
    Librdkafka,
    /// Apache Kafka's Java client.
    Java,
    /// librdkafka with the settings that `docs/reference/clients.md` recommends.
    TunedLibrdkafka,
    /// The Java client with the settings that `docs/reference/clients.md` recommends.
    TunedJava,
    /// `vltava-client`.
    Vltava,
}

impl Client {
    /// The third-party clients with default settings.
    pub const DEFAULTS: &[Client] = &[Client::Librdkafka, Client::Java];
    /// The clients that leave a silent broker within seconds.
    pub const TUNED: &[Client] = &[Client::Vltava, Client::TunedLibrdkafka, Client::TunedJava];

    fn settings(self) -> &'static [&'static str] {
        match self {
            Client::TunedLibrdkafka => {
                &["socket.timeout.ms=1500", "socket.connection.setup.timeout.ms=1000", "enable.idempotence=true"]
            }
            Client::TunedJava => {
                &["request.timeout.ms=1500", "socket.connection.setup.timeout.ms=1000", "reconnect.backoff.ms=1000"]
            }
            Client::Librdkafka | Client::Java | Client::Vltava => &[],
        }
    }

    /// The settings for TLS with this PEM trust store.
    pub fn tls_settings(self, store: &Path) -> Vec<String> {
        let (protocol, store) = ("security.protocol=SSL".to_owned(), store.display());
        match self {
            Client::Librdkafka | Client::TunedLibrdkafka => vec![protocol, format!("ssl.ca.location={store}")],
            _ => vec![protocol, "ssl.truststore.type=PEM".to_owned(), format!("ssl.truststore.location={store}")],
        }
    }

    /// Its name, which is also the prefix of its record values.
    pub fn name(self) -> &'static str {
        match self {
            Client::Librdkafka | Client::TunedLibrdkafka => "librdkafka",
            Client::Java | Client::TunedJava => "java",
            Client::Vltava => "vltava-client",
        }
    }
}

/// What the two programs need to run.
pub struct Producers {
    python: PathBuf,
    kafka: Kafka,
}

impl Producers {
    /// Without `python`, installs confluent-kafka into `bench/.cache` once, at the version that `interop` pins.
    pub fn prepare(kafka: Kafka, python: Option<&Path>) -> Result<Producers, Failure> {
        let python = python.map_or_else(install_python, |python| Ok(python.to_owned()))?;
        let mut import = Command::new(&python);
        import.args(["-c", "import confluent_kafka"]);
        run_to_end(import, "importing confluent_kafka")?;
        Ok(Producers { python, kafka })
    }

    /// Starts a producer. Its standard error goes to a file in `directory`.
    pub fn start(&self, client: Client, servers: &str, topic: &str, directory: &Path) -> Result<Producer, Failure> {
        let (mut command, program) = match client {
            Client::Librdkafka | Client::TunedLibrdkafka => {
                (Command::new(&self.python), source("producers/producer.py"))
            }
            Client::Java | Client::TunedJava => (self.kafka.client_command(), source("producers/Producer.java")),
            Client::Vltava => (Command::new(std::env::current_exe()?), PathBuf::from("producer")),
        };
        command.arg(program);
        command.args([servers, topic, client.name(), &RECORDS_PER_SECOND.to_string()]).args(client.settings());
        Tool::spawn(client.name(), &mut command, directory).map(Producer)
    }

    /// The program of `application.rs`: Java's, or else librdkafka's, which is compiled into `directory`.
    pub fn application_command(&self, client: Client, directory: &Path) -> Result<Command, Failure> {
        if let Client::Java = client {
            let mut command = self.java_command();
            command.arg(source("producers/Application.java"));
            return Ok(command);
        }
        self.librdkafka_command("producers/application.c", directory)
    }

    /// A C program on librdkafka, which is compiled into `directory`.
    pub fn librdkafka_command(&self, path: &str, directory: &Path) -> Result<Command, Failure> {
        let library = machine::first_line_of(Command::new(&self.python).args(["-c", FIND_LIBRDKAFKA]));
        tool::compile(path, library.as_deref().map(Path::new), directory)
    }

    /// A JVM for a client under load.
    pub fn java_command(&self) -> Command {
        self.kafka.application_command()
    }
}

fn install_python() -> Result<PathBuf, Failure> {
    let directory = source(".cache/python");
    let (lock, installed) = (source("../interop/python/requirements.lock"), directory.join("installed"));
    let wanted = fs::read(&lock).within(lock.display())?;
    if fs::read(&installed).ok().as_ref() != Some(&wanted) {
        eprintln!("installing confluent-kafka into {}", directory.display());
        let mut venv = Command::new("python3");
        venv.args(["-m", "venv", "--clear"]).arg(&directory);
        run_to_end(venv, "creating a Python environment")?;
        let mut pip = Command::new(directory.join("bin/pip"));
        pip.args(["install", "--quiet", "--only-binary", ":all:", "--require-hashes", "-r"]).arg(&lock);
        run_to_end(pip, "installing confluent-kafka")?;
        fs::write(&installed, wanted).within(installed.display())?;
    }
    Ok(directory.join("bin/python"))
}

/// A running producer. Dropping it kills it.
pub struct Producer(Tool);

/// What a producer reports at its end.
#[derive(Debug, PartialEq, Eq)]
pub struct Summary {
    /// The records that it sent. All of them were acknowledged.
    pub records: u64,
    /// The longest time from sending a record to its acknowledgement.
    pub longest_wait: Duration,
}

impl Producer {
    /// Waits until it has connected and has written for a second.
    pub fn await_ready(&mut self) -> Result<(), Failure> {
        match self.0.next_line()? {
            line if line == "ready" => Ok(()),
            line => Err(self.0.failure(&format!("printed '{line}' instead of 'ready'"))),
        }
    }

    /// Starts the measurement.
    pub fn measure(&mut self) -> Result<(), Failure> {
        self.0.write_line("measure")
    }

    /// Makes it flush and exit.
    pub fn finish(mut self) -> Result<Summary, Failure> {
        self.0.close_input();
        parse_summary(&self.0.next_line()?).map_err(|problem| self.0.failure(&problem))
    }
}

fn parse_summary(line: &str) -> Result<Summary, String> {
    match line.split(' ').map(str::parse).collect::<Result<Vec<u64>, _>>().as_deref() {
        Ok(&[sent, acknowledged, micros]) if sent == acknowledged => {
            Ok(Summary { records: sent, longest_wait: Duration::from_micros(micros) })
        }
        Ok(&[sent, acknowledged, _]) => Err(format!("got {acknowledged} acknowledgements for {sent} records")),
        _ => Err(format!("printed '{line}' instead of three numbers")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_with_a_failed_record_is_rejected() {
        assert_eq!(parse_summary("7 7 1500"), Ok(Summary { records: 7, longest_wait: Duration::from_micros(1500) }));
        assert_eq!(parse_summary("7 6 1500"), Err("got 6 acknowledgements for 7 records".to_owned()));
        assert!(parse_summary("7 7").is_err());
    }
}
