//! Runs the producer programs: librdkafka's and Apache Kafka's in `bench/producers`, and `own_producer.rs`.
//!
//! Each sends records at a fixed rate. A record's value is the client's name and a number from 0. The program prints
//! `ready` after one second's records are acknowledged. A line on its standard input starts the measurement. At the end
//! of its input it flushes and prints the records sent, the records acknowledged, and the longest wait in microseconds.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use crate::failure::{Failure, Within};
use crate::servers::kafka::Kafka;
use crate::servers::{last_lines, run_to_end};

const BENCH: &str = env!("CARGO_MANIFEST_DIR");
const RECORDS_PER_SECOND: u32 = 200;
/// Longer than the Java producer's `delivery.timeout.ms`.
const TIMEOUT: Duration = Duration::from_secs(150);

/// A client library.
#[derive(Clone, Copy, Debug)]
pub enum Client {
    /// librdkafka, through Python's confluent-kafka.
    Librdkafka,
    /// Apache Kafka's Java client.
    Java,
    /// librdkafka with the settings that `docs/clients.md` recommends.
    TunedLibrdkafka,
    /// The Java client with the settings that `docs/clients.md` recommends.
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
            Client::Librdkafka | Client::TunedLibrdkafka => (Command::new(&self.python), source("producer.py")),
            Client::Java | Client::TunedJava => (self.kafka.client_command(), source("Producer.java")),
            Client::Vltava => (Command::new(std::env::current_exe()?), PathBuf::from("producer")),
        };
        command.arg(program);
        command.args([servers, topic, client.name(), &RECORDS_PER_SECOND.to_string()]).args(client.settings());
        Self::spawn(client, command, directory)
    }

    /// Starts the program of `application.rs`: Java's, or else librdkafka's.
    pub fn start_application(
        &self,
        client: Client,
        arguments: &[String],
        directory: &Path,
    ) -> Result<Producer, Failure> {
        let (mut command, program) = match client {
            Client::Java => (self.kafka.application_command(), "Application.java"),
            _ => (Command::new(&self.python), "application.py"),
        };
        command.arg(source(program)).args(arguments);
        Self::spawn(client, command, directory)
    }

    fn spawn(client: Client, mut command: Command, directory: &Path) -> Result<Producer, Failure> {
        let errors = directory.join(format!("{}.log", client.name()));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(File::create(&errors).within(errors.display())?);
        let mut child = command.spawn().within(command.get_program().display())?;
        let (sender, lines) = mpsc::channel();
        if let Some(output) = child.stdout.take() {
            thread::spawn(move || {
                BufReader::new(output).lines().map_while(Result::ok).try_for_each(|it| sender.send(it))
            });
        }
        Ok(Producer { client, child, lines, errors })
    }
}

fn source(name: &str) -> PathBuf {
    Path::new(BENCH).join("producers").join(name)
}

fn install_python() -> Result<PathBuf, Failure> {
    let directory = Path::new(BENCH).join(".cache/python");
    let (lock, installed) = (Path::new(BENCH).join("../interop/python/requirements.lock"), directory.join("installed"));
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
pub struct Producer {
    client: Client,
    child: Child,
    lines: Receiver<String>,
    errors: PathBuf,
}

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
        match self.next_line()? {
            line if line == "ready" => Ok(()),
            line => Err(self.failure(&format!("printed '{line}' instead of 'ready'"))),
        }
    }

    /// Starts the measurement.
    pub fn measure(&mut self) -> Result<(), Failure> {
        self.write_line("measure")
    }

    pub(super) fn write_line(&mut self, line: &str) -> Result<(), Failure> {
        self.child.stdin.iter_mut().try_for_each(|input| writeln!(input, "{line}")).within(self.client.name())
    }

    /// Makes it flush and exit.
    pub fn finish(mut self) -> Result<Summary, Failure> {
        drop(self.child.stdin.take());
        parse_summary(&self.next_line()?).map_err(|problem| self.failure(&problem))
    }

    pub(super) fn next_line(&self) -> Result<String, Failure> {
        self.lines.recv_timeout(TIMEOUT).map_err(|_| self.failure("exited or timed out"))
    }

    fn failure(&self, problem: &str) -> Failure {
        let errors = last_lines(&fs::read_to_string(&self.errors).unwrap_or_default());
        Failure::new(format!("the {} producer {problem}: {errors}", self.client.name()))
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        // Both fail only if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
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
