//! `vltava-purged-offset`: the offset below which compaction has removed tombstones or transaction markers.
//!
//! A follower whose log ends below its leader's purged offset may keep a deleted value, because it can no longer fetch
//! the tombstone. The file has one line with the offset and a leader epoch. Apache Kafka ignores the file.
//!
//! A *copy* is a log that a replica has started empty and fetches from a compacted leader. It adds a third field: the
//! offset up to which the leaders from which it has fetched were compacted.

use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;
use types::{LeaderEpoch, NO_EPOCH, Offset};

use super::super::Log;
use crate::error::StorageError;
use crate::names;

/// The range in which a log may lack tombstones and markers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Purged {
    /// The log has every tombstone and marker from this offset on.
    pub offset: Offset,
    /// The leader epoch in which this replica started an empty log and adopted the leader's purged offset, or -1.
    pub copied_in: LeaderEpoch,
    /// No copied value has a tombstone below this offset, so the copy can continue from any log that is purged up to here.
    pub cleaned: Offset,
}

impl Purged {
    /// The state of a log that is not a copy.
    pub fn own(offset: Offset) -> Purged {
        Purged { offset, copied_in: NO_EPOCH, cleaned: 0 }
    }

    /// Parses `<offset> <copied_in> [<cleaned>]`. Returns `None` if the content is not exactly one such line.
    fn decode(content: &[u8]) -> Option<Purged> {
        let mut words = std::str::from_utf8(content).ok()?.strip_suffix('\n')?.split(' ');
        let offset = words.next()?.parse().ok().filter(|offset| *offset >= 0)?;
        let copied_in = words.next()?.parse().ok()?;
        let cleaned = words.next().map_or(Ok(0), str::parse).ok()?;
        words.next().is_none().then_some(Purged { offset, copied_in, cleaned })
    }

    fn encode(&self) -> String {
        match *self {
            Purged { offset, copied_in, cleaned: 0 } => format!("{offset} {copied_in}\n"),
            Purged { offset, copied_in, cleaned } => format!("{offset} {copied_in} {cleaned}\n"),
        }
    }
}

/// The file's content, read at the first use.
#[derive(Debug)]
pub(in crate::log) struct PurgedFile {
    content: Mutex<Option<Purged>>,
    /// A copy for fetches; -1 until the file is read.
    offset: AtomicI64,
    /// The end offset of the last compaction, as of the cleaner's last check of this log.
    pub(in crate::log) cleaned_end: AtomicI64,
}

impl Default for PurgedFile {
    fn default() -> PurgedFile {
        PurgedFile { content: Mutex::default(), offset: AtomicI64::new(-1), cleaned_end: AtomicI64::new(0) }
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

    /// The end of the compacted range: no record below this offset supersedes a value that is still in the log.
    pub fn cleaned_end(&self) -> Offset {
        self.purged.cleaned_end.load(Ordering::Relaxed)
    }

    /// The content of the file, which is read at the first call and then cached.
    pub fn purged(&self) -> Result<Purged, StorageError> {
        let mut content = self.purged.content.lock();
        if let Some(purged) = *content {
            return Ok(purged);
        }
        let purged = match self.dir.read_if_exists(names::PURGED)? {
            // Without the file, compaction has not removed any tombstone or marker.
            None => Purged::own(0),
            // If the file is corrupt, anything that compaction can reach may be missing: the committed records before
            // `closed_end`, the base offset of the active segment.
            Some(bytes) => Purged::decode(&bytes).unwrap_or(Purged::own(self.closed_end().min(self.high_watermark()))),
        };
        // `purged_offset` reads this copy without the lock.
        self.purged.offset.store(purged.offset, Ordering::SeqCst);
        Ok(*content.insert(purged))
    }

    /// Changes the purged offset durably.
    pub fn update_purged(&self, change: impl FnOnce(&mut Purged)) -> Result<(), StorageError> {
        // The writer's lock serializes the changes of the file.
        self.with_writer(|_| {
            let before = self.purged()?;
            let mut purged = before;
            change(&mut purged);
            if purged != before {
                let durably = true;
                self.dir.write(names::PURGED, purged.encode().as_bytes(), durably)?;
                *self.purged.content.lock() = Some(purged);
                self.purged.offset.store(purged.offset, Ordering::SeqCst);
            }
            Ok(())
        })
    }
}
