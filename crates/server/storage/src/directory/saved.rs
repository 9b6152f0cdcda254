//! A completed copy of truncated records. `vltava log resend` reads it from disk or through the broker that has it.
//!
//! When a broker truncates records that may have been acknowledged, it keeps their segments in a directory beside the
//! log. That directory is the *copy*.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use runtime::Disk;
use types::{Offset, TopicPartition, Uuid};

use super::{LogDirectory, Truncation};
use crate::format::partition_metadata;
use crate::inspect::{BatchFile, Found};
use crate::names::{self, DirectoryName};

/// A line `TOPIC=OFFSET` for each destination topic: the copy's records before that offset have been sent there.
const PROGRESS: &str = "vltava-resent";
const MAX_PROGRESS_BYTES: usize = 16 * 1024;

/// A copy of records that the cluster may have lost.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SavedCopy {
    /// The directory.
    pub path: PathBuf,
    /// The partition in its name.
    pub partition: TopicPartition,
    /// The copy was made during startup, or the election is unknown, so the cluster may still have the records.
    pub is_unconfirmed: bool,
    /// The copy has the file [`SavedCopy::SPLIT`].
    pub is_split: bool,
    /// The broker's note, as lines `KEY=VALUE`, and `topic.id` if the copy has one.
    pub note: String,
    /// How far the copy has been sent to each topic, as lines `TOPIC=OFFSET`.
    pub progress: String,
    segments: Vec<PathBuf>,
    disk: Disk,
}

/// Where a read of a copy continues. The default is its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyPosition {
    /// The index of the segment.
    pub segment: usize,
    /// The position in its file.
    pub byte: u64,
}

impl SavedCopy {
    /// The name of an empty file that marks a copy made by a failback.
    /// A failback mirrors a standby cluster back to the original one.
    pub const FAILBACK: &str = "vltava-failback";
    /// The name of an empty file that marks a copy that starts with a transaction split by a failover. The cluster
    /// still has the copy's other records.
    pub const SPLIT: &str = "vltava-split-transaction";
    /// A read stops after the batch that brings it to this size.
    pub const READ_BYTES: usize = 1 << 20;

    /// Opens a copy. Returns `None` for any other kind of directory, and for a log that its replica has discarded in
    /// order to fetch it again.
    pub fn open(disk: &Disk, path: &Path) -> io::Result<Option<SavedCopy>> {
        let files = disk.list(path)?;
        let has = |name: &str| files.iter().any(|file| file.name == name);
        // A marker file names the reason for the copy. Its content is the broker's note, which describes the
        // truncation.
        let truncation = Truncation::ALL
            .into_iter()
            .find(|truncation| *truncation != Truncation::Refetched && has(truncation.marker_name()));
        let Some(truncation) = truncation else { return Ok(None) };

        let partition = path.file_name().and_then(|name| names::parse_renamed_partition(name.to_str()?));
        let partition =
            partition.ok_or_else(|| io::Error::other("the directory must keep its name, TOPIC-PARTITION.ID-stray"))?;

        // `list` sorts by name, and segment names have the same length, so the segments are in offset order.
        let is_segment = |name: &str| names::parse_file_name(name).is_some_and(|(_, kind)| kind == names::LOG);
        let segments: Vec<PathBuf> =
            files.iter().filter(|file| is_segment(&file.name)).map(|file| path.join(&file.name)).collect();

        let text = |name: &str| disk.read(&path.join(name)).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        let mut note = text(truncation.marker_name())?;
        // The topic id is optional, so a `partition.metadata` that cannot be decoded is ignored.
        if has(names::PARTITION_METADATA)
            && let Ok(id) = partition_metadata::decode(text(names::PARTITION_METADATA)?.as_bytes())
            && id != Uuid::ZERO
        {
            note.insert_str(0, &format!("topic.id={id}\n"));
        }

        Ok(Some(SavedCopy {
            path: path.to_owned(),
            partition,
            // Startup makes both kinds. `Unconfirmed` records followed a corrupt batch. `Unapplied` ones were in the
            // log directory's write-ahead journal, but did not continue their segment.
            is_unconfirmed: matches!(truncation, Truncation::Unconfirmed | Truncation::Unapplied),
            is_split: has(SavedCopy::SPLIT),
            note,
            progress: if has(PROGRESS) { text(PROGRESS)? } else { String::new() },
            segments,
            disk: disk.clone(),
        }))
    }

    /// Returns whole batches, and the position after them. The result is empty at the end of the copy. The caller
    /// checks the CRCs.
    pub fn read(&self, mut from: CopyPosition) -> io::Result<(Bytes, CopyPosition)> {
        let mut batches = Vec::new();
        while let Some(segment) = self.segments.get(from.segment) {
            let mut file = BatchFile::open(&self.disk, segment)?;
            file.seek(from.byte);
            while let Some(found) = file.next_found()? {
                match found {
                    Found::Batch { bytes, .. } => batches.extend_from_slice(&bytes),
                    Found::Corruption(corruption) => {
                        return Err(io::Error::new(io::ErrorKind::InvalidData, corruption.reason));
                    }
                }
                if batches.len() >= SavedCopy::READ_BYTES {
                    return Ok((batches.into(), CopyPosition { segment: from.segment, byte: file.position() }));
                }
            }
            from = CopyPosition { segment: from.segment + 1, byte: 0 };
        }
        Ok((batches.into(), from))
    }

    /// Durably records that the records before `next` have been sent to this topic.
    pub fn mark_sent(&self, topic: &str, next: Offset) -> io::Result<()> {
        // The name becomes the key of a line, so it must not contain `=` or a line break.
        types::validate_topic_name(topic).map_err(|error| io::Error::other(error.to_string()))?;
        let prefix = format!("{topic}=");
        let others = self.progress.lines().filter(|line| !line.starts_with(&prefix));
        let mut text: String = others.flat_map(|line| [line, "\n"]).collect();
        text.push_str(&format!("{prefix}{next}\n"));
        if text.len() > MAX_PROGRESS_BYTES {
            return Err(io::Error::other("the copy has been sent to too many topics"));
        }
        self.disk.write_durably(&self.path.join(PROGRESS), text.as_bytes())
    }
}

impl LogDirectory {
    /// Opens a copy in this directory. Returns `None` for any other path, so `path` may safely come from a client.
    pub fn saved_copy(&self, path: &Path) -> io::Result<Option<SavedCopy>> {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        // The path must name a direct child of this directory, with the suffix `-stray` that all copies have.
        if path != self.path.join(name) || names::parse_directory(name) != DirectoryName::Stray {
            return Ok(None);
        }
        match SavedCopy::open(&self.disk, &self.path.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            result => result,
        }
    }
}
