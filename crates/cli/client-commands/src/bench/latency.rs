//! `vltava bench latency`.

use std::time::Duration;

use clap::Args;
use terminal::connect::Connect;
use terminal::exit::Failure;
use terminal::output::Report;
use terminal::pairs::{default, set};
use tokio::time::Instant;
use vltava_client::{Consumer, ConsumerConfig, Producer, ProducerConfig, ProducerRecord};

use super::consume::all_partitions;
use super::produce::{EVERY, positive};
use super::{Subject, Times};

/// The first records include the connection setup, so they are sent but not counted.
const WARM_UP: Duration = Duration::from_secs(1);
/// A record that has not arrived after this time counts as lost.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(30);
/// The length of the scheduled send time with which each value starts.
const MOMENT_BYTES: usize = 8;

/// Measure end-to-end latency, from a record's scheduled send time until a consumer receives it.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava bench latency
  vltava bench latency --rate 5000 --seconds 60 --client acks=all")]
pub(crate) struct Latency {
    #[command(flatten)]
    subject: Subject,
    /// Records per second.
    #[arg(long, default_value = "1000", value_parser = positive)]
    rate: f64,
    /// Duration in seconds, or with a unit.
    #[arg(long, default_value = "10", value_parser = seconds)]
    seconds: f64,
    /// Record size in bytes, at least 8.
    #[arg(long, value_name = "BYTES", default_value_t = 1024, value_parser = terminal::parse::bytes)]
    size: usize,
}

/// Parses a duration with a unit, such as `2m`, or a plain number of seconds.
fn seconds(text: &str) -> Result<f64, String> {
    // The argument 1 is the unit of the result in milliseconds.
    let with_unit = config::units::in_units(text, 1).filter(|ms| *ms > 0);
    with_unit.map_or_else(|| positive(text), |ms| Ok(ms as f64 / 1000.0))
}

impl Latency {
    /// Produces records at a fixed rate while consuming them, and reports the percentiles of their latency.
    /// `with_topic` supplies the user's topic, or else a temporary one that it deletes afterwards.
    pub(super) async fn run(self, connect: &Connect) -> Result<Report, Failure> {
        self.subject
            .with_topic(connect, async |topic| {
                let mut consumer = self.consumer(connect, topic).await?;
                // Once the consumer has found its partitions' end offsets, it cannot miss the first record.
                for partition in consumer.assignment() {
                    consumer.position(&partition).await?;
                }

                let began = Instant::now();
                // `warm_up` and `total` are numbers of records.
                let warm_up = (WARM_UP.as_secs_f64() * self.rate).ceil() as u64;
                let total = warm_up + (self.seconds * self.rate).ceil() as u64;
                let sending = tokio::spawn(send(
                    self.producer(connect)?,
                    topic.to_owned(),
                    vec![b'v'; self.size.max(MOMENT_BYTES)],
                    Duration::from_secs_f64(1.0 / self.rate),
                    total,
                    began,
                ));

                // An error of the sender is returned first, because it explains why records did not arrive.
                let times = receive(&mut consumer, warm_up, total, began).await;
                sending.await??;
                consumer.close().await?;
                let times = times?;

                // `line` adds to the text output, and `set` to the output of `--json`.
                let mut report = Report::new();
                report.line(format!("{} records, {} per second: {}", total - warm_up, self.rate, times.text()));
                report.set("records", total - warm_up);
                report.set("latency_ms", times.document());
                Ok(report)
            })
            .await
    }

    fn producer(&self, connect: &Connect) -> Result<Producer, Failure> {
        let mut pairs = self.subject.pairs(connect)?;
        // `default` sets a key only if the user has not.
        default(&mut pairs, "linger.ms", "0");
        let (config, warnings) = ProducerConfig::from_properties(pairs).map_err(|error| connect.explain(&error))?;
        for warning in warnings.iter() {
            terminal::warn(&warning.to_string());
        }
        Ok(Producer::new(config)?)
    }

    async fn consumer(&self, connect: &Connect, topic: &str) -> Result<Consumer, Failure> {
        let mut pairs = self.subject.pairs(connect)?;
        set(&mut pairs, "auto.offset.reset", "latest");
        // The warnings are not printed here, because `producer` prints those for the same properties.
        let (config, _) = ConsumerConfig::from_properties(pairs).map_err(|error| connect.explain(&error))?;
        let mut consumer = Consumer::new(config)?;
        consumer.assign(all_partitions(connect, topic).await?)?;
        Ok(consumer)
    }
}

/// Sends `total` records, one every `pace`. Each value starts with its scheduled time in nanoseconds since `began`, so
/// a sender that falls behind adds to the latency.
async fn send(
    producer: Producer,
    topic: String,
    mut value: Vec<u8>,
    pace: Duration,
    total: u64,
    began: Instant,
) -> Result<(), Failure> {
    for number in 0..total {
        let moment = Duration::from_secs_f64(pace.as_secs_f64() * number as f64);
        tokio::time::sleep_until(began + moment).await;
        value[..MOMENT_BYTES].copy_from_slice(&(moment.as_nanos() as u64).to_be_bytes());
        // The acknowledgement is not awaited, because that would delay the next record.
        drop(producer.send(ProducerRecord::to(&topic).value(&value)).await?);
    }
    producer.close().await;
    Ok(())
}

/// Receives `total` records, and returns the latencies of all but the first `warm_up`.
async fn receive(consumer: &mut Consumer, warm_up: u64, total: u64, began: Instant) -> Result<Times, Failure> {
    let mut times = Times::new()?;
    let mut received = 0;
    let mut last_progress = Duration::ZERO;

    while received < total {
        let records = consumer.poll(ARRIVAL_TIMEOUT).await?;
        let now = began.elapsed();
        if records.is_empty() {
            let seconds = ARRIVAL_TIMEOUT.as_secs();
            return Err(Failure::new(format!(
                "received {received} of {total} records, and none in the last {seconds} s"
            )));
        }

        // `EVERY` is the interval between progress updates.
        if now >= last_progress + EVERY {
            last_progress = now;
            terminal::progress(&format!("{received} of {total} records received"));
        }

        for record in &records {
            // A value that is too short for a send time is another producer's. A longer one cannot be recognized.
            let Some(moment) = record.value.as_ref().and_then(|value| value.first_chunk::<MOMENT_BYTES>()) else {
                continue;
            };
            received += 1;
            if received > warm_up {
                times.add(now.saturating_sub(Duration::from_nanos(u64::from_be_bytes(*moment))));
            }
        }
    }
    Ok(times)
}
