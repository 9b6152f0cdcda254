//! Finds the intact batches after a corrupt one. Above the recovery point, corruption cannot be distinguished from a
//! torn write, so recovery truncates the log there. Those batches may have been acknowledged, and are copied first.

use std::ops::Range;
use std::sync::Arc;

use batch::BatchView;
use runtime::FileSlice;
use types::{LeaderEpoch, Offset, TopicPartition, Uuid};

use crate::error::StorageError;
use crate::inspect::{BatchFile, Found};
use crate::names;
use crate::segment::{PartitionDirectory, Segment};

/// A callback that receives a slice of a segment and its first offset.
type Visit<'v> = &'v mut dyn FnMut(Offset, FileSlice) -> Result<(), StorageError>;
/// A callback that stores a copy durably.
pub(crate) type Keep<'k> = &'k dyn Fn(CopySource<'_>) -> Result<(), StorageError>;

/// Records that are about to be truncated.
pub(crate) struct CopySource<'s> {
    pub partition: &'s TopicPartition,
    pub topic_id: Uuid,
    /// A leader epoch of the log or of these records, or `NO_EPOCH`. It is part of the copy's id.
    pub epoch: LeaderEpoch,
    pub offsets: Range<Offset>,
    /// The log's high watermark, or -1 if it is unknown.
    pub high_watermark: Offset,
    /// Passes each slice with these records to the given callback.
    pub each_slice: &'s dyn Fn(Visit<'_>) -> Result<(), StorageError>,
}

/// Returns the offsets and the bytes from the first intact batch at or after the file position `position` to the last
/// one in the segment, or `None` if there is none. A batch is intact if it parses and has a valid CRC. The slice
/// includes any corrupt bytes between the intact batches.
pub(super) fn intact_batches(
    dir: &PartitionDirectory,
    segment: &Arc<Segment>,
    position: u64,
) -> Result<Option<(Range<Offset>, FileSlice)>, StorageError> {
    let failed = |error| segment.failed("read", error);
    let mut file = BatchFile::open(&dir.disk, &dir.file(&segment.name(names::LOG))).map_err(failed)?;
    file.seek(position);

    // Both are pairs of an offset and a file position: the start of the first intact batch, and the end of the last.
    let mut first = None;
    let mut end = (0, 0);
    // The position is taken before the read, so it is the start of what is found: a batch, or corrupt bytes.
    while let (position, Some(found)) = (file.position(), file.next_found().map_err(failed)?) {
        if let Found::Batch { bytes, .. } = found
            && let Ok(batch) = BatchView::parse_stored(&bytes)
            && batch.crc_is_valid()
        {
            first.get_or_insert((batch.base_offset(), position));
            end = (batch.next_offset(), position + bytes.len() as u64);
        } else {
            // The length of a corrupt batch may be wrong too. So `find_intact` tries every position from the next byte
            // on.
            let Some(next) = file.find_intact(position + 1).map_err(failed)? else { break };
            file.seek(next);
        }
    }

    let Some((offset, position)) = first else { return Ok(None) };
    // The slice only refers to the file, and has no bytes in memory.
    let slice = FileSlice { file: segment.file()?, position, length: (end.1 - position) as u32, bytes: None };
    Ok(Some((offset..end.0, slice)))
}
