//! Records on their way: many at a time, and the first that fails ends it. Whatever ends it, what was sent is waited for.

use std::collections::VecDeque;

use vltava_client::{ConfigError, Delivery, Producer, ProducerConfig, ProducerRecord};

use super::line_format::Outgoing;
use super::stop::Stop;
use crate::exit::Failure;
use crate::login_file;
use crate::output::terminal;

/// Records that have been sent and not been answered yet.
const UNANSWERED: usize = 10_000;

/// A producer and what it has under way.
pub(crate) struct Sending {
    producer: Producer,
    topic: String,
    pending: VecDeque<Delivery>,
    written: u64,
}

impl Sending {
    /// Sends to this topic.
    pub(crate) fn new(
        mut pairs: Vec<(String, String)>,
        topic: String,
        explain: impl Fn(&ConfigError) -> Failure,
    ) -> Result<Sending, Failure> {
        login_file::add_to_client(&mut pairs)?;
        let (config, warnings) = ProducerConfig::from_properties(pairs).map_err(|error| explain(&error))?;
        warnings.iter().for_each(|warning| terminal::warn(&warning.to_string()));
        Ok(Sending { producer: Producer::new(config)?, topic, pending: VecDeque::new(), written: 0 })
    }

    /// Sends a record; waits only where too many are under way, or nobody takes them. Not for long where somebody has asked to stop.
    pub(crate) async fn send(&mut self, record: &Outgoing, stop: &mut Stop) -> Result<(), Failure> {
        stop.finish(self.hand_over(record)).await.unwrap_or_else(|| Err(interrupted()))
    }

    async fn hand_over(&mut self, record: &Outgoing) -> Result<(), Failure> {
        let headers: Vec<(&str, Option<&[u8]>)> =
            record.headers.iter().map(|(key, value)| (key.as_str(), value.as_deref())).collect();
        let sent = ProducerRecord {
            topic: &self.topic,
            partition: record.partition,
            timestamp_ms: record.timestamp_ms,
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: &headers,
        };
        let delivery = self.producer.send(sent).await?;
        self.pending.push_back(delivery);
        if self.pending.len() > UNANSWERED {
            self.settle_oldest().await?;
        }
        Ok(())
    }

    /// Waits for everything that is under way, with the same exception.
    pub(crate) async fn settle(&mut self, stop: &mut Stop) -> Result<(), Failure> {
        stop.finish(self.settle_all()).await.unwrap_or_else(|| Err(interrupted()))
    }

    async fn settle_all(&mut self) -> Result<(), Failure> {
        let mut settled = Ok(());
        while !self.pending.is_empty() {
            settled = settled.and(self.settle_oldest().await);
        }
        settled
    }

    async fn settle_oldest(&mut self) -> Result<(), Failure> {
        if let Some(delivery) = self.pending.pop_front() {
            delivery.await?;
            self.written += 1;
        }
        Ok(())
    }

    /// Ends, after everything under way was written or failed; who has asked to stop waits a moment for that. How many records are known
    /// to be written, and what became of the others.
    pub(crate) async fn end(mut self, stop: &mut Stop) -> (u64, Result<(), Failure>) {
        match stop.finish(self.settle_all()).await {
            Some(settled) => {
                stop.finish(self.producer.close()).await;
                (self.written, settled)
            }
            None => (self.written, Err(interrupted())),
        }
    }
}

fn interrupted() -> Failure {
    Failure::new("interrupted: the last records sent were not acknowledged, so they may or may not have been written")
}
