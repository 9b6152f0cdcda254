//! `kafka-consumer-perf-test`: how fast records are read.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Parser};
use runtime::{Clock, Random};
use terminal::exit::Failure;
use terminal::pairs::{default, set};
use terminal::{login_file, parse};
use tokio::time::Instant;
use vltava_client::{Consumer, ConsumerConfig};

use super::arguments::connect;
use super::date_format::DateFormat;
use super::printed::Printed;

/// Measure consumer performance.
#[derive(Debug, Parser)]
pub(crate) struct ConsumerPerfTest {
    /// The server to connect to.
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: String,
    /// The topic.
    #[arg(long, conflicts_with = "include", required_unless_present = "include")]
    topic: Option<String>,
    /// A regular expression that selects the topics.
    #[arg(long, value_name = "REGEX")]
    include: Option<String>,
    /// Number of records.
    #[arg(long, value_name = "RECORDS", alias = "messages")]
    num_records: u64,
    /// The group id [default: a generated unique id].
    #[arg(long, value_name = "ID")]
    group: Option<String>,
    /// Maximum bytes per partition in one fetch response.
    #[arg(long, value_name = "BYTES", default_value_t = 1_048_576)]
    fetch_size: u32,
    /// Start at the latest offset if the group has no committed offset.
    #[arg(long)]
    from_latest: bool,
    /// Size of the socket receive buffer.
    #[arg(long, value_name = "BYTES", default_value_t = 2_097_152)]
    socket_buffer_size: u32,
    /// A file with consumer properties.
    #[arg(long, value_name = "FILE", alias = "consumer.config")]
    command_config: Option<PathBuf>,
    /// A consumer property; may be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::pair, action = ArgAction::Append)]
    command_property: Vec<(String, String)>,
    /// Has no effect: this client does not have Kafka's client metrics.
    #[arg(long)]
    print_metrics: bool,
    /// Print statistics for each reporting interval instead of the totals.
    #[arg(long)]
    show_detailed_stats: bool,
    /// Interval between progress reports, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 5_000, value_parser = parse::millis::<u64>)]
    reporting_interval: u64,
    /// Exit if no record arrives for this many milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 10_000, num_args = 0..=1, default_missing_value = "10000")]
    #[arg(value_parser = parse::millis::<u64>)]
    timeout: u64,
    /// The format of times, as a Java SimpleDateFormat pattern.
    #[arg(long, value_name = "FORMAT", default_value = "yyyy-MM-dd HH:mm:ss:SSS", value_parser = DateFormat::parse)]
    date_format: DateFormat,
    /// Do not print the header.
    #[arg(long)]
    hide_header: bool,
}

/// How long one poll waits.
pub(super) const POLL: Duration = Duration::from_millis(100);
pub(super) const MEGABYTE: f64 = 1024.0 * 1024.0;

/// The totals of the records read.
#[derive(Clone, Copy, Default)]
struct Read {
    records: u64,
    bytes: u64,
}

