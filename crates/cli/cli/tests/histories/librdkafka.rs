//! Runs the same workload with librdkafka, and records it in the same history. Each client is a Python process that
//! executes the test's calls (`interop/histories/client.py`).

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Arc;

use runtime::Random;
use serde_json::{Value, json};
use testkit::history::{Outcome, Recording};
use tokio::runtime::Handle;
use vltava_client::TopicPartition;

use crate::histories::clients::{COPIERS, Clients, READERS, session_timeout};
use crate::histories::load::Load;
use crate::histories::{COPY, PARTITIONS, TOPIC};

/// How many records a poll gives at most, and how many seconds it waits for the next.
const MAX_POLL_RECORDS: usize = 200;
const POLL: f64 = 0.2;

/// Creates the file to which all clients of a run log. It stays after the test.
pub fn create_log(seed: u64) -> Arc<File> {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("histories-{seed}-librdkafka.log"));
    println!("librdkafka logs to {}", path.display());
    Arc::new(File::create(path).expect("a file can be created"))
}

/// A client of librdkafka.
struct Client {
    process: Child,
    answers: BufReader<ChildStdout>,
}

/// A call that did not succeed.
struct Refused {
    /// The call may be retried.
    again: bool,
    /// The transaction has to be aborted.
    abort: bool,
}

impl Drop for Client {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Client {
    fn start(python: &Path, log: &File) -> Client {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../interop/histories/client.py");
        let log = log.try_clone().expect("a file descriptor is free");
        let started = Command::new(python).arg(script).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log).spawn();
        let mut process = started.expect("Python runs");
        let answers = BufReader::new(process.stdout.take().expect("it is piped"));
        Client { process, answers }
    }

    /// Ends a transaction. Returns its outcome, and whether the producer can continue.
    fn end(&mut self, mut recording: Recording, commits: bool) -> (Outcome, bool) {
        let mut outcome = Outcome::Failed;
        if commits {
            recording.commits();
            outcome = loop {
                match self.call("commit", json!([])) {
                    Ok(_) => break Outcome::Done,
                    Err(Refused { again: true, .. }) => {}
                    Err(Refused { abort: true, .. }) => break Outcome::Failed,
                    Err(_) => break Outcome::Unknown,
                }
            };
        }
        let goes_on = match outcome {
            Outcome::Done => true,
            Outcome::Failed => self.call("abort", json!([])).is_ok(),
            Outcome::Unknown => false,
        };
        recording.end(outcome);
        (outcome, goes_on)
    }

    fn call(&mut self, name: &str, arguments: Value) -> Result<Value, Refused> {
        match self.ask(name, arguments) {
            Ok(mut answer) if answer.get("ok").is_some() => Ok(answer["ok"].take()),
            Ok(answer) => Err(Refused { again: answer["again"] == true, abort: answer["abort"] == true }),
            // The process has exited, because the call took too long.
            Err(_) => Err(Refused { again: false, abort: false }),
        }
    }

    fn ask(&mut self, name: &str, arguments: Value) -> std::io::Result<Value> {
        let commands = self.process.stdin.as_mut().expect("it is piped");
        writeln!(commands, "{}", json!([name, arguments]))?;
        let mut line = String::new();
        self.answers.read_line(&mut line)?;
        Ok(serde_json::from_str(&line)?)
    }
}

/// One client's work, on a thread that may block.
pub struct Work {
    pub clients: Clients,
    pub load: Load,
    pub random: Random,
    pub python: PathBuf,
    pub log: Arc<File>,
}

/// The result of a poll.
struct Polled {
    /// The partition, offset and value of each record since the last change of the assignment. The partitions' current
    /// owners read the earlier records again.
    records: Vec<(i32, i64, u64)>,
    /// The end offsets of the consumer's partitions, where it has reached them.
    ended: Vec<(i32, Option<i64>)>,
}

