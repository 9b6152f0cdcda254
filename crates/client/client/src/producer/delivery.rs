//! Delivery results. The records of a batch share one completion, so a record's future is only a reference and an
//! index.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use types::{Offset, TimestampMs, TopicPartition};

use super::error::SendError;
use super::record::RecordMetadata;

/// The result of a batch.
#[derive(Clone, Debug)]
pub(super) enum BatchOutcome {
    /// Written, beginning at this offset. It is `None` with `acks=0`, and for a duplicate that the broker reports
    /// without one.
    Written { base_offset: Option<Offset>, log_append_time_ms: Option<TimestampMs> },
    /// The batch failed.
    Failed(SendError),
    /// The broker rejected the batch, usually for its size, so it was split. Each entry has the exclusive end index of
    /// a part's records, and the part's completion.
    Split(Vec<(i32, Arc<Completion>)>),
    /// The broker rejected the records with these indices, in ascending order, as invalid. The others are sent again as
    /// one batch.
    Isolated { errors: Vec<(i32, SendError)>, rest: Arc<Completion> },
}

/// The result that a batch's records wait for. Most deliveries are polled after the result is set, and then take no
/// lock.
#[derive(Debug)]
pub(super) struct Completion {
    partition: TopicPartition,
    outcome: OnceLock<BatchOutcome>,
    wakers: Mutex<Vec<Waker>>,
}

impl Completion {
    pub(super) fn new(partition: TopicPartition) -> Arc<Completion> {
        Arc::new(Completion { partition, outcome: OnceLock::new(), wakers: Mutex::default() })
    }

    /// Sets the result and wakes all waiters.
    pub(super) fn complete(&self, outcome: BatchOutcome) {
        let is_first = self.outcome.set(outcome).is_ok();
        debug_assert!(is_first, "a batch is completed only once");
        // A waiter that missed the result has either registered a waker or will check again under the lock.
        let wakers = std::mem::take(&mut *self.wakers.lock());
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Waits until the batch and all its parts have succeeded or failed.
    pub(super) async fn ended(self: Arc<Completion>) {
        let mut pending: Vec<Arc<Completion>> = vec![self];
        while let Some(completion) = pending.pop() {
            // The position of this waiter's waker in the completion's list, once it has registered one.
            let mut slot = None;
            std::future::poll_fn(|context| completion.poll_outcome(&mut slot, context).map(|_| ())).await;
            // The records of a split batch, and the valid records of a rejected one, continue in other batches.
            match completion.outcome.get() {
                Some(BatchOutcome::Split(parts)) => pending.extend(parts.iter().map(|(_, part)| part.clone())),
                Some(BatchOutcome::Isolated { rest, .. }) => pending.push(rest.clone()),
                _ => {}
            }
        }
    }

    /// The error of the batch, or of one of the parts that it was split into.
    fn failure(&self) -> Option<SendError> {
        match self.outcome.get()? {
            BatchOutcome::Written { .. } => None,
            BatchOutcome::Failed(error) => Some(error.clone()),
            BatchOutcome::Split(parts) => parts.iter().find_map(|(_, part)| part.failure()),
            BatchOutcome::Isolated { errors, .. } => errors.first().map(|(_, error)| error.clone()),
        }
    }

    /// Returns the result, or registers the caller's waker. `slot` is the position of that waker in `wakers`, and is
    /// `None` before the first registration.
    fn poll_outcome(&self, slot: &mut Option<usize>, context: &mut Context<'_>) -> Poll<&BatchOutcome> {
        if let Some(outcome) = self.outcome.get() {
            return Poll::Ready(outcome);
        }
        let mut wakers = self.wakers.lock();
        // `complete` may have run since the first check. It would never wake a waker that is registered now.
        if let Some(outcome) = self.outcome.get() {
            return Poll::Ready(outcome);
        }

        // A future that is polled again, possibly by another task, reuses its waker slot.
        match *slot {
            Some(position) => wakers[position].clone_from(context.waker()),
            None => {
                *slot = Some(wakers.len());
                wakers.push(context.waker().clone());
            }
        }
        Poll::Pending
    }
}

/// A future that completes when a record has been acknowledged or has failed, like Java's `Future<RecordMetadata>`.
/// Dropping it does not cancel the send.
#[derive(Debug)]
#[must_use = "a failed record is reported only through this value"]
pub struct Delivery {
    completion: Arc<Completion>,
    /// The record's position in its batch.
    index: i32,
    /// The position of this future's waker in the completion, once it has one.
    slot: Option<usize>,
}

impl Delivery {
    pub(super) fn new(completion: Arc<Completion>, index: i32) -> Delivery {
        Delivery { completion, index, slot: None }
    }

