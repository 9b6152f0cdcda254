//! `vltava-purged-offset`: the offset below which compaction has removed tombstones or transaction markers.
//!
//! A follower whose log ends below its leader's purged offset may have a value whose tombstone it can no longer fetch.
//! The file has one line with the offset and a leader epoch. Apache Kafka ignores it.

use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;
use types::{LeaderEpoch, NO_EPOCH, Offset};

use super::super::Log;
use crate::error::StorageError;
use crate::names;

/// What a log may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Purged {
    /// The log has every tombstone and marker from this offset on.
    pub offset: Offset,
    /// The leader epoch in which this replica started an empty log and took over the leader's offset, or -1.
    pub copied_in: LeaderEpoch,
}

impl Purged {
    fn decode(content: &[u8]) -> Option<Purged> {
        let (offset, epoch) = std::str::from_utf8(content).ok()?.strip_suffix('\n')?.split_once(' ')?;
        Some(Purged { offset: offset.parse().ok().filter(|offset| *offset >= 0)?, copied_in: epoch.parse().ok()? })
    }
}

/// The file's content, read at the first use.
#[derive(Debug)]
pub(in crate::log) struct PurgedFile {
    content: Mutex<Option<Purged>>,
    /// A copy for fetches; -1 until the file is read.
    offset: AtomicI64,
}

impl Default for PurgedFile {
    fn default() -> PurgedFile {
        PurgedFile { content: Mutex::default(), offset: AtomicI64::new(-1) }
    }
}

impl Log {
    /// The offset below which tombstones or transaction markers may be missing.
    pub fn purged_offset(&self) -> Result<Offset, StorageError> {
        match self.purged.offset.load(Ordering::SeqCst) {
            -1 => Ok(self.purged()?.offset),
            offset => Ok(offset),
        }
    }

    /// The purged offset and its origin.
    pub fn purged(&self) -> Result<Purged, StorageError> {
        let mut content = self.purged.content.lock();
        if let Some(purged) = *content {
            return Ok(purged);
        }
        let purged = match self.home.read_if_there(names::PURGED)? {
            None => Purged { offset: 0, copied_in: NO_EPOCH },
            // If the file is corrupt, anything that compaction can reach may be missing.
            Some(bytes) => Purged::decode(&bytes)
                .unwrap_or(Purged { offset: self.closed_end().min(self.high_watermark()), copied_in: NO_EPOCH }),
        };
        self.purged.offset.store(purged.offset, Ordering::SeqCst);
        Ok(*content.insert(purged))
    }

    /// Changes the purged offset durably.
    pub fn update_purged(&self, change: impl FnOnce(&mut Purged)) -> Result<(), StorageError> {
        self.with_writer(|_| {
            let before = self.purged()?;
            let mut purged = before;
            change(&mut purged);
            if purged != before {
                self.home.write(names::PURGED, format!("{} {}\n", purged.offset, purged.copied_in).as_bytes(), true)?;
                *self.purged.content.lock() = Some(purged);
                self.purged.offset.store(purged.offset, Ordering::SeqCst);
            }
            Ok(())
        })
    }
}