impl ConsumerPerfTest {
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        terminal::quick_build::note_unoptimized(&["the benchmark's client"]);
        if !self.hide_header {
            let first = if self.show_detailed_stats { "time, threadId" } else { "start.time, end.time" };
            terminal::print(&format!(
                "{first}, data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, rebalance.time.ms, fetch.time.ms, \
                 fetch.MB.sec, fetch.nMsg.sec\n"
            ))?;
        }
        let mut consumer = Consumer::new(self.config()?)?;
        match (&self.topic, &self.include) {
            (Some(topic), _) => consumer.subscribe([topic.clone()])?,
            (None, Some(pattern)) => consumer.subscribe_pattern(pattern)?,
            (None, None) => return Err(Failure::new("Exactly one of --include/--topic is required.")),
        }
        let clock = Clock::system();
        let (began_ms, began) = (clock.now_ms(), Instant::now());
        let (read, joining) = self.read(&mut consumer, &clock).await?;
        let (ended_ms, elapsed) = (clock.now_ms(), began.elapsed());
        consumer.close().await?;
        if !self.show_detailed_stats {
            let times = format!("{}, {}", self.date_format.text(began_ms), self.date_format.text(ended_ms));
            terminal::print(&format!("{times}, {}\n", numbers(read, read, elapsed, joining)))?;
        }
        if self.print_metrics {
            terminal::warn("--print-metrics has no effect: this client does not have Kafka's client metrics");
        }
        Ok(Printed::new())
    }

    /// Returns the totals, and the time until there was something to read.
    async fn read(&self, consumer: &mut Consumer, clock: &Clock) -> Result<(Read, Duration), Failure> {
        let (began, mut joining) = (Instant::now(), None);
        let (mut read, mut reported) = (Read::default(), Read::default());
        let (mut last_record, mut last_report) = (Instant::now(), Instant::now());
        let mut joined_in_interval = Duration::ZERO;
        while read.records < self.num_records && last_record.elapsed() <= Duration::from_millis(self.timeout) {
            let records = consumer.poll(POLL).await?;
            if joining.is_none() && !consumer.assignment().is_empty() {
                let took = began.elapsed();
                (joining, joined_in_interval) = (Some(took), took);
            }
            if !records.is_empty() {
                last_record = Instant::now();
            }
            for record in &records {
                let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len) as u64;
                read.records += 1;
                read.bytes += length(&record.key) + length(&record.value);
            }
            let interval = last_report.elapsed();
            if interval >= Duration::from_millis(self.reporting_interval) {
                if self.show_detailed_stats {
                    let new = Read { records: read.records - reported.records, bytes: read.bytes - reported.bytes };
                    let time = self.date_format.text(clock.now_ms());
                    terminal::print(&format!("{time}, 0, {}\n", numbers(read, new, interval, joined_in_interval)))?;
                }
                (reported, last_report, joined_in_interval) = (read, Instant::now(), Duration::ZERO);
            }
        }
        if read.records < self.num_records {
            terminal::print(&format!(
                "WARNING: Exiting before consuming the expected number of records: timeout ({} ms) exceeded. You can use the \
                 --timeout option to increase the timeout.\n",
                self.timeout
            ))?;
        }
        Ok((read, joining.unwrap_or_default()))
    }

    fn config(&self) -> Result<ConsumerConfig, Failure> {
        let where_to = connect(Some(self.bootstrap_server.clone()), None, self.command_config.clone());
        let mut pairs = where_to.pairs()?;
        self.command_property.iter().for_each(|(key, value)| set(&mut pairs, key, value));
        login_file::add_to_client(&mut pairs)?;
        pairs.retain(|(key, value)| !(key == "client.id" && value == "vltava"));
        default(&mut pairs, "client.id", "perf-consumer-client");
        let group =
            self.group.clone().unwrap_or_else(|| format!("perf-consumer-{}", Random::system().next_u64() % 100_000));
        set(&mut pairs, "group.id", &group);
        set(&mut pairs, "receive.buffer.bytes", &self.socket_buffer_size.to_string());
        set(&mut pairs, "max.partition.fetch.bytes", &self.fetch_size.to_string());
        set(&mut pairs, "auto.offset.reset", if self.from_latest { "latest" } else { "earliest" });
        default(&mut pairs, "check.crcs", "false");
        let (config, warnings) = ConsumerConfig::from_properties(pairs).map_err(|error| where_to.explain(&error))?;
        warnings.iter().for_each(|warning| terminal::warn(&warning.to_string()));
        Ok(config)
    }
}

/// Megabytes and records so far, their rates in this span, and the same without the time of joining.
fn numbers(total: Read, new: Read, elapsed: Duration, joining: Duration) -> String {
    let seconds = elapsed.as_secs_f64().max(f64::MIN_POSITIVE);
    let fetching = elapsed.saturating_sub(joining);
    let rate = |amount: f64, seconds: f64| if seconds > 0.0 { amount / seconds } else { 0.0 };
    let megabytes = new.bytes as f64 / MEGABYTE;
    format!(
        "{:.4}, {:.4}, {}, {:.4}, {}, {}, {:.4}, {:.4}",
        total.bytes as f64 / MEGABYTE,
        megabytes / seconds,
        total.records,
        new.records as f64 / seconds,
        joining.as_millis(),
        fetching.as_millis(),
        rate(megabytes, fetching.as_secs_f64()),
        rate(new.records as f64, fetching.as_secs_f64())
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_those_of_the_span() {
        let total = Read { records: 30, bytes: 3 << 20 };
        let new = Read { records: 10, bytes: 1 << 20 };
        let text = numbers(total, new, Duration::from_secs(2), Duration::from_secs(1));
        assert_eq!(text, "3.0000, 0.5000, 30, 5.0000, 1000, 1000, 1.0000, 10.0000");
        assert!(numbers(total, new, Duration::from_secs(1), Duration::from_secs(5)).ends_with("0, 0.0000, 0.0000"));
    }
}