impl Work {
    /// Writes several records at a time.
    pub fn write(self) {
        while !self.load.is_over() {
            let Some(mut client) = self.producer(&[("enable.idempotence", "true")]) else { continue };
            let process = self.clients.recorder.process();
            while !self.load.is_over() {
                let mut recording = self.clients.recorder.begin(process);
                let sources = vec![None; 1 + (self.random.next_u64() % 8) as usize];
                if !self.send(&mut client, &mut recording, TOPIC, &sources) {
                    break;
                }
                recording.end(Outcome::Done);
                std::thread::sleep(self.clients.pause);
            }
        }
    }

    /// Writes in transactions, and aborts some of them.
    pub fn transact(self, id: &str) {
        while !self.load.is_given_up() {
            // The last producer ends any transaction that its predecessor has left open.
            let Some(mut client) = self.producer(&[("transactional.id", id)]) else { continue };
            if self.load.is_over() {
                return;
            }
            let process = self.clients.recorder.process();
            while !self.load.is_over() {
                let mut recording = self.clients.recorder.begin(process);
                if client.call("begin", json!([])).is_err() {
                    break;
                }
                let sources = vec![None; 1 + (self.random.next_u64() % 5) as usize];
                let sent = self.send(&mut client, &mut recording, TOPIC, &sources);
                std::thread::sleep(self.clients.pause);
                if !client.end(recording, sent && !self.random.next_u64().is_multiple_of(4)).1 {
                    break;
                }
            }
        }
    }

    /// Reads as a member of the group.
    pub fn share(self) {
        while !self.load.is_over() {
            let mut client = self.consumer(READERS);
            let process = self.clients.recorder.process();
            while !self.load.is_over() {
                let mut recording = self.clients.recorder.begin(process);
                if self.poll(&mut client, &mut recording).is_none() {
                    break;
                }
                recording.end(Outcome::Done);
            }
            // The other members get its partitions at once, or after its session timeout.
            let _ = client.call("close", json!([]));
        }
    }

    /// Copies every record once, together with the other copiers. The offsets are committed in the same transaction.
    pub fn copy(self, id: &str) {
        while !self.load.is_given_up() {
            let mut client = self.consumer(COPIERS);
            let config = self.config(&[("transactional.id", id)]);
            let mut all = false;
            let mut goes_on = client.call("producer", json!([config])).is_ok();
            let process = self.clients.recorder.process();
            while goes_on && !all && !self.load.is_given_up() {
                let mut recording = self.clients.recorder.begin(process);
                let Some(polled) = self.poll(&mut client, &mut recording) else { break };
                if polled.records.is_empty() {
                    recording.end(Outcome::Done);
                    all = self.is_all(&polled.ended);
                    continue;
                }
                let sources: Vec<Option<u64>> = polled.records.iter().map(|(.., value)| Some(*value)).collect();
                let read: BTreeMap<i32, i64> =
                    polled.records.iter().map(|(number, offset, _)| (*number, offset + 1)).collect();
                let read: Vec<(i32, i64)> = read.into_iter().collect();
                let sent = client.call("begin", json!([])).is_ok()
                    && self.send(&mut client, &mut recording, COPY, &sources)
                    && client.call("send_offsets", json!([TOPIC, read])).is_ok();
                // After a failure the consumer is ahead of the committed offsets, so the consumer and the producer both
                // restart.
                goes_on = client.end(recording, sent) == (Outcome::Done, true);
                self.load.note_progress(if goes_on { sources.len() } else { 0 });
            }
            let _ = client.call("close", json!([]));
            if all {
                return;
            }
        }
    }

    /// Whether all writes have ended, and these are the partitions' end offsets.
    fn is_all(&self, ended: &[(i32, Option<i64>)]) -> bool {
        if !self.load.has_all() || ended.is_empty() {
            return false;
        }
        let ends = Handle::current().block_on(self.clients.ends(&[TOPIC]));
        let is_end = |(number, offset): &(i32, Option<i64>)| {
            let end = ends.as_ref().and_then(|ends| ends.get(&TopicPartition::new(TOPIC, *number)).copied());
            end.is_some_and(|end| end == 0 || *offset >= Some(end))
        };
        ended.iter().all(is_end)
    }

