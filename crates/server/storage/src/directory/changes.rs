//! Detects what happened to a partition's files between a clean shutdown and the next startup.
//!
//! An operator, a backup tool or Apache Kafka may change a stopped node's directory. The summary written at shutdown is
//! therefore only a cache. It has a fingerprint of each partition directory: the name, length, inode number and
//! modification time of every file. Startup lists the directory, which opens no file, and uses the summary only if
//! the fingerprint is the same.

use std::io;
use std::path::Path;

use runtime::Disk;
use types::Offset;

use crate::format::logs_checkpoint::{ClosedLog, Summary};
use crate::log::{Changes, is_gap_marker};
use crate::names;

/// The files of a partition directory.
pub(super) struct Listing {
    pub(super) fingerprint: u64,
    /// Base offset and length of each segment, in order.
    pub(super) segments: Vec<(Offset, u64)>,
}

impl Listing {
    /// Lists a partition directory. A directory that does not exist has no files.
    pub(super) fn of(disk: &Disk, path: &Path) -> io::Result<Listing> {
        let entries = match disk.list_with_stamps(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed?,
        };
        // The fingerprint is a checksum of `description`. The entries are sorted by name, and `stamp.id` is the inode
        // number.
        let mut description = Vec::new();
        let mut segments = Vec::new();
        for (entry, stamp) in entries.iter().filter(|(entry, _)| !entry.is_dir) {
            description.extend_from_slice(entry.name.as_bytes());
            // A gap marker is an empty file whose name has the gap limits: the offsets below which the log may lack
            // offsets without being corrupt, as after compaction. Earlier versions of Vltava do not know markers, and
            // this byte makes their fingerprint differ. They then load the log from its files and remove the marker,
            // which their appends and compactions would leave outdated.
            description.push(u8::from(is_gap_marker(&entry.name)));
            description.extend([entry.length, stamp.id, stamp.modified_ns as u64].map(u64::to_be_bytes).as_flattened());
            if let Some((base_offset, names::LOG)) = names::parse_file_name(&entry.name) {
                segments.push((base_offset, entry.length));
            }
        }
        segments.sort_unstable();
        Ok(Listing { fingerprint: crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, &description), segments })
    }

    /// Compares the files with their state at the clean shutdown. The segments are compared separately, because a
    /// fingerprint taken at shutdown does not reveal files that were changed while the node ran.
    pub(super) fn changes_since(&self, closed: &ClosedLog) -> Changes {
        let before = &closed.summary.segments;
        // A summary in version 0 of the format has no fingerprint, so only its segments are compared.
        if self.segments.last() != before.last() {
            Changes::LastSegment
        } else if self.segments != *before || closed.fingerprint.is_some_and(|before| before != self.fingerprint) {
            Changes::OtherFiles
        } else {
            Changes::None
        }
    }

    /// Returns true if a segment is new or has grown. Its records were copied from elsewhere.
    fn has_added_records(&self, before: &Summary) -> bool {
        self.segments.iter().any(|&(base_offset, length)| {
            let found = before.segments.binary_search_by_key(&base_offset, |&(base, _)| base);
            length > found.map_or(0, |index| before.segments[index].1)
        })
    }

    /// Returns true if segments from before the log start offset were restored, and the log start was at a segment
    /// boundary. Kafka does not checkpoint such a log start, so it serves the restored records.
    pub(super) fn restores_deleted_segments(&self, before: &Summary) -> bool {
        before.segments.first().is_some_and(|&(base_offset, _)| base_offset == before.log_start)
            && self.segments.first().is_some_and(|&(base_offset, _)| base_offset < before.log_start)
    }
}

/// Removes the gap limits of a log that has received segments from elsewhere. The limits do not describe those
/// segments.
pub(super) fn remove_stale_gap_limits(disk: &Disk, path: &Path, before: &Summary) -> io::Result<()> {
    if !Listing::of(disk, path)?.has_added_records(before) {
        return Ok(());
    }
    remove_gap_limits(disk, path)
}

pub(super) fn remove_gap_limits(disk: &Disk, path: &Path) -> io::Result<()> {
    for marker in disk.list(path)?.iter().filter(|entry| is_gap_marker(&entry.name)) {
        disk.remove_file(&path.join(&marker.name))?;
    }
    disk.sync_dir(path)
}

/// Returns true if the log lacks records that it had at the clean shutdown. Removing the oldest segments does not
/// count: retention does the same.
pub(super) fn has_lost_records(before: &Summary, now: &Summary) -> bool {
    let length_now = |base_offset: Offset| {
        now.segments.binary_search_by_key(&base_offset, |&(base, _)| base).map_or(0, |index| now.segments[index].1)
    };
    // `retained` has the earlier segments that retention cannot have removed.
    let mut retained = before.segments.iter().filter(|&&(base_offset, _)| base_offset >= first_offset(now));
    // Records are lost if the log ends earlier, has records but an older leader epoch, had records of another topic id,
    // or has a retained segment that is shorter or gone.
    now.log_end < before.log_end
        || now.latest_epoch < before.latest_epoch && now.log_start < now.log_end
        || now.topic_id != before.topic_id && !now.topic_id.is_zero() && before.log_end > 0
        || retained.any(|&(base_offset, length)| length_now(base_offset) < length)
}

/// The base offset of the first segment, or 0 if there is none.
pub(super) fn first_offset(log: &Summary) -> Offset {
    log.segments.first().map_or(0, |&(base_offset, _)| base_offset)
}
