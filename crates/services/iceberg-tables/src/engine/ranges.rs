//! Reads ranges of a topic's offsets once, with a consumer of its own.

use std::collections::BTreeMap;
use std::ops::Range;

use tokio::time::Instant;
use types::TopicPartition;
use vltava_client::{Consumer, ConsumerRecords};

use super::{READ_TIMEOUT, TICK};
use crate::Shared;
use crate::error::{Error, Result};

pub(super) fn failed(error: impl std::fmt::Display) -> Error {
    Error::Unavailable(error.to_string())
}

pub(crate) struct RangeReader {
    consumer: Consumer,
    /// What is left of each range.
    open: BTreeMap<TopicPartition, Range<i64>>,
    /// When a position last advanced.
    moved: Instant,
}

impl RangeReader {
    pub(crate) fn new(shared: &Shared, mut open: BTreeMap<TopicPartition, Range<i64>>) -> Result<RangeReader> {
        open.retain(|_, range| !range.is_empty());
        let mut consumer = Consumer::new(shared.config.consumer.clone()).map_err(failed)?;
        consumer.assign(open.keys().cloned()).map_err(failed)?;
        for (partition, range) in &open {
            consumer.seek(partition, range.start).map_err(failed)?;
        }
        Ok(RangeReader { consumer, open, moved: Instant::now() })
    }

    /// The next records, which can go beyond their range. `None` at the end of all ranges.
    /// A result can be empty. Fails if no position has advanced for `READ_TIMEOUT`.
    pub(crate) async fn next(&mut self) -> Result<Option<ConsumerRecords>> {
        if self.open.is_empty() {
            return Ok(None);
        }
        // A poll that has records ready need not yield, so a long read would keep other tasks from running.
        tokio::task::yield_now().await;
        let records = self.consumer.poll(TICK).await.map_err(failed)?;

        // The positions also pass offsets without records, such as transaction markers, which the records would not
        // show.
        for (partition, position) in self.consumer.positions() {
            let Some(range) = self.open.get_mut(&partition).filter(|range| range.start != position.offset) else {
                continue;
            };
            self.moved = Instant::now();
            range.start = position.offset;
            if range.is_empty() {
                self.open.remove(&partition);
                self.consumer.pause(&[partition]).map_err(failed)?;
            }
        }
        if self.moved.elapsed() > READ_TIMEOUT {
            return Err(failed("the brokers do not return its records"));
        }
        Ok(Some(records))
    }
}
