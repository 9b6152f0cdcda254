//! One file of the journal, and the logs that depend on it.
//!
//! An fsync takes half the time if the file has not grown, because it then writes no metadata. So the file is extended
//! with zero padding, and later passes overwrite it.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use runtime::{Disk, File, Open};
use types::{Offset, TopicPartition};

use crate::error::StorageError;
use crate::format::journal::{ALIGNMENT, Frame, free_sector};
use crate::format::padding;
use crate::log::{Log, Unsynced};
use crate::names;
use crate::segment::Health;

/// The file grows in steps of this size.
const STEP_BYTES: u64 = 256 * 1024;
/// A larger frame is not followed by zero padding, because few more frames would fit into it.
const MAX_PADDED_FRAME: u64 = STEP_BYTES / 4;

/// One file of the journal, with the state of its current pass.
///
/// A *pass* fills the file with frames from its start, and ends when the file is freed. Each frame has the pass's
/// number, so a replay can distinguish it from the frames that an earlier pass has left behind it.
///
/// A log is a *dependent* of the pass if the file has records of it. The file can be *freed* for the next pass only
/// after those records are fsynced in their segments.
#[derive(Clone, Debug)]
pub(super) struct Pass {
    path: PathBuf,
    /// Created by the first write.
    file: Option<File>,
    /// [`Disk::file_identity`] of `file`.
    identity: u64,
    /// The pass number, which is random and never 0.
    number: u64,
    /// Where the next frame goes.
    position: u64,
    /// The file is at most this long.
    length: u64,
    /// By token, the number by which entries name a segment: the log, and the offset up to which this file has its
    /// records.
    dependents: BTreeMap<u64, (Weak<Log>, Offset)>,
    /// By partition and token: the base offset of each segment for which the file may have entries to replay.
    segments: BTreeMap<(TopicPartition, u64), Offset>,
}

