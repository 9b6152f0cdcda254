//! Distinguishes a corrupt batch above the recovery point from a torn write. Only a torn write may be truncated: a
//! corrupt batch and those after it may have been acknowledged.

use std::io::IoSlice;

use batch::{BatchView, HEADER_LENGTH, Header, LOG_OVERHEAD, MAGIC};
use types::{CLUSTER_METADATA, Offset};

use super::Recovery;
use crate::error::StorageError;
use crate::log::discarded::intact_batches;
use crate::log::verify::MAGIC_AT;
use crate::segment::{Segment, Window};

/// A corrupt length must not cause a larger read.
const MAX_RESTORED_BYTES: u64 = 32 * 1024 * 1024;
/// A kill ends a write at a page boundary, which is a multiple of this.
const SECTOR: u64 = 512;

impl Recovery<'_> {
    /// Corrects one flipped bit in the length or the magic byte of the batch at `position`, and returns true if it did.
    /// The batch's CRC covers neither field, so it is valid again once the length selects the right bytes. The
    /// corrected header is written to the segment and fsynced. `expected` is the offset after the previous batch.
    pub(super) fn restore_framing(
        &self,
        segment: &Segment,
        position: u64,
        expected: Offset,
    ) -> Result<bool, StorageError> {
        let Some(found) = header_at(segment, position)? else { return Ok(false) };
        let base = found.base_offset();
        // Only a plausible base offset shows that a batch starts here: the expected one, or a later one if the log may
        // have a gap there, as after compaction.
        if base != expected && (base < expected || !self.allows_gap_before(base)) {
            return Ok(false);
        }

        // The candidate lengths: with a correct magic byte, each length that differs in one bit. If the magic byte has
        // the flipped bit, the length must be correct.
        let lengths: Vec<i32> = match (found.magic() ^ MAGIC).count_ones() {
            0 => (0..i32::BITS).map(|bit| found.length() ^ (1 << bit)).collect(),
            1 => vec![found.length()],
            _ => return Ok(false),
        };

        let valid_sizes = HEADER_LENGTH as u64..=(segment.size() - position).min(MAX_RESTORED_BYTES);
        for length in lengths {
            // The length field does not count `LOG_OVERHEAD`, the bytes of the base offset and of the field itself.
            let size = (i64::from(length) + LOG_OVERHEAD as i64) as u64;
            if !valid_sizes.contains(&size) {
                continue;
            }
            let mut bytes = read(segment, position, size as usize)?;
            if bytes.len() < size as usize {
                continue;
            }

            bytes[size_of::<Offset>()..LOG_OVERHEAD].copy_from_slice(&length.to_be_bytes());
            bytes[MAGIC_AT] = MAGIC as u8;
            if BatchView::parse(&bytes).is_ok_and(|batch| batch.crc_is_valid()) {
                let written = segment.file()?.write_all_at(&[IoSlice::new(&bytes[..=MAGIC_AT])], position);
                written.map_err(|error| segment.failed("write", error))?;
                segment.sync()?;
                let partition = &self.dir.partition;
                tracing::warn!(%partition, segment = segment.base_offset, position, "corrected a corrupt batch header; check the disk");
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns true if no interrupted write can explain the bytes from this position on. A killed process leaves the
    /// first part of its last write, followed by the end of the file or by padding.
    /// `index` is the index of the segment.
    pub(super) fn is_corrupt(&self, index: usize, position: u64) -> Result<bool, StorageError> {
        // After a restart of the machine, any write that was not fsynced can be torn. The metadata log may always be
        // truncated, because a voter fetches the truncated records from the quorum again.
        if !self.hints.is_same_boot || *self.dir.partition.topic == *CLUSTER_METADATA {
            return Ok(false);
        }

        let segment = &self.segments[index];
        // Later records show that this was not the last write. That does not matter if this whole segment is below the
        // log start offset.
        if self.segments[index + 1..].iter().any(|later| later.size() > 0) {
            return Ok(self.segments[index + 1].base_offset > self.hints.log_start);
        }

        let header = header_at(segment, position)?;
        let header = header
            .filter(|header| header.magic() == MAGIC && header.size() >= HEADER_LENGTH && header.base_offset() >= 0);
        let first_intact = intact_batches(self.dir, segment, position)?.map(|(offsets, _)| offsets.start);
        // Without a valid header, only an intact batch after it shows corruption.
        let Some(header) = header else { return Ok(first_intact.is_some()) };

        let end = position + header.size() as u64;
        let is_incomplete = end > segment.size() || {
            // In a padded file, an interrupted batch ends in the padding's zeros. But most complete batches end in a
            // single zero byte too, so that counts only if a write could have stopped just before it.
            let tail = read(segment, end - 2, 2)?;
            tail == [0, 0] || tail.last() == Some(&0) && (end - 1).is_multiple_of(SECTOR)
        };
        // An intact batch after an incomplete one shows corruption. The records of an incomplete batch can contain
        // batches themselves, so the offset must fit.
        let follows = |offset: Offset| offset == header.base_offset() || offset == header.next_offset();
        Ok(!is_incomplete || first_intact.is_some_and(follows))
    }
}

/// The bytes at a position as a header of record format 2, unchecked.
fn header_at(segment: &Segment, position: u64) -> Result<Option<Header>, StorageError> {
    Ok(read(segment, position, HEADER_LENGTH)?.first_chunk().copied().map(Header::from_bytes))
}

/// Reads `length` bytes, or fewer at the end of the segment.
fn read(segment: &Segment, position: u64, length: usize) -> Result<Vec<u8>, StorageError> {
    let mut window = Window::new(segment.file()?, segment.size(), length);
    window.at(position, length).map(<[u8]>::to_vec).map_err(|error| segment.failed("read", error))
}
