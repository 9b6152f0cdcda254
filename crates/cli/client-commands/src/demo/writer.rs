//! Produces the generated records.

use std::time::Duration;

use runtime::{Clock, Random};
use terminal::connect::settings::Settings;
use terminal::exit::Failure;
use vltava_client::{Producer, ProducerConfig, ProducerRecord};

use super::generator::Generator;
use super::schemas::Encoders;
use super::uses::Topic;

/// The interval between two ticks. A tick is one round of generated records.
const TICK_MS: i64 = 200;
/// New topics get the records of the last minute, so that windows and searches have input at once.
pub(super) const PAST_MS: i64 = 60_000;
/// A node that has gone is reported after this time, instead of the client's two minutes.
const SLOW_WRITE: Duration = Duration::from_secs(5);

pub(super) struct Writer {
    producer: Producer,
    generator: Generator,
    topics: Vec<&'static str>,
    /// The encoder of each topic that has a schema. The other topics get the JSON text.
    encoders: Encoders,
}

impl Writer {
    pub(super) fn new(settings: &Settings, topics: &[&Topic], encoders: Encoders) -> Result<Writer, Failure> {
        let (config, _) = ProducerConfig::from_properties(settings.pairs.clone())?;
        Ok(Writer {
            producer: Producer::new(config)?,
            generator: Generator::new(Random::system()),
            topics: topics.iter().map(|topic| topic.name).collect(),
            encoders,
        })
    }

    /// Writes one tick, or with `with_past` the last minute. After this, every topic that the demo writes has a record.
    pub(super) async fn write_first(&mut self, with_past: bool) -> Result<(), Failure> {
        self.write(if with_past { PAST_MS / TICK_MS } else { 1 }).await
    }

    /// Writes one tick of records every `TICK_MS`. It returns only if a write fails.
    pub(super) async fn keep_writing(&mut self) -> Failure {
        loop {
            tokio::time::sleep(Duration::from_millis(TICK_MS.unsigned_abs())).await;

            // The write is pinned, so that it continues after the timeout instead of being cancelled.
            let mut writing = std::pin::pin!(self.write(1));
            let outcome = match tokio::time::timeout(SLOW_WRITE, &mut writing).await {
                Ok(outcome) => outcome,
                Err(_) => {
                    terminal::warn("the cluster has acknowledged nothing for 5 s; still trying");
                    writing.await
                }
            };
            if let Err(failure) = outcome {
                return failure;
            }
        }
    }

    /// Writes this number of ticks, ending at the current time, and waits for their acknowledgements.
    async fn write(&mut self, ticks: i64) -> Result<(), Failure> {
        let now_ms = Clock::system().now_ms();
        let mut deliveries = Vec::new();
        for time_ms in (0..ticks).rev().map(|age| now_ms - age * TICK_MS) {
            // The generator makes records for all demo topics, but those with schemas are left out if no Schema
            // Registry is known.
            for record in self.generator.tick(time_ms).into_iter().filter(|record| self.topics.contains(&record.topic))
            {
                let mut value = Vec::new();
                match self.encoders.get(record.topic) {
                    Some(encoder) => encoder.encode_json(&record.value, &mut value)?,
                    None => value = record.value.into_bytes(),
                }
                let outgoing = ProducerRecord::to(record.topic).key(&record.key).value(&value).timestamp_ms(time_ms);
                deliveries.push(self.producer.send(outgoing).await?);
            }
        }

        for delivery in deliveries {
            delivery.await?;
        }
        Ok(())
    }
}