impl Pass {
    pub(super) fn new(path: PathBuf) -> Pass {
        Pass {
            path,
            file: None,
            identity: 0,
            number: 0,
            position: 0,
            length: 0,
            dependents: BTreeMap::new(),
            segments: BTreeMap::new(),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn length(&self) -> u64 {
        self.length
    }

    pub(super) fn position(&self) -> u64 {
        self.position
    }

    pub(super) fn is_empty(&self) -> bool {
        self.length == 0
    }

    pub(super) fn is_open(&self) -> bool {
        self.file.is_some()
    }

    /// Returns true if another program has removed, replaced or truncated the file.
    pub(super) fn is_lost(&self, disk: &Disk) -> bool {
        self.file.as_ref().is_some_and(|file| {
            disk.file_identity(&self.path).ok() != Some(self.identity)
                || file.len().is_ok_and(|length| length < self.position)
        })
    }

    /// Returns true if the file maps this token to its segment.
    pub(super) fn has_segment_entry(&self, token: u64) -> bool {
        self.dependents.contains_key(&token)
    }

    /// Registers a segment. Call it before the write, because a frame can be valid although its write has failed.
    /// `part` is the log's bytes that the frame has.
    pub(super) fn add_segment(&mut self, partition: &TopicPartition, part: &Unsynced) {
        self.segments.insert((partition.clone(), part.token), part.after.location.segment);
    }

    /// The tokens of a partition's segments that start before this offset.
    pub(super) fn tokens(&self, partition: &TopicPartition, offset: Offset) -> impl Iterator<Item = u64> {
        let segments = self.segments.range((partition.clone(), 0)..=(partition.clone(), u64::MAX));
        segments.filter(move |(_, base_offset)| **base_offset < offset).map(|((_, token), _)| *token)
    }

    pub(super) fn remove_segment(&mut self, partition: &TopicPartition, token: u64) {
        self.segments.remove(&(partition.clone(), token));
    }

    /// Records that the file has the log's records up to the end of `part`.
    pub(super) fn add_dependent(&mut self, log: &Arc<Log>, part: &Unsynced) {
        self.dependents.entry(part.token).or_insert_with(|| (Arc::downgrade(log), 0)).1 = part.end_offset;
    }

    pub(super) fn dependents(&self) -> Vec<(Arc<Log>, Offset)> {
        self.dependents.values().filter_map(|(log, end)| Some((log.upgrade()?, *end))).collect()
    }

    /// Appends a frame, a checksummed list of journal entries, and fsyncs it. After a write fails on a full disk, the
    /// next frame uses the same position. Any other failure takes the directory offline, through `health`.
    /// `max_length` limits only the padding: the caller decides whether the frame itself may exceed it.
    pub(super) fn write(
        &mut self,
        disk: &Disk,
        health: &Health,
        frame: Frame,
        max_length: u64,
    ) -> Result<(), StorageError> {
        // This fails if the directory is offline.
        health.check()?;
        let file = self.open(disk, health)?;
        // The first frame starts a new pass. The number 0 is reserved for a free file.
        if self.position == 0 {
            self.number = u64::from_be_bytes(runtime::random_bytes()).max(1);
        }

        // `finish` fills in the header with the pass number and the checksum, and pads the frame to whole sectors.
        let bytes = frame.finish(self.number);
        let end = self.position + bytes.len() as u64;
        // Padding is written only where the file grows, and never beyond `max_length`.
        let is_padded = end > self.length && bytes.len() as u64 <= MAX_PADDED_FRAME;
        let padded_end = if is_padded { end.next_multiple_of(STEP_BYTES).min(max_length).max(end) } else { end };
        // The length is raised first, because a failed write may have extended the file too.
        self.length = self.length.max(padded_end);

        let mut pieces = vec![IoSlice::new(&bytes)];
        pieces.extend(padding::zeros(padded_end - end));
        let written = file.write_all_at(&pieces, self.position);
        written.map_err(|error| self.failed(health, "write", error))?;
        self.sync(health, file.sync_data())?;

        self.position = end;
        debug_assert!(self.position.is_multiple_of(ALIGNMENT), "the next frame would share a sector with this one");
        debug_assert!(self.position <= self.length, "a frame ends beyond the journal file");
        Ok(())
    }

    /// Frees the file once no log depends on it. It keeps the length that this pass has used.
    pub(super) fn free(&mut self, health: &Health) -> Result<(), StorageError> {
        if let Some(file) = self.file.as_ref().filter(|_| self.length > 0) {
            health.check()?;
            // The first sector is overwritten with an empty frame that marks the file as free. Otherwise a torn first
            // frame of the next pass would look like a hole in this one.
            if self.position > 0
                && let Err(error) = file.write_all_at(&[IoSlice::new(&free_sector())], 0)
            {
                // Any error other than a full disk takes the directory offline, which the next check reports.
                self.failed(health, "write", error);
                health.check()?;
                // The disk is full, and truncating the file to zero needs no space.
                self.position = 0;
            }
            file.set_len(self.position).map_err(|error| self.failed(health, "truncate", error))?;
            self.sync(health, file.sync_data())?;
        }
        self.length = self.position;
        self.position = 0;
        self.dependents.clear();
        self.segments.clear();
        Ok(())
    }

    /// Returns the file, and creates it durably on first use.
    fn open(&mut self, disk: &Disk, health: &Health) -> Result<File, StorageError> {
        if let Some(file) = &self.file {
            return Ok(file.clone());
        }
        let file = disk.open(&self.path, Open::Create).map_err(|error| self.failed(health, "create", error))?;
        self.identity = disk.file_identity(&self.path).unwrap_or_default();
        // The guard is an empty directory that keeps Apache Kafka, which cannot replay the journal, from starting.
        // The guard is created second and removed first, so a guard without a journal shows that the journal was
        // removed.
        let created = disk.create_dir_all(&self.path.with_file_name(names::JOURNAL_GUARD));
        created.map_err(|error| self.failed(health, "create", error))?;
        self.sync(health, self.path.parent().map_or(Ok(()), |directory| disk.sync_dir(directory)))?;
        Ok(self.file.insert(file).clone())
    }

    /// A failed fsync takes the directory offline, even on a full disk, because the disk's content is then unknown.
    fn sync(&self, health: &Health, result: io::Result<()>) -> Result<(), StorageError> {
        result.map_err(|error| StorageError::io("sync", &self.path, error)).inspect_err(|error| health.fail(error))
    }

    /// Converts an I/O error, and takes the directory offline unless the disk is merely full.
    fn failed(&self, health: &Health, operation: &'static str, error: io::Error) -> StorageError {
        let error = StorageError::io(operation, &self.path, error);
        if !error.is_full() {
            health.fail(&error);
        }
        error
    }
}
