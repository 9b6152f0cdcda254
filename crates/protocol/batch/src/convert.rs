//! Rebuilds a batch if the topic requires another codec than the producer used, or if the records have wrong offset
//! deltas. Old clients sent those, and Kafka repairs them too. The producer id, epoch and sequence are preserved.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::build::BatchBuilder;
use crate::codec::{Compression, DecompressionLimit};
use crate::error::BatchError;
use crate::header::TimestampType;
use crate::record::walk_records;
use crate::view::BatchView;

/// The same records in a new batch with offsets 0, 1, 2… Fails if they are corrupt, or decompress to more than `limit`.
/// It keeps the producer's timestamps, so the caller must set the log append time afterwards if the topic uses it.
pub(crate) fn rebuild(
    batch: &BatchView<'_>,
    compression: Compression,
    timestamp_type: TimestampType,
    limit: DecompressionLimit,
) -> Result<Bytes, BatchError> {
    // The base offset is 0, as in a produce request. The batch is never a control batch, because those are rejected
    // from clients.
    let mut builder = BatchBuilder::new(0)
        .producer(batch.producer_id(), batch.producer_epoch(), batch.base_sequence())
        .compression(compression)
        .timestamp_type(timestamp_type);
    if batch.is_transactional() {
        builder = builder.transactional();
    }
    // The callback ignores each record's index and encoded size. `create_time` adds a record's timestamp delta to the
    // batch's base timestamp.
    walk_records(batch, limit, |_, record, _| {
        builder.append_record(record.create_time(batch), record.key, record.value, record.headers());
        ControlFlow::Continue(())
    })?;
    builder.build()
}
