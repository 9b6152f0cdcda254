//! Reads the journal of a stopped node, and finds the segments that its entries belong to. This module changes no file.
//!
//! The journal is a write-ahead log in two files, with which one fsync makes the batches of many logs durable. The
//! *replay* at startup writes them back into their segments. A *frame* is a checksummed list of entries.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use runtime::{Disk, Open};
use types::{Offset, TopicPartition, Uuid};

use crate::error::DirectoryError;
use crate::format::journal::{Appended, Entry, Frames, SegmentName, parse_marker};
use crate::format::partition_metadata;
use crate::names::{self, DirectoryName};

/// One file of a journal, as startup finds it. It holds the frames of one *pass*, which is one use of the file from
/// its start until it is freed.
pub(crate) struct JournalFile {
    pub path: PathBuf,
    /// The path to which the file is renamed if it is corrupt.
    pub corrupt_path: PathBuf,
    /// The file has a *hole*: an invalid frame that precedes valid ones.
    pub has_hole: bool,
    /// The file has batches to replay that were neither applied nor copied elsewhere.
    pub has_unapplied_batches: bool,
    /// The token of each batch entry, mapped to whether the file should also have a segment entry for it.
    tokens: BTreeMap<u64, bool>,
    withdrawn: BTreeSet<u64>,
}

/// A *target* is a segment for which the journal has batches to replay. Its entries name it by `token`.
pub(crate) struct Target {
    pub token: u64,
    pub name: SegmentName,
    /// `None` if the segment is gone, or belongs to another topic of the same name.
    pub path: Option<PathBuf>,
    /// The topic's partition has segments in the directory.
    pub has_log: bool,
    /// The base offset of the partition's first segment; 0 if there is none.
    pub first_offset: Offset,
    /// The base offset of the next segment; `Offset::MAX` if there is none.
    pub next_offset: Offset,
}

/// The journal of a log directory, as startup finds it.
///
/// Each entry names its segment by a *token*. A later entry can *withdraw* a token, and the replay then ignores that
/// token's batches. [`Journal`](super::Journal) defines both terms.
pub(crate) struct Contents {
    /// A file that withdraws entries of the other comes last.
    pub files: Vec<JournalFile>,
    /// Sorted by partition.
    pub targets: Vec<Target>,
}

impl Contents {
    /// Reads the journal files of a log directory, and finds the segment of each token that has batches to replay.
    pub(crate) fn read(disk: &Disk, directory: &Path) -> Result<Contents, DirectoryError> {
        let listing = list(disk, directory)?;
        let mut files = Vec::new();
        let mut segments = BTreeMap::new();
        // Either file may be absent. Each has its own name for the case that it is set aside as corrupt.
        for (name, corrupt_path) in names::JOURNALS.into_iter().zip(names::CORRUPT_JOURNALS) {
            if listing.iter().any(|entry| entry.name == name) {
                let path = directory.join(name);
                let file = JournalFile::read(disk, &path, directory.join(corrupt_path), &mut segments);
                files.push(file.map_err(|error| DirectoryError::io("read", &path, error))?);
            }
        }
        // After the replay, the files are removed in the order of `files`. A withdrawal must outlive the entries that
        // it cancels, or a crash between the two removals would let the next startup replay them.
        if let [first, second] = &files[..]
            && first.withdrawn.iter().any(|token| second.tokens.contains_key(token))
        {
            files.swap(0, 1);
        }

        let is_withdrawn = |token: &u64| files.iter().any(|file| file.withdrawn.contains(token));
        let tokens: BTreeSet<u64> =
            files.iter().flat_map(|file| file.tokens.keys().copied()).filter(|token| !is_withdrawn(token)).collect();
        if tokens.is_empty() {
            return Ok(Contents { files, targets: Vec::new() });
        }

        // Version 1 of the journal's format names no segments, and a name can be lost in a corrupt frame.
        if tokens.iter().any(|token| !segments.contains_key(token)) {
            // A marker, which is an empty file beside the segment, has the token in its name too.
            add_marked_segments(disk, directory, &listing, &mut segments)?;
        }
        for file in &mut files {
            let is_nameless = |token: &u64| tokens.contains(token) && !segments.contains_key(token);
            // In version 1, a log withdrew its entries by removing the marker.
            // So only a version 2 entry whose segment is unknown means that batches are lost.
            file.has_unapplied_batches = file.tokens.iter().any(|(token, is_named)| *is_named && is_nameless(token));
        }

        let deleted = deleted_logs(disk, directory, &listing);
        let mut targets = Vec::new();
        for (token, name) in segments.into_iter().filter(|(token, _)| tokens.contains(token)) {
            let target = Target::find(disk, directory, token, name)?;
            // The entries of a log that was deleted on purpose are dropped. Any other missing segment stays a target,
            // so that the replay saves its batches elsewhere instead of losing them.
            if target.path.is_some() || !was_deleted(&deleted, &target.name.partition, Some(target.name.topic_id)) {
                targets.push(target);
            }
        }
        targets.sort_by(|one, other| one.name.partition.cmp(&other.name.partition));
        Ok(Contents { files, targets })
    }
}

impl JournalFile {
    /// Reads the tokens of a file, and adds the segments that it names to `segments`.
    fn read(
        disk: &Disk,
        path: &Path,
        corrupt_path: PathBuf,
        segments: &mut BTreeMap<u64, SegmentName>,
    ) -> io::Result<JournalFile> {
        let mut tokens = BTreeMap::new();
        let mut withdrawn = BTreeSet::new();
        let mut frames = Frames::new(disk.open(path, Open::Read)?)?;
        while let Some(frame) = frames.next()? {
            for (token, entry) in frame.entries() {
                match entry {
                    Entry::Segment(name) => {
                        segments.insert(token, name);
                    }
                    Entry::Batches(appended) => {
                        // Only version 2 names the previous batch, and only version 2 has segment entries.
                        tokens.insert(token, appended.previous.is_some());
                    }
                    Entry::Withdrawn => {
                        withdrawn.insert(token);
                    }
                }
            }
        }
        let has_hole = frames.hole.is_some();
        Ok(JournalFile {
            path: path.to_owned(),
            corrupt_path,
            has_hole,
            // `Contents::read` sets this, once it knows the segments of both files.
            has_unapplied_batches: false,
            tokens,
            withdrawn,
        })
    }

