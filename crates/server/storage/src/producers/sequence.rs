//! Validates a producer's batches. Rejects an older epoch, an out-of-order sequence number, and a marker from a fenced
//! coordinator.
//!
//! Batches from replication or recovery were validated by their leader and are accepted unchecked. An unknown producer
//! (new or expired) may start with any sequence number.

use batch::{EndTransactionMarker, Header, NO_PRODUCER_EPOCH};

use super::Verification;
use super::entry::ProducerEntry;
use crate::error::StorageError;
use crate::log::Origin;

/// Checks the producer epoch and the sequence number of a batch. Retries are detected earlier. `entry` is the
/// producer's state in this log, and has `NO_PRODUCER_EPOCH` if the producer is unknown. `verification` is the pending
/// check with the coordinator that the producer's transaction includes this partition.
pub(super) fn check_batch(
    entry: &ProducerEntry,
    verification: Option<&Verification>,
    batch: &Header,
    origin: Origin,
) -> Result<(), StorageError> {
    let producer_id = batch.producer_id();
    let epoch = batch.producer_epoch();
    // A canary is a deliberate bug that only tests enable.
    if epoch < entry.epoch && origin != Origin::Replication && !types::canary::planted("fence-skipped") {
        return Err(StorageError::InvalidProducerEpoch { producer_id, epoch, current: entry.epoch });
    }
    // Only clients number their batches. A coordinator's writes have no sequence to check.
    if origin != Origin::Client {
        return Ok(());
    }

    let sequence = batch.base_sequence();
    let out_of_order = |last_sequence| Err(StorageError::OutOfOrderSequence { producer_id, sequence, last_sequence });
    if let Some(verification) = verification {
        let unknown = entry.batches().is_empty() && entry.epoch == NO_PRODUCER_EPOCH;
        // A producer that gets a new epoch with each transaction (`supports_epoch_bump`, KIP-890) starts each one at
        // sequence number 0, so this can be checked even for an unknown producer.
        let must_start_at_zero = verification.supports_epoch_bump && unknown && sequence != 0;
        // `lowest_sequence` is that of the first batch that waits for the verification. A later batch must not be
        // appended before it.
        if must_start_at_zero || (epoch == verification.epoch && sequence > verification.lowest_sequence) {
            return out_of_order(verification.lowest_sequence);
        }
    }

    if entry.epoch == NO_PRODUCER_EPOCH {
        return Ok(());
    }
    // A new epoch must start at sequence number 0. It has no last one, which the error reports as -1.
    if epoch != entry.epoch {
        return if sequence == 0 { Ok(()) } else { out_of_order(-1) };
    }
    // This is -1 if no batch of the epoch is known, so the batch must then start at 0.
    let last = entry.last_sequence();
    // Sequence numbers wrap around to 0 after `i32::MAX`.
    let follows = i64::from(sequence) == i64::from(last) + 1 || (sequence == 0 && last == i32::MAX);
    if follows { Ok(()) } else { out_of_order(last) }
}

/// Rejects a transaction marker with an outdated producer epoch, or from a coordinator that a newer one has replaced.
pub(super) fn check_marker(
    entry: &ProducerEntry,
    batch: &Header,
    marker: &EndTransactionMarker,
    origin: Origin,
) -> Result<(), StorageError> {
    if origin == Origin::Replication {
        return Ok(());
    }
    let producer_id = batch.producer_id();
    let epoch = batch.producer_epoch();
    // With transaction version 2, each transaction has its own epoch, and its marker carries the next one. A marker
    // with the same epoch is a retry, which is harmless unless a transaction has started in that epoch.
    let strict = matches!(origin, Origin::Coordinator { transaction_version: 2.. });
    let repeated = epoch == entry.epoch && entry.transaction_start.is_some();
    if epoch < entry.epoch || (strict && repeated) {
        return Err(StorageError::InvalidProducerEpoch { producer_id, epoch, current: entry.epoch });
    }
    if entry.coordinator_epoch > marker.coordinator_epoch {
        let epoch = marker.coordinator_epoch;
        let current = entry.coordinator_epoch;
        return Err(StorageError::TransactionCoordinatorFenced { producer_id, epoch, current });
    }
    Ok(())
}
