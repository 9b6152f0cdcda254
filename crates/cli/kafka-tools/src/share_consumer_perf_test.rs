//! `kafka-share-consumer-perf-test`: how fast the members of a share group read and accept records.

use std::num::NonZeroU64;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use clap::{ArgAction, Parser, value_parser};
use runtime::Clock;
use terminal::exit::Failure;
use terminal::pairs::{default, set};
use terminal::parse;
use vltava_client::{ShareConsumer, ShareConsumerConfig};

use super::console_share_consumer::{config, properties};
use super::consumer_perf_test::{MEGABYTE, POLL};
use super::date_format::DateFormat;
use super::printed::Printed;

/// The upper bound of `group.share.max.size`.
const MAX_MEMBERS: i64 = 1000;

/// Measure share consumer performance.
#[derive(Debug, Parser)]
pub(crate) struct ShareConsumerPerfTest {
    /// The server to connect to.
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: String,
    /// The topic.
    #[arg(long)]
    topic: String,
    /// Number of records.
    #[arg(long, value_name = "RECORDS", alias = "messages")]
    num_records: u64,
    /// The share group.
    #[arg(long, value_name = "ID", default_value = "perf-share-consumer")]
    group: String,
    /// Number of share consumers.
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = value_parser!(u32).range(1..=MAX_MEMBERS))]
    threads: u32,
    /// Maximum bytes in one fetch response.
    #[arg(long, value_name = "BYTES", default_value_t = 1_048_576)]
    fetch_size: u32,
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
    /// Also print the totals of each consumer.
    #[arg(long)]
    show_consumer_stats: bool,
    /// Also print statistics for each reporting interval.
    #[arg(long)]
    show_detailed_stats: bool,
    /// Interval between progress reports, in milliseconds.
    #[arg(long, value_name = "MS", default_value = "5000", value_parser = parse::millis::<NonZeroU64>)]
    reporting_interval: NonZeroU64,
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

/// The totals at one time.
#[derive(Clone, Copy)]
struct Progress {
    at_ms: i64,
    records: u64,
    bytes: usize,
}

impl ShareConsumerPerfTest {
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        terminal::quick_build::note_unoptimized(&["the benchmark's client"]);
        let config = self.config()?;
        if !self.hide_header {
            terminal::print(
                "start.time, end.time, data.consumed.in.MB, MB.sec, nMsg.sec, data.consumed.in.nMsg, fetch.time.ms\n",
            )?;
        }
        let start = Progress { at_ms: Clock::system().now_ms(), records: 0, bytes: 0 };
        let (tool, count, mut members) = (Arc::new(self), Arc::new(AtomicU64::new(0)), Vec::new());
        for number in 1..=tool.threads {
            let mut config = config.clone();
            if tool.threads > 1 {
                config.client.client_id += &format!("-{number}");
            }
            let client_id = config.client.client_id.clone();
            members.push((number, client_id, tokio::spawn(tool.clone().read(config, number, start, count.clone()))));
        }
        let (mut printed, mut total) = (Printed::new(), start);
        for (number, client_id, member) in members {
            let end = member.await??;
            total.at_ms = total.at_ms.max(end.at_ms);
            total.records += end.records;
            total.bytes += end.bytes;
            if tool.show_consumer_stats {
                let line = tool.line(start, end);
                printed
                    .line(format!("Share consumer {number} having client id {client_id} consumption metrics- {line}"));
            }
        }
        if total.records < tool.num_records {
            printed.line(format!(
                "WARNING: Exiting before consuming the expected number of records: timeout ({} ms) exceeded. You can \
                 use the --timeout option to increase the timeout.",
                tool.timeout
            ));
        }
        printed.line(tool.line(start, total));
        if tool.print_metrics {
            terminal::warn("--print-metrics has no effect: this client does not have Kafka's client metrics");
        }
        Ok(printed)
    }

    /// Runs one member. `count` is the number of records of all members.
    async fn read(
        self: Arc<Self>,
        config: ShareConsumerConfig,
        number: u32,
        start: Progress,
        count: Arc<AtomicU64>,
    ) -> Result<Progress, Failure> {
        let (mut consumer, clock) = (ShareConsumer::new(config)?, Clock::system());
        consumer.subscribe([&self.topic]);
        let (mut now, mut reported, mut idle) = (start, start, Duration::ZERO);
        while count.load(Ordering::Relaxed) < self.num_records && idle <= Duration::from_millis(self.timeout) {
            let records = consumer.poll(POLL).await?;
            idle = if records.is_empty() { idle + POLL } else { Duration::ZERO };
            count.fetch_add(records.len() as u64, Ordering::Relaxed);
            for record in records {
                now.records += 1;
                now.bytes += record.key.iter().chain(&record.value).map(Bytes::len).sum::<usize>();
                record.accept();
            }
            now.at_ms = clock.now_ms();
            if self.show_detailed_stats && now.at_ms.abs_diff(reported.at_ms) >= self.reporting_interval.get() {
                terminal::print(&format!("{} for share consumer {number}\n", self.line(reported, now)))?;
                reported = now;
            }
        }
        if let Err(error) = consumer.close().await {
            terminal::warn(&error.to_string());
        }
        Ok(now)
    }

    /// The totals at `to`, and the rates since `from`.
    fn line(&self, from: Progress, to: Progress) -> String {
        let millis = (to.at_ms - from.at_ms).max(1);
        let rate = |amount: f64| amount * 1000.0 / millis as f64;
        format!(
            "{}, {}, {:.4}, {:.4}, {:.4}, {}, {millis}",
            self.date_format.text(from.at_ms),
            self.date_format.text(to.at_ms),
            to.bytes as f64 / MEGABYTE,
            rate((to.bytes - from.bytes) as f64 / MEGABYTE),
            rate((to.records - from.records) as f64),
            to.records,
        )
    }

    fn config(&self) -> Result<ShareConsumerConfig, Failure> {
        let mut pairs = properties(&self.bootstrap_server, self.command_config.clone(), &self.command_property)?;
        default(&mut pairs, "client.id", "perf-share-consumer-client");
        default(&mut pairs, "check.crcs", "false");
        set(&mut pairs, "group.id", &self.group);
        set(&mut pairs, "receive.buffer.bytes", &self.socket_buffer_size.to_string());
        set(&mut pairs, "fetch.max.bytes", &self.fetch_size.to_string());
        config(pairs)
    }
}
