//! `vltava bench produce`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clap::Args;
use terminal::connect::Connect;
use terminal::exit::Failure;
use terminal::output::Report;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use vltava_client::{Delivery, Producer, ProducerConfig, ProducerRecord};

use super::{Subject, Times, rates};

/// The maximum number of pending acknowledgements. The producer's own memory limit is usually reached first.
const AHEAD: usize = 100_000;
/// The interval between progress updates on the terminal.
pub(super) const EVERY: Duration = Duration::from_millis(500);

/// Measure producer throughput and acknowledgement latency.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava bench produce
  vltava bench produce --records 5000000 --size 1024 --client acks=all --client compression.type=lz4
  vltava bench produce --rate 2000 --producers 4")]
pub(crate) struct Produce {
    #[command(flatten)]
    subject: Subject,
    #[command(flatten)]
    load: Load,
    /// Maximum records per second, for all producers together.
    #[arg(long, value_name = "RECORDS", value_parser = positive)]
    rate: Option<f64>,
    /// Number of concurrent producers.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    producers: u64,
}

/// The records to produce.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct Load {
    /// Number of records.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) records: u64,
    /// Record size in bytes.
    #[arg(long, value_name = "BYTES", default_value_t = 100, value_parser = terminal::parse::bytes)]
    pub(super) size: usize,
}

pub(super) fn positive(text: &str) -> Result<f64, String> {
    let number = text.parse::<f64>().ok().filter(|number| number.is_finite() && *number > 0.0);
    number.ok_or_else(|| "expected a number greater than 0".to_owned())
}

impl Produce {
    pub(super) async fn run(self, connect: &Connect) -> Result<Report, Failure> {
        // `with_topic` runs the closure on the benchmark's topic, and deletes the topic afterwards if it has created
        // it.
        self.subject
            .with_topic(connect, async |topic| {
                let began = Instant::now();
                let times = write(&self.subject, connect, topic, self.load, self.producers, self.rate).await?;
                let seconds = began.elapsed().as_secs_f64();
                let mut report = Report::new();
                rates(&mut report, self.load.records, self.load.records * self.load.size as u64, seconds);
                report.line(format!("acknowledged after {}", times.text()));
                report.set("acknowledged_after_ms", times.document());
                Ok(report)
            })
            .await
    }
}

/// Writes all records and waits for the last acknowledgement.
/// `subject` adds the benchmark's client properties to those of `connect`. `rate` limits the records per second of all
/// producers together. The result is a histogram of the records' times until their acknowledgement.
pub(super) async fn write(
    subject: &Subject,
    connect: &Connect,
    topic: &str,
    load: Load,
    producers: u64,
    rate: Option<f64>,
) -> Result<Times, Failure> {
    let sent = Arc::new(AtomicU64::new(0));
    let mut running = JoinSet::new();
    for number in 0..producers {
        // If an invalid property came from a flag, `explain` names the flag in the error.
        let (config, warnings) =
            ProducerConfig::from_properties(subject.pairs(connect)?).map_err(|error| connect.explain(&error))?;
        // All producers have the same settings, so only the first prints the warnings.
        if number == 0 {
            for warning in warnings.iter() {
                terminal::warn(&warning.to_string());
            }
        }
        // The first producers take one record each of the remainder.
        let record_count = load.records / producers + u64::from(number < load.records % producers);
        let pace = rate.map(|rate| Duration::from_secs_f64(producers as f64 / rate));
        let writer = One { producer: Producer::new(config)?, topic: topic.to_owned(), size: load.size, pace };
        running.spawn(writer.write(record_count, sent.clone()));
    }

    let mut times = Times::new()?;
    let mut progress_timer = tokio::time::interval(EVERY);
    loop {
        tokio::select! {
            done = running.join_next() => match done {
                Some(done) => times.merge(&done??)?,
                None => return Ok(times),
            },
            _ = progress_timer.tick() => {
                terminal::progress(&format!("{} of {} records sent", sent.load(Ordering::Relaxed), load.records));
            }
        }
    }
}

/// One of the concurrent producers.
struct One {
    producer: Producer,
    topic: String,
    size: usize,
    /// The interval between two of its records, or `None` for no limit.
    pace: Option<Duration>,
}

impl One {
    /// Sends this number of records, while a second task awaits their acknowledgements. `sent` counts for the progress
    /// line.
    async fn write(self, records: u64, sent: Arc<AtomicU64>) -> Result<Times, Failure> {
        let (ahead, acknowledged) = mpsc::channel(AHEAD);
        let times = tokio::spawn(take_acknowledgements(acknowledged));
        let value = vec![b'v'; self.size];
        let began = Instant::now();
        for number in 0..records {
            // A record that is late counts from when it should have been sent.
            let moment = match self.pace {
                Some(pace) => {
                    let moment = began + Duration::from_secs_f64(pace.as_secs_f64() * number as f64);
                    tokio::time::sleep_until(moment).await;
                    moment
                }
                None => Instant::now(),
            };
            let delivery = self.producer.send(ProducerRecord::to(&self.topic).value(&value)).await?;
            sent.fetch_add(1, Ordering::Relaxed);
            // The receiver is gone if a record has failed, and it reports the cause.
            if ahead.send((moment, delivery)).await.is_err() {
                break;
            }
        }
        // Closing the channel lets the second task end after the last acknowledgement.
        drop(ahead);
        self.producer.flush().await;
        times.await?
    }
}

/// Awaits the deliveries in order, and records the time from each one's send time. It stops at the first failure.
async fn take_acknowledgements(mut deliveries: mpsc::Receiver<(Instant, Delivery)>) -> Result<Times, Failure> {
    let mut times = Times::new()?;
    while let Some((moment, delivery)) = deliveries.recv().await {
        delivery.await?;
        times.add(moment.elapsed());
    }
    Ok(times)
}
