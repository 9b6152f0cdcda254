//! `kafka-producer-perf-test`: how fast records are written, and how long each takes.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Parser, ValueEnum};
use runtime::{Disk, Random};
use terminal::config_file::client_properties;
use terminal::exit::Failure;
use terminal::pairs::{default, set};
use terminal::{input, login_file, parse};
use tokio::sync::mpsc;
use tokio::time::Instant;
use vltava_client::{Producer, ProducerConfig, ProducerRecord};

use super::arguments::connect;
use super::printed::Printed;

/// Measure producer performance, at full speed or at a given rate.
#[derive(Debug, Parser)]
pub(crate) struct ProducerPerfTest {
    /// The server to connect to; it can also be set in the producer properties.
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,
    /// The topic.
    #[arg(long)]
    topic: String,
    /// Number of records.
    #[arg(long, value_name = "RECORDS", value_parser = clap::value_parser!(u64).range(1..))]
    num_records: u64,
    /// Record size in bytes.
    #[arg(long, value_name = "BYTES", required_unless_present_any = ["payload_file", "payload_monotonic"], conflicts_with_all = ["payload_file", "payload_monotonic"])]
    record_size: Option<usize>,
    /// A file of payloads; each record uses one chosen at random.
    #[arg(long, value_name = "FILE", conflicts_with = "payload_monotonic")]
    payload_file: Option<PathBuf>,
    /// Use increasing integers, starting at 0, as payloads.
    #[arg(long)]
    payload_monotonic: bool,
    /// The delimiter between payloads in the file.
    #[arg(long, value_name = "TEXT", default_value = "\\n", value_parser = client_commands::produce_consume::template::unescaped)]
    payload_delimiter: String,
    /// Maximum records per second; -1 disables throttling.
    #[arg(long, value_name = "RECORDS", allow_hyphen_values = true)]
    throughput: f64,
    /// Producer properties.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::pair, num_args = 1.., action = ArgAction::Append, alias = "producer-props")]
    command_property: Vec<(String, String)>,
    /// A file with producer properties.
    #[arg(long, value_name = "FILE", alias = "producer.config")]
    command_config: Option<PathBuf>,
    /// Has no effect: this client does not have Kafka's client metrics.
    #[arg(long)]
    print_metrics: bool,
    /// Produce in transactions with this transactional id.
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// Commit each transaction after this many milliseconds. This flag also enables transactions.
    #[arg(long, value_name = "MS", value_parser = parse::millis::<u64>)]
    transaction_duration_ms: Option<u64>,
    /// Number of warm-up records to send before measuring.
    #[arg(long, value_name = "RECORDS", default_value_t = 0)]
    warmup_records: u64,
    /// Interval between progress reports, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 5_000, value_parser = parse::millis::<u64>)]
    reporting_interval: u64,
    /// How keys are chosen.
    #[arg(long, value_enum, default_value = "none")]
    key_distribution: KeyDistribution,
    /// The number of different keys. Keys are decimal integers from 0.
    #[arg(long, value_name = "KEYS", value_parser = clap::value_parser!(u64).range(1..))]
    record_key_range: Option<u64>,
    /// The seed for random keys and payloads.
    #[arg(long, value_name = "SEED", default_value_t = 0, allow_hyphen_values = true)]
    random_seed: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum KeyDistribution {
    /// Null keys.
    None,
    /// Round-robin over --record-key-range.
    Range,
    /// At random from --record-key-range.
    Random,
}

/// The duration of a transaction if none is given.
const TRANSACTION_MS: u64 = 3_000;
/// The maximum number of latency samples, so that memory does not grow with the number of records.
const SAMPLES: u64 = 500_000;
const MEGABYTE: f64 = 1024.0 * 1024.0;

/// A record that was acknowledged.
struct Done {
    latency: Duration,
    bytes: usize,
    warmup: bool,
}

impl ProducerPerfTest {
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        terminal::quick_build::note_unoptimized(&["the benchmark's client"]);
        if (self.key_distribution == KeyDistribution::None) != self.record_key_range.is_none() {
            return Err(Failure::new("use --record-key-range together with --key-distribution range or random"));
        }
        let payloads = self.payloads()?;
        let transactional = self.transactional_id.is_some() || self.transaction_duration_ms.is_some();
        let producer = self.producer(transactional)?;
        if transactional {
            producer.init_transactions().await?;
        }
        let (done, results) = mpsc::unbounded_channel();
        let interval = Duration::from_millis(self.reporting_interval.max(1));
        let warmup = self.warmup_records;
        let measured = tokio::spawn(measure(results, self.num_records.saturating_sub(warmup), interval, warmup > 0));
        let sent = self.send(&producer, payloads, transactional, &done).await;
        drop(done);
        producer.close().await;
        let summary = measured.await?;
        sent?;
        terminal::print(&summary)?;
        if self.print_metrics {
            terminal::warn("--print-metrics has no effect: this client does not have Kafka's client metrics");
        }
        Ok(Printed::new())
    }