    pub(super) fn is_in(&self, batch: &Arc<Completion>) -> bool {
        Arc::ptr_eq(&self.completion, batch)
    }
}

/// The outcome of [`Producer::send_all`](super::Producer::send_all). It holds the last record of each batch.
#[derive(Debug)]
#[must_use = "a failed record is reported only through this value"]
pub struct Deliveries(pub(super) Vec<Delivery>);

impl Deliveries {
    /// Waits until all records are written, and returns the position of the last one, if there is one. It fails if any
    /// batch with one of the records fails.
    pub async fn written(self) -> Result<Option<RecordMetadata>, SendError> {
        let mut last = None;
        for delivery in self.0 {
            // A delivery reports only its own record, so the whole batch is checked first.
            delivery.completion.clone().ended().await;
            delivery.completion.failure().map_or(Ok(()), Err)?;
            last = Some(delivery.await?);
        }
        Ok(last)
    }
}

impl Clone for Delivery {
    /// The clone gets its own waker slot. With a shared slot, only one of the two would be woken.
    fn clone(&self) -> Delivery {
        Delivery::new(self.completion.clone(), self.index)
    }
}

impl Future for Delivery {
    type Output = Result<RecordMetadata, SendError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        // A record that was moved to another batch follows it there, which can happen several times.
        loop {
            let this = &mut *self;
            let part = match std::task::ready!(this.completion.poll_outcome(&mut this.slot, context)) {
                BatchOutcome::Failed(error) => return Poll::Ready(Err(error.clone())),
                BatchOutcome::Written { base_offset, log_append_time_ms } => {
                    return Poll::Ready(Ok(RecordMetadata {
                        partition: this.completion.partition.clone(),
                        offset: base_offset.map(|base| base + i64::from(this.index)),
                        log_append_time_ms: *log_append_time_ms,
                    }));
                }
                BatchOutcome::Split(parts) => part_of(parts, this.index),
                BatchOutcome::Isolated { errors, rest } => {
                    match errors.binary_search_by_key(&this.index, |(index, _)| *index) {
                        Ok(position) => return Poll::Ready(Err(errors[position].1.clone())),
                        // The record is valid. Its index in the new batch is lower by the number of failed records
                        // before it.
                        Err(failed_before) => Some(Delivery::new(rest.clone(), this.index - failed_before as i32)),
                    }
                }
            };
            // The parts of a split cover all records, so this error only guards against an index outside the batch.
            let Some(part) = part else { return Poll::Ready(Err(SendError::Closed)) };
            *this = part;
        }
    }
}

/// The delivery of the record at `index` in a batch that was split.
fn part_of(parts: &[(i32, Arc<Completion>)], index: i32) -> Option<Delivery> {
    let position = parts.iter().position(|(end, _)| index < *end)?;
    let begin = if position == 0 { 0 } else { parts[position - 1].0 };
    Some(Delivery::new(parts[position].1.clone(), index - begin))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition() -> TopicPartition {
        TopicPartition::new("t", 0)
    }

    fn written(base: i64) -> BatchOutcome {
        BatchOutcome::Written { base_offset: Some(base), log_append_time_ms: None }
    }

    #[tokio::test]
    async fn each_record_gets_its_own_offset() {
        let completion = Completion::new(partition());
        let early = tokio::spawn(Delivery::new(completion.clone(), 2));
        tokio::task::yield_now().await;
        completion.complete(written(40));
        assert_eq!(early.await.expect("no panic").expect("written").offset, Some(42));
        assert_eq!(Delivery::new(completion, 0).await.expect("written").offset, Some(40));
    }

    #[tokio::test(start_paused = true)]
    async fn pending_delivery_and_its_clone_are_both_woken() {
        let completion = Completion::new(partition());
        let mut original = Delivery::new(completion.clone(), 0);
        let waits = std::future::poll_fn(|context| Poll::Ready(Pin::new(&mut original).poll(context).is_pending()));
        assert!(waits.await);
        let both = [tokio::spawn(original.clone()), tokio::spawn(original)];
        tokio::task::yield_now().await;
        completion.complete(written(7));
        for one in both {
            let result = tokio::time::timeout(std::time::Duration::from_secs(1), one).await.expect("woken");
            assert_eq!(result.expect("no panic").expect("written").offset, Some(7));
        }
    }

    #[tokio::test]
    async fn deliveries_fail_if_an_earlier_part_of_a_split_batch_fails() {
        let [whole, first, second] = [(); 3].map(|()| Completion::new(partition()));
        whole.complete(BatchOutcome::Split(vec![(1, first.clone()), (2, second.clone())]));
        first.complete(BatchOutcome::Failed(SendError::Aborted));
        second.complete(written(9));
        assert_eq!(Deliveries(vec![Delivery::new(whole, 1)]).written().await, Err(SendError::Aborted));
    }

    #[tokio::test]
    async fn records_of_a_split_batch_follow_their_part() {
        let whole = Completion::new(partition());
        let first = Completion::new(partition());
        let second = Completion::new(partition());
        let delivery = |index| Delivery::new(whole.clone(), index);
        let waiting = tokio::spawn(delivery(3));
        tokio::task::yield_now().await;
        whole.complete(BatchOutcome::Split(vec![(2, first.clone()), (5, second.clone())]));
        first.complete(written(10));
        second.complete(written(90));
        assert_eq!(waiting.await.expect("no panic").expect("written").offset, Some(91));
        assert_eq!(delivery(1).await.expect("written").offset, Some(11));
        assert_eq!(delivery(4).await.expect("written").offset, Some(92));
        whole.ended().await;
    }
}