    fn config(&self, more: &[(&str, &str)]) -> Value {
        let mut config =
            json!({ "bootstrap.servers": self.clients.servers(), "reconnect.backoff.max.ms": 500, "log_level": 0 });
        more.iter().for_each(|(key, value)| config[key] = json!(value));
        config
    }

    fn producer(&self, more: &[(&str, &str)]) -> Option<Client> {
        let mut client = Client::start(&self.python, &self.log);
        client.call("producer", json!([self.config(more)])).is_ok().then_some(client)
    }

    fn consumer(&self, group: &str) -> Client {
        let mut client = Client::start(&self.python, &self.log);
        let session_ms = session_timeout().as_millis().to_string();
        let config = self.config(&[
            ("group.id", group),
            ("session.timeout.ms", session_ms.as_str()),
            ("heartbeat.interval.ms", "1000"),
            ("auto.offset.reset", "earliest"),
            ("enable.auto.commit", if group == COPIERS { "false" } else { "true" }),
            ("auto.commit.interval.ms", "300"),
            ("enable.partition.eof", "true"),
            // If a fault hits the Metadata request before a join, librdkafka joins only after its next refresh.
            ("topic.metadata.refresh.interval.ms", "5000"),
            // Only the client logs why it does not join its group.
            ("client.id", group),
            ("debug", "cgrp,broker"),
            ("log_level", "7"),
        ]);
        client.call("consumer", json!([config, TOPIC])).map_err(drop).expect("a consumer can be made");
        client
    }

    /// Writes a record for each source to a random partition. Returns true if all were acknowledged.
    fn send(&self, client: &mut Client, recording: &mut Recording, topic: &str, sources: &[Option<u64>]) -> bool {
        let (mut steps, mut records) = (Vec::new(), Vec::new());
        for source in sources {
            let partition = (self.random.next_u64() % PARTITIONS as u64) as i32;
            let value = self.clients.recorder.value();
            steps.push(recording.send((topic.to_owned(), partition), value));
            records.push(json!([partition, source.map(|source| source.to_string()), value.to_string()]));
        }
        let Ok(offsets) = client.call("write", json!([topic, records])) else { return false };
        let offsets = steps.iter().enumerate().map(|(place, step)| (*step, offsets[place].as_i64()));
        offsets.fold(true, |all, (step, offset)| {
            recording.written(step, offset);
            all && offset.is_some()
        })
    }

    /// `None` after a fatal error of the consumer.
    fn poll(&self, client: &mut Client, recording: &mut Recording) -> Option<Polled> {
        let answer = client.call("poll", json!([MAX_POLL_RECORDS, POLL])).ok()?;
        let mut records = Vec::new();
        let note = |recording: &mut Recording, records: &[(i32, i64, u64)]| {
            let placed = records.iter().map(|(number, offset, value)| ((TOPIC.to_owned(), *number), *offset, *value));
            recording.polled(placed.collect());
        };
        for record in answer["seen"].as_array().expect("a list") {
            match (record[0].as_i64(), record[1].as_i64(), record[2].as_str()) {
                (Some(number), Some(offset), Some(value)) => {
                    records.push((number as i32, offset, value.parse().expect("every value is a number")));
                }
                _ => {
                    note(recording, &std::mem::take(&mut records));
                    recording.moved();
                }
            }
        }
        note(recording, &records);
        let ended = answer["ended"].as_array().expect("a list").iter();
        let ended = ended.map(|it| (it[0].as_i64().expect("a number") as i32, it[1].as_i64())).collect();
        Some(Polled { records, ended })
    }
}