    async fn send(
        &self,
        producer: &Producer,
        mut payloads: Payloads,
        transactional: bool,
        done: &mpsc::UnboundedSender<Done>,
    ) -> Result<(), Failure> {
        let transaction = Duration::from_millis(self.transaction_duration_ms.unwrap_or(TRANSACTION_MS));
        let began = Instant::now();
        // A second sequence, so that keys are independent of payloads.
        let random = Random::seeded(!self.random_seed as u64);
        let mut open: Option<Instant> = None;
        for number in 0..self.num_records {
            if transactional && open.is_none() {
                producer.begin_transaction()?;
                open = Some(Instant::now());
            }
            let payload = payloads.next(number);
            let bytes = payload.len();
            let key = self.record_key_range.map(|range| match self.key_distribution {
                KeyDistribution::Random => (random.next_u64() % range).to_string(),
                _ => (number % range).to_string(),
            });
            let mut record = ProducerRecord::to(&self.topic).value(payload);
            if let Some(key) = &key {
                record = record.key(key.as_bytes());
            }
            let sent = Instant::now();
            let delivery = producer.send(record).await?;
            let (done, warmup) = (done.clone(), number < self.warmup_records);
            tokio::spawn(async move {
                match delivery.await {
                    // The receiver is gone if the measurement has ended with an error.
                    Ok(_) => drop(done.send(Done { latency: sent.elapsed(), bytes, warmup })),
                    Err(error) => terminal::error(&error.to_string()),
                }
            });
            if open.is_some_and(|since| since.elapsed() >= transaction) {
                producer.commit_transaction().await?;
                open = None;
            }
            if self.throughput > 0.0 {
                tokio::time::sleep_until(began + Duration::from_secs_f64((number + 1) as f64 / self.throughput)).await;
            }
        }
        if open.is_some() {
            producer.commit_transaction().await?;
        }
        Ok(())
    }

    fn producer(&self, transactional: bool) -> Result<Producer, Failure> {
        let where_to = connect(self.bootstrap_server.clone(), None, None);
        let mut pairs = match &self.command_config {
            Some(file) => client_properties(file)?,
            None => Vec::new(),
        };
        self.command_property.iter().for_each(|(key, value)| set(&mut pairs, key, value));
        login_file::add_to_client(&mut pairs)?;
        if let Some(server) = &self.bootstrap_server {
            set(&mut pairs, "bootstrap.servers", server);
        }
        default(&mut pairs, "client.id", "perf-producer-client");
        match &self.transactional_id {
            Some(id) => set(&mut pairs, "transactional.id", id),
            None if transactional => {
                let id = types::Uuid::from_random(Random::system().next_16());
                default(&mut pairs, "transactional.id", &format!("performance-producer-{id}"));
            }
            None => {}
        }
        let (config, warnings) = ProducerConfig::from_properties(pairs).map_err(|error| where_to.explain(&error))?;
        warnings.iter().for_each(|warning| terminal::warn(&warning.to_string()));
        Ok(Producer::new(config)?)
    }

    fn payloads(&self) -> Result<Payloads, Failure> {
        if let Some(file) = &self.payload_file {
            terminal::print(&format!("Reading payloads from: {}\n", std::path::absolute(file)?.display()))?;
            let content = if Disk::os().exists(file) { input::bytes(file, MAX_PAYLOAD_BYTES)? } else { Vec::new() };
            let text = config::text::decode(&content).map_err(|error| Failure::new(error).about(file.display()))?;
            let all: Vec<Vec<u8>> = text
                .trim_end_matches(&self.payload_delimiter)
                .split(&self.payload_delimiter)
                .map(|it| it.as_bytes().to_vec())
                .collect();
            if text.is_empty() {
                return Err(Failure::new("File does not exist or empty file provided."));
            }
            terminal::print(&format!("Number of records read: {}\n", all.len()))?;
            return Ok(Payloads::OneOf(all, Random::seeded(self.random_seed as u64)));
        }
        Ok(match self.record_size {
            Some(size) => Payloads::Letters(vec![0; size], Random::seeded(self.random_seed as u64)),
            None => Payloads::Numbers(Vec::new()),
        })
    }
}

/// The largest `--payload-file`, which is held in memory.
const MAX_PAYLOAD_BYTES: usize = 512 * 1024 * 1024;

