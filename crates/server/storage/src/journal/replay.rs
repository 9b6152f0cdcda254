//! Decides whether a journal entry may be written into a segment. The files may be copies from different moments, or
//! another program may have written them, so the entry must meet three conditions:
//!
//! 1. The batch that it continues ends at its position. So it leaves no hole.
//! 2. None of its batches would overwrite another intact one.
//! 3. Its offsets end before the next segment.

use std::io;

use batch::{BatchView, Batches, HEADER_LENGTH};
use runtime::File;
use types::{Offset, canary};

use crate::format::journal::{Appended, BatchId};
use crate::segment::{Headers, Step, WholeBatches};

/// A segment during a *replay*, which writes the journal's entries back into the segments at startup.
pub(crate) struct Replay {
    pub file: File,
    /// The base offset of the next segment.
    next_offset: Offset,
    /// The end of the last entry that is in the segment. The next one usually continues it.
    applied_end: Option<u64>,
    /// For entries in version 1 of the journal's format: a position at which a batch ends, and the offset after it.
    scanned: (u64, Offset),
}

impl Replay {
    pub(crate) fn new(file: File, next_offset: Offset) -> Replay {
        Replay { file, next_offset, applied_end: None, scanned: (0, 0) }
    }

    /// Records that the segment now has this entry.
    pub(crate) fn record_applied(&mut self, entry: &Appended<'_>) {
        self.applied_end = Some(entry.position + entry.bytes.len() as u64);
    }

    /// Returns true if this entry meets the three conditions. An entry has the bytes of whole batches, and the position
    /// in the segment at which they belong.
    pub(crate) fn accepts(&mut self, entry: &Appended<'_>) -> io::Result<bool> {
        // `planted` is a deliberate bug that only tests turn on.
        if canary::planted("replay-trusts-entry") {
            return Ok(true);
        }
        let Some(offsets) = offsets_of(entry.bytes) else { return Ok(false) };
        let length = self.file.len()?;
        // These are conditions 3 and 1. The loop below checks condition 2, for the batches that start within the file.
        if offsets.end > self.next_offset || entry.position > length || !self.is_continued_by(entry, offsets.start)? {
            return Ok(false);
        }

        let mut position = entry.position;
        for batch in Batches::stored(entry.bytes).flatten() {
            if position < length && self.has_other_batch(position, length, &batch)? {
                return Ok(false);
            }
            position += batch.size() as u64;
        }
        Ok(true)
    }

    /// Returns true if the batch that the entry continues ends at the entry's position in the segment.
    fn is_continued_by(&mut self, entry: &Appended<'_>, first_offset: Offset) -> io::Result<bool> {
        if self.applied_end == Some(entry.position) {
            return Ok(true);
        }
        // `previous` identifies the batch before the entry, and has its size.
        let Some(previous) = entry.previous else { return self.has_boundary(entry.position, first_offset) };
        let Some(start) = entry.position.checked_sub(previous.size.into()) else { return Ok(false) };

        let mut headers = Headers::new(self.file.clone(), start, entry.position);
        // Only one header is needed, so the reader does not read ahead.
        headers.read_at_once(HEADER_LENGTH);
        Ok(matches!(headers.next()?, Step::Batch(_, header) if BatchId::of(&header) == previous))
    }

    /// Returns true if the segment's batches end at this position and precede this offset. Version 1 needs this check,
    /// because it does not name the previous batch.
    fn has_boundary(&mut self, position: u64, offset: Offset) -> io::Result<bool> {
        // The scan continues where the last one has ended, unless that is beyond the position.
        if self.scanned.0 > position {
            self.scanned = (0, 0);
        }
        let mut headers = Headers::new(self.file.clone(), self.scanned.0, position);
        while let Step::Batch(start, header) = headers.next()? {
            self.scanned = (start + header.size() as u64, header.next_offset());
        }
        Ok(self.scanned.0 == position && self.scanned.1 <= offset)
    }

    /// Returns true if the segment has a different intact batch at this position.
    fn has_other_batch(&self, position: u64, length: u64, batch: &BatchView<'_>) -> io::Result<bool> {
        let mut batches = WholeBatches::new(self.file.clone(), position, length).reading(HEADER_LENGTH);
        let Step::Batch(_, found) = batches.next()? else { return Ok(false) };

        // The CRC does not cover the base offset. A torn write can leave zeros or garbage there, but no later offset.
        let distance = found.base_offset().saturating_sub(batch.base_offset());
        // An offset more than `i32::MAX` ahead cannot be in this segment, so it is garbage.
        let is_later = (1..=Offset::from(i32::MAX)).contains(&distance);
        let differs = found.bytes()[size_of::<Offset>()..] != batch.bytes()[size_of::<Offset>()..];
        Ok((is_later || differs) && found.crc_is_valid())
    }
}

/// The offsets of an entry's batches; `None` if the bytes are not whole batches.
pub(crate) fn offsets_of(bytes: &[u8]) -> Option<std::ops::Range<Offset>> {
    let mut offsets: Option<std::ops::Range<Offset>> = None;
    let mut length = 0;
    for batch in Batches::stored(bytes) {
        let batch = batch.ok()?;
        length += batch.size();
        offsets = Some(offsets.map_or(batch.base_offset(), |earlier| earlier.start)..batch.next_offset());
    }
    offsets.filter(|_| length == bytes.len())
}
