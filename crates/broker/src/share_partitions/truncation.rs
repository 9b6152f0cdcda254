//! Compares a group's stored state with the log. After an unclean election or the loss of the log's tail, new records
//! get offsets that the group has finished. The state of these offsets must be removed, or the group would skip them.

use shares::coordinator::{LogEpoch, ShareState};
use types::{ErrorCode, NO_EPOCH, Offset};

use crate::partition::Partition;

/// The leader epoch of the record before this offset.
pub(super) fn epoch_before(partition: &Partition, end: Offset) -> Result<Option<LogEpoch>, ErrorCode> {
    let epochs = partition.log().epoch_starts().map_err(|error| error.code())?;
    // A follower may have replaced its records.
    partition.check_leader(NO_EPOCH)?;
    let found = epochs.iter().rfind(|it| it.start_offset < end);
    Ok(found.map(|it| LogEpoch { epoch: it.epoch, start_offset: it.start_offset }))
}

/// The offset from which this log may differ from the one that the state describes.
pub(super) fn common_end(partition: &Partition, stored: &ShareState) -> Result<Offset, ErrorCode> {
    let Some(known) = stored.log_epoch else { return Ok(partition.log_end()) };
    let end = match partition.epoch_end(known.epoch)? {
        (NO_EPOCH, _) => partition.log_end(),
        (epoch, end) if epoch == known.epoch => end,
        // This log lacks the epoch, and may have older records at its offsets.
        (_, end) => end.min(known.start_offset),
    };
    Ok(end.max(partition.log_start()))
}

/// Removes the state from this offset on.
pub(super) fn truncate(stored: &mut ShareState, end: Offset) {
    (stored.start_offset, stored.log_epoch) = (stored.start_offset.min(end), None);
    stored.batches.retain(|batch| batch.first_offset < end);
    stored.batches.iter_mut().for_each(|batch| batch.last_offset = batch.last_offset.min(end - 1));
}