/// The source of record values.
enum Payloads {
    /// Random capital letters, the same in every run.
    Letters(Vec<u8>, Random),
    /// One of these.
    OneOf(Vec<Vec<u8>>, Random),
    /// The record's number.
    Numbers(Vec<u8>),
}

impl Payloads {
    fn next(&mut self, number: u64) -> &[u8] {
        match self {
            Payloads::Letters(buffer, random) => {
                for chunk in buffer.chunks_mut(8) {
                    let letters = random.next_u64().to_be_bytes();
                    chunk.iter_mut().zip(letters).for_each(|(byte, letter)| *byte = b'A' + letter % 26);
                }
                buffer
            }
            Payloads::OneOf(all, random) => &all[(random.next_u64() % all.len() as u64) as usize],
            Payloads::Numbers(buffer) => {
                *buffer = number.to_string().into_bytes();
                buffer
            }
        }
    }
}

/// Counts the acknowledged records, prints the figures of each interval, and returns the summary.
async fn measure(
    mut results: mpsc::UnboundedReceiver<Done>,
    expected: u64,
    interval: Duration,
    has_warmup: bool,
) -> String {
    let mut all = Window::new();
    let mut window = Window::new();
    let mut samples: Vec<Duration> = Vec::new();
    let every = expected.div_ceil(SAMPLES).max(1);
    let mut steady = !has_warmup;
    while let Some(done) = results.recv().await {
        if !steady && !done.warmup {
            // The measurement begins with the first record after the warm-up.
            (all, window, steady) = (Window::new(), Window::new(), true);
        }
        all.add(&done);
        window.add(&done);
        if !done.warmup && all.count.is_multiple_of(every) {
            samples.push(done.latency);
        }
        if window.since.elapsed() >= interval {
            let _ = terminal::print(&window.line());
            window = Window::new();
        }
    }
    all.summary(&mut samples)
}

struct Window {
    since: Instant,
    count: u64,
    bytes: u64,
    total: Duration,
    longest: Duration,
}

impl Window {
    fn new() -> Window {
        Window { since: Instant::now(), count: 0, bytes: 0, total: Duration::ZERO, longest: Duration::ZERO }
    }

    fn add(&mut self, done: &Done) {
        self.count += 1;
        self.bytes += done.bytes as u64;
        self.total += done.latency;
        self.longest = self.longest.max(done.latency);
    }

    /// Records and megabytes a second, and the average latency.
    fn rates(&self) -> (f64, f64, f64) {
        let seconds = self.since.elapsed().as_secs_f64().max(f64::MIN_POSITIVE);
        let average_ms = self.total.as_secs_f64() * 1_000.0 / (self.count.max(1) as f64);
        (self.count as f64 / seconds, self.bytes as f64 / seconds / MEGABYTE, average_ms)
    }

    fn line(&self) -> String {
        let (records, megabytes, average) = self.rates();
        format!(
            "{} records sent, {records:.1} records/sec ({megabytes:.2} MB/sec), {average:.1} ms avg latency, {:.1} ms max latency.\n",
            self.count,
            self.longest.as_secs_f64() * 1_000.0
        )
    }

    fn summary(&self, samples: &mut [Duration]) -> String {
        samples.sort_unstable();
        let percentile = |part: f64| {
            let place = ((part * samples.len() as f64) as usize).min(samples.len().saturating_sub(1));
            samples.get(place).map_or(0, Duration::as_millis)
        };
        let (records, megabytes, average) = self.rates();
        format!(
            "{} records sent, {records:.1} records/sec ({megabytes:.2} MB/sec), {average:.2} ms avg latency, {:.2} ms max latency, \
             {} ms 50th, {} ms 95th, {} ms 99th, {} ms 99.9th.\n",
            self.count,
            self.longest.as_secs_f64() * 1_000.0,
            percentile(0.5),
            percentile(0.95),
            percentile(0.99),
            percentile(0.999)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads_follow_the_flags() {
        let mut letters = Payloads::Letters(vec![0; 11], Random::seeded(0));
        assert!(letters.next(0).iter().all(u8::is_ascii_uppercase));
        assert_eq!(Payloads::Numbers(Vec::new()).next(7), b"7");
    }

    #[test]
    fn percentiles_are_those_of_the_sorted_samples() {
        let mut samples: Vec<Duration> = (1..=1_000).rev().map(Duration::from_millis).collect();
        let text = Window::new().summary(&mut samples);
        assert!(text.ends_with("501 ms 50th, 951 ms 95th, 991 ms 99th, 1000 ms 99.9th.\n"), "{text}");
        assert!(Window::new().summary(&mut []).contains("0 ms 50th"));
    }
}
