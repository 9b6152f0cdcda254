//! The consumer's records as a `Stream`.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_core::Stream;

use super::Consumer;
use super::error::ConsumerError;
use super::membership::Polling;
use super::records::ConsumerRecord;

/// A stream of a consumer's records, created by [`Consumer::stream`]. It never ends: it yields an error as an item and
/// then continues.
pub struct RecordStream<'a> {
    consumer: &'a mut Consumer,
    /// Set while the application waits for a record, which counts as polling. Processing time counts towards
    /// `max.poll.interval.ms`.
    waiting: Option<Polling>,
    /// A reusable buffer, empty between records.
    next: Vec<ConsumerRecord>,
}

impl<'a> RecordStream<'a> {
    pub(super) fn new(consumer: &'a mut Consumer) -> RecordStream<'a> {
        RecordStream { consumer, waiting: None, next: Vec::with_capacity(1) }
    }

    /// Waits for the next record. It is cancel safe. After a cancellation, the consumer no longer counts as polling.
    pub async fn next(&mut self) -> Result<ConsumerRecord, ConsumerError> {
        // Drop the guard that a cancelled `poll_next` may have left. The local guard ends with this future.
        self.waiting = None;
        // While the guard exists, the wait does not count towards `max.poll.interval.ms`. A consumer without `group.id`
        // has no group, and needs no guard.
        let _waiting = self.consumer.group.as_ref().map(|group| group.shared.start_polling());
        // `poll_record` has the signature of a stream but never yields `None`, so the first pass returns.
        loop {
            if let Some(record) = std::future::poll_fn(|context| self.poll_record(context)).await {
                return record;
            }
        }
    }

    /// Polls the consumer for one record or error. `None` would mean a successful poll without a record, but
    /// `poll_records` returns `Pending` in that case, so the stream does not end.
    fn poll_record(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<ConsumerRecord, ConsumerError>>> {
        let max_records = 1;
        let polled = std::task::ready!(self.consumer.poll_records(context, max_records, &mut self.next));
        Poll::Ready(polled.map(|()| self.next.pop()).transpose())
    }
}

impl std::fmt::Debug for RecordStream<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RecordStream").field("consumer", &self.consumer).finish_non_exhaustive()
    }
}

impl Stream for RecordStream<'_> {
    type Item = Result<ConsumerRecord, ConsumerError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        // The guard must outlive this call if it returns `Pending`, so it is stored in the stream.
        if this.waiting.is_none() {
            this.waiting = this.consumer.group.as_ref().map(|group| group.shared.start_polling());
        }
        let record = std::task::ready!(this.poll_record(context));
        this.waiting = None;
        Poll::Ready(record)
    }
}

#[cfg(test)]
mod tests {
    use types::TopicPartition;

    use super::*;
    use crate::IsolationLevel;
    use crate::config::ConsumerConfig;
    use crate::consumer::Event;
    use crate::consumer::fetched::Fetched;

    #[tokio::test]
    async fn events_are_handled_between_two_buffered_records() {
        let mut consumer = Consumer::new(ConsumerConfig::new("127.0.0.1:1")).expect("a valid configuration");
        let partition = TopicPartition::new("t", 0);
        consumer.assign([partition.clone()]).expect("no group");
        consumer.seek(&partition, 0).expect("it is assigned");
        let mut batch = batch::BatchBuilder::new(0);
        batch.append(1, None, Some(b"a"), &[]).append(1, None, Some(b"b"), &[]);
        let batch = batch.build().expect("a batch");
        let fetched = Fetched::new(partition, batch, 0, Vec::new(), IsolationLevel::ReadUncommitted, true);
        consumer.fetcher.ready.push_back(fetched);
        let events = consumer.sender.clone();
        let mut stream = consumer.stream();
        assert_eq!(stream.next().await.expect("a record").offset, 0);
        let error = ConsumerError::WrongUse("injected".to_owned());
        events.send(Event::Failed(error.clone())).expect("the consumer is alive");
        assert_eq!(stream.next().await, Err(error));
        assert_eq!(stream.next().await.expect("the next record").offset, 1);
    }
}