    /// Visits the batches in the order in which they were written, each with its token.
    pub(crate) fn each_entry(
        &self,
        disk: &Disk,
        mut visit: impl FnMut(u64, Appended<'_>) -> Result<(), DirectoryError>,
    ) -> Result<(), DirectoryError> {
        let unreadable = |error| DirectoryError::io("read", &self.path, error);
        let mut frames = disk.open(&self.path, Open::Read).and_then(Frames::new).map_err(unreadable)?;
        while let Some(frame) = frames.next().map_err(unreadable)? {
            for (token, entry) in frame.entries() {
                match entry {
                    Entry::Batches(appended) if !appended.bytes.is_empty() => visit(token, appended)?,
                    _ => {}
                }
            }
        }
        Ok(())
    }

    pub(crate) fn has_token(&self, token: u64) -> bool {
        self.tokens.contains_key(&token)
    }
}

impl Target {
    /// Looks for the named segment in the log directory.
    fn find(disk: &Disk, directory: &Path, token: u64, name: SegmentName) -> Result<Target, DirectoryError> {
        let partition_path = directory.join(names::partition_directory(&name.partition));
        let topic_id = topic_id_in(disk, &partition_path);
        // A zero id is unknown, and matches any topic.
        let is_same_topic = topic_id == name.topic_id || topic_id.is_zero() || name.topic_id.is_zero();
        let files =
            if is_same_topic && disk.exists(&partition_path) { list(disk, &partition_path)? } else { Vec::new() };

        let named = files.iter().filter_map(|file| names::parse_file_name(&file.name));
        let bases: BTreeSet<Offset> = named.filter(|(_, kind)| *kind == names::LOG).map(|(base, _)| base).collect();
        Ok(Target {
            token,
            path: bases
                .contains(&name.base_offset)
                .then(|| partition_path.join(names::file_name(name.base_offset, names::LOG))),
            has_log: !bases.is_empty(),
            first_offset: bases.first().copied().unwrap_or(0),
            next_offset: bases.iter().copied().find(|base| *base > name.base_offset).unwrap_or(Offset::MAX),
            name,
        })
    }
}

/// Returns the logs that were deleted or moved to another directory, but still have files that await removal.
/// Each is the partition number, the topic id and the topic's name as the directory has it.
pub(crate) fn deleted_logs(disk: &Disk, directory: &Path, listing: &[runtime::Entry]) -> BTreeSet<(i32, Uuid, String)> {
    let deleted =
        listing.iter().filter(|entry| entry.is_dir && names::parse_directory(&entry.name) == DirectoryName::Deleted);
    let identify = |entry: &runtime::Entry| {
        let name = names::parse_renamed_partition(&entry.name)?;
        Some((name.partition, topic_id_in(disk, &directory.join(&entry.name)), name.topic.to_string()))
    };
    deleted.filter_map(identify).collect()
}

/// Returns true if this log is among the [`deleted_logs`]. Their directory names may be shortened, so the topic id is
/// compared if it is known.
pub(crate) fn was_deleted(
    deleted: &BTreeSet<(i32, Uuid, String)>,
    partition: &TopicPartition,
    topic_id: Option<Uuid>,
) -> bool {
    // The set is sorted by number and then by id, so the candidates are adjacent. A zero id identifies no topic, so the
    // name must match too.
    let from = (partition.partition, topic_id.unwrap_or(Uuid::ZERO), String::new());
    let mut candidates = deleted.range(from..).take_while(|(number, ..)| *number == partition.partition);
    match topic_id {
        Some(id) => candidates
            .take_while(|(_, topic_id, _)| *topic_id == id)
            .any(|(.., topic)| !id.is_zero() || **topic == *partition.topic),
        None => candidates.any(|(.., topic)| **topic == *partition.topic),
    }
}

/// Reads the topic id. Returns zero if the partition's directory has no valid id.
pub(crate) fn topic_id_in(disk: &Disk, partition_path: &Path) -> Uuid {
    let content = disk.read(&partition_path.join(names::PARTITION_METADATA)).unwrap_or_default();
    partition_metadata::decode(&content).unwrap_or(Uuid::ZERO)
}

/// Adds the segment of each marker file to `segments`, unless its token is already there.
fn add_marked_segments(
    disk: &Disk,
    directory: &Path,
    listing: &[runtime::Entry],
    segments: &mut BTreeMap<u64, SegmentName>,
) -> Result<(), DirectoryError> {
    for entry in listing.iter().filter(|entry| entry.is_dir) {
        let DirectoryName::Partition(partition) = names::parse_directory(&entry.name) else { continue };
        let partition_path = directory.join(&entry.name);
        for (base_offset, token) in list(disk, &partition_path)?.iter().filter_map(|file| parse_marker(&file.name)) {
            let name = || SegmentName {
                partition: partition.clone(),
                topic_id: topic_id_in(disk, &partition_path),
                base_offset,
            };
            segments.entry(token).or_insert_with(name);
        }
    }
    Ok(())
}

fn list(disk: &Disk, path: &Path) -> Result<Vec<runtime::Entry>, DirectoryError> {
    disk.list(path).map_err(|error| DirectoryError::io("list", path, error))
}
