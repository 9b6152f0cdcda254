//! Fails only the invalid records of a rejected batch, and sends the others again. The broker names the invalid ones in
//! its response (KIP-467). Only a producer from `Producer::isolating_invalid_records` does this.

use std::collections::BTreeMap;

use bytes::Bytes;
use tokio::time::Instant;

use super::delivery::BatchOutcome;
use super::error::SendError;
use super::identity::Identity;
use super::request::BatchResponse;
use super::sender::Sender;
use super::window::{BatchState, SentBatch};

impl Sender {
    /// Handles a batch that the broker has rejected for invalid records. `window_id` selects the partition's window,
    /// which holds its unacknowledged batches in sequence order, and `serial` identifies the batch in it.
    pub(super) fn isolate_invalid_records(&mut self, window_id: usize, serial: u64, response: BatchResponse) {
        let window = &mut self.windows[window_id];
        let partition = window.queue.partition.clone();
        let is_front = window.batches.front().is_some_and(|front| front.serial == serial);
        let Some(batch) = window.find(serial) else { return };
        // Removing records needs a new producer epoch, in which the broker would not recognize the retry of an earlier
        // batch that it has written. So only the window's first batch is changed. A later one is sent again unchanged,
        // once the earlier ones are complete.
        if !is_front {
            batch.state = BatchState::Retry(Instant::now());
            return;
        }

        let count = batch.count;
        let attempts = batch.attempts;

        let mut errors = BTreeMap::new();
        // An index outside the batch names no record, and is ignored.
        for (index, message) in response.record_errors.iter().filter(|(index, _)| (0..count).contains(index)) {
            let message = message.clone();
            errors.insert(*index, SendError::Refused { partition: partition.clone(), code: response.code, message });
        }
        // No valid record is left, so the whole batch fails. A lone record is invalid even if it is not named.
        if errors.len() == count as usize || count == 1 {
            return self.fail(window_id, serial, response, attempts);
        }
        // A broker before Kafka 2.4 names no record. Halving the batch finds it.
        if errors.is_empty() {
            return self.split(window_id, serial);
        }

        let Some(whole) = self.windows[window_id].remove(serial) else { return };
        // The sequence numbers of the later batches now have a gap. Unless the producer lacks idempotence (`NONE`),
        // the sender closes it with an epoch bump, which renumbers all batches in the window.
        if self.identity != Some(Identity::NONE) {
            self.pending_bumps.push(window_id);
        }
        let Some((count, bytes)) = self.valid_records(window_id, &whole, &errors) else {
            // `abandon` fails all records of the batch, which has already left the window.
            return self.abandon(window_id, serial, "the batch cannot be built without its invalid records");
        };

        // The valid records take the batch's place at the front, and are due at once. As a new batch, they start with a
        // fresh count of attempts. `rest` is the new batch's completion, on which their deliveries wait from here on.
        let (rest_serial, rest) = self.shared.accumulator.register(&partition);
        let state = BatchState::Retry(Instant::now());
        let batch = SentBatch { serial: rest_serial, bytes, count, attempts: 1, state, last_error: None, ..whole };
        self.windows[window_id].batches.push_front(batch);
        // The deliveries of the old batch learn their outcome: each record in `errors` fails, and the others follow
        // `rest`.
        self.shared.accumulator.complete(serial, BatchOutcome::Isolated { errors: errors.into_iter().collect(), rest });
    }

    /// A batch of the records that have no error, and their number.
    /// Returns `None` if the batch cannot be decoded or built.
    fn valid_records(
        &self,
        window_id: usize,
        whole: &SentBatch,
        errors: &BTreeMap<i32, SendError>,
    ) -> Option<(i32, Bytes)> {
        // The predicate selects the records of the second part, so the first part has the valid ones.
        let parts = self.split_records(whole, &|index| errors.contains_key(&index))?;
        let (count, builder) = parts.into_iter().next()?;
        let identity = self.windows[window_id].identity;
        let bytes = builder.producer(identity.id, identity.epoch, whole.base_sequence).build().ok()?;
        Some((count, bytes))
    }
}
