//! A restore checks the content of remote segments. With `--accept-loss` it sets the corrupt ones aside, and fills the
//! gaps between the others.
//!
//! A segment has three objects: its batches (`.log`), which are read in chunks, its indexes, and a manifest that
//! describes both.

use std::ops::Range;
use std::sync::Arc;

use batch::{BatchError, Batches};
use bucket_client::{ErrorKind, Store, StoreError};
use bytes::Bytes;
use storage::{GapFiller, RemoteIndex};
use tiering::{Author, ChunkChecksums, Manifest, PartitionId, RemoteSegment, Sections, epochs_within};
use tiering::{INDEXES_SUFFIX, LOG_SUFFIX, MANIFEST_SUFFIX, MAX_INDEXES_BYTES, MAX_MANIFEST_BYTES};
use types::{Offset, Uuid};

use super::objects::{self, MAX_BACKUP_BYTES, corrupt};

pub(super) async fn read_manifest(store: &Store, path: &str) -> Result<Manifest, StoreError> {
    objects::read(store, &format!("{path}{MANIFEST_SUFFIX}"), MAX_MANIFEST_BYTES, |bytes| Manifest::decode(bytes)).await
}

/// Downloads a segment's manifest and indexes, and checks that the indexes can be decoded.
pub(super) async fn read_indexes(store: &Store, path: &str) -> Result<(Manifest, Sections), StoreError> {
    let manifest = read_manifest(store, path).await?;
    let name = format!("{path}{INDEXES_SUFFIX}");
    let read = || async {
        let indexes = store.get(&name, MAX_INDEXES_BYTES).await?;
        let sections = manifest.sections(&indexes).map_err(|error| corrupt(&name, error))?;
        RemoteIndex::decode(manifest.segment.start, &sections).map(|_| sections).map_err(|error| corrupt(&name, error))
    };
    let sections = objects::retried(read).await?;
    Ok((manifest, sections))
}

/// Downloads and checks a segment. Returns the name of its corrupt object, if it has one.
pub(super) async fn verify(store: &Store, path: String) -> Result<Option<String>, StoreError> {
    let (suffix, result) = match read_indexes(store, &path).await {
        Ok((manifest, _)) => (LOG_SUFFIX, LogReader::new(store, &path, &manifest).verify().await),
        // A corrupt manifest is reported under the name of the indexes too.
        Err(error) => (INDEXES_SUFFIX, Err(error)),
    };
    match result {
        Err(error) if error.kind() == ErrorKind::Corrupt => Ok(Some(path + suffix)),
        // A missing object is no corruption: a cluster that still runs has deleted it.
        result => objects::if_readable(result).map(|_| None),
    }
}

/// Downloads and checks the batches of a segment.
pub(super) struct LogReader<'r> {
    store: &'r Store,
    name: String,
    manifest: &'r Manifest,
    chunk: u32,
    /// The start of a batch that continues in the next chunk.
    incomplete: Vec<u8>,
    next_offset: Offset,
}

impl<'r> LogReader<'r> {
    pub(super) fn new(store: &'r Store, path: &str, manifest: &'r Manifest) -> LogReader<'r> {
        let name = format!("{path}{LOG_SUFFIX}");
        let next_offset = manifest.segment.start;
        LogReader { store, name, manifest, chunk: 0, incomplete: Vec::new(), next_offset }
    }

    async fn download(&self, chunk: u32) -> Result<Bytes, StoreError> {
        let stored = self.store.get_range(&self.name, self.manifest.chunks.stored(chunk)).await?;
        self.manifest.chunks.decode(chunk, stored).map_err(|error| corrupt(&self.name, error))
    }

    /// The batches that end in the next chunk.
    /// Returns `None` after the last chunk.
    pub(super) async fn read(&mut self) -> Result<Option<Vec<u8>>, StoreError> {
        let Manifest { chunks, segment, .. } = self.manifest;
        if self.chunk == chunks.count() {
            return Ok(None);
        }
        let read = || async {
            let bytes = [&self.incomplete[..], &self.download(self.chunk).await?[..]].concat();
            let checked = check_batches(&bytes, self.next_offset..segment.end, chunks.has_checksums());
            // Only a chunk before the last may end within a batch.
            let checked = checked.filter(|(length, ..)| *length == bytes.len() || self.chunk + 1 < chunks.count());
            checked.map(|found| (bytes, found)).ok_or_else(|| corrupt(&self.name, "invalid batch"))
        };

        let (mut bytes, (length, next_offset)) = objects::retried(read).await?;
        self.chunk += 1;
        self.incomplete = bytes.split_off(length);
        self.next_offset = next_offset;
        Ok(Some(bytes))
    }

    /// Checks the whole segment. Without checksums of the chunks, as from Aiven's plug-in, it checks each batch
    /// instead.
    async fn verify(mut self) -> Result<(), StoreError> {
        for chunk in 0..self.manifest.chunks.count() {
            if self.manifest.chunks.has_checksums() {
                objects::retried(|| self.download(chunk)).await?;
            } else {
                self.read().await?;
            }
        }
        Ok(())
    }
}

/// Returns the length of the complete batches and the next offset, if they are valid and within these offsets.
/// `is_verified` means that a checksum has covered the bytes, so neither the offsets nor the CRCs are checked.
fn check_batches(bytes: &[u8], mut offsets: Range<Offset>, is_verified: bool) -> Option<(usize, Offset)> {
    let mut length = 0;
    for batch in Batches::stored(bytes).take_while(|batch| !matches!(batch, Err(BatchError::Incomplete { .. }))) {
        let batch = batch.ok()?;
        let is_within = offsets.contains(&batch.base_offset()) && offsets.contains(&batch.last_offset());
        if !(is_verified || is_within && batch.check_crc().is_ok()) {
            return None;
        }
        offsets.start = batch.next_offset();
        length += batch.size();
    }
    Some((length, offsets.start))
}

/// If the object is part of a segment, hides that segment from the brokers by renaming its manifest.
pub(super) async fn set_aside(store: &Store, object: &str) -> Result<(), StoreError> {
    let path = [LOG_SUFFIX, INDEXES_SUFFIX, MANIFEST_SUFFIX].into_iter().find_map(|suffix| object.strip_suffix(suffix));
    let Some(name) = path.map(|path| format!("{path}{MANIFEST_SUFFIX}")) else { return Ok(()) };
    if let Some(content) = objects::if_readable(store.get(&name, MAX_BACKUP_BYTES).await)? {
        // Aiven's plug-in may be able to read its own manifest, such as an encrypted one.
        // Only Vltava's manifests have `chunkCrcs`. The closing brace shows that this one is not merely truncated.
        let is_foreign = content.ends_with(b"}") && !String::from_utf8_lossy(&content).contains("chunkCrcs");
        // Such a manifest stays in place if it is itself the unreadable object.
        if object == name && is_foreign {
            return Ok(());
        }
        store.put(&format!("{name}.corrupt"), content).await?;
    }
    store.delete(&name).await
}

/// The objects of a segment that takes the place of lost ones, in the order in which they are written.
pub(super) type Filler = [(String, Bytes); 3];

/// Builds a segment for a gap, which has only the abort markers of the transactions that may have ended there.
/// `None` if the gap is not between two segments, or cannot be filled.
///
/// A transaction gets no marker if the gap has no free offset for one. It is then added to `all_unmarked`, as its
/// producer id and the offsets that it spans, and the caller must remove its records.
pub(super) async fn filler(
    store: &Store,
    partition: &PartitionId,
    segments: &[Arc<RemoteSegment>],
    gap: Range<Offset>,
    all_unmarked: &mut Vec<(i64, Range<Offset>)>,
) -> Result<Option<Filler>, StoreError> {
    // Among several neighbours, the latest leader's wins, and then the latest rewrite (its generation).
    let rank = |segment: &&Arc<RemoteSegment>| (segment.last_epoch(), segment.generation);
    let Some(before) = segments.iter().filter(|segment| segment.end == gap.start).max_by_key(rank) else {
        return Ok(None);
    };
    let Some(after) = segments.iter().filter(|segment| segment.start == gap.end).max_by_key(rank) else {
        return Ok(None);
    };

    let earlier = objects::if_readable(read_indexes(store, &before.path(partition)).await)?;
    let later = objects::if_readable(read_indexes(store, &after.path(partition)).await)?;
    // The markers follow from the producer snapshots on both sides of the gap. Unreadable indexes give no filler.
    let content = earlier.zip(later).and_then(|((_, earlier), (_, later))| {
        GapFiller::new(gap.clone(), &earlier, (&later, after.end), before.max_timestamp)
    });

    // `history` has the log's leader epochs up to the end of the gap.
    let Some(GapFiller { batches, indexes, history, unmarked, .. }) = content else { return Ok(None) };
    all_unmarked.extend(unmarked);
    let [one, other] = [before, after].map(|segment| u128::from_be_bytes(segment.id.to_bytes()));
    // Section 4 of the indexes is the transaction index.
    let segment = RemoteSegment {
        // Nodes that restore at the same time write the same objects.
        id: Uuid::from_random((one ^ other.rotate_left(1)).to_be_bytes()),
        start: gap.start,
        end: gap.end,
        size: batches.len() as u32,
        max_timestamp: before.max_timestamp,
        epochs: epochs_within(&history, gap),
        has_aborted: !indexes[4].is_empty(),
        ..RemoteSegment::default()
    };

    let mut checksums = ChunkChecksums::default();
    checksums.update(&batches);
    let (indexes, manifest) = Manifest::encode(partition, &segment, &Author::default(), checksums, &indexes);
    let all = [(LOG_SUFFIX, batches.into()), (INDEXES_SUFFIX, indexes), (MANIFEST_SUFFIX, manifest)];
    Ok(Some(all.map(|(suffix, content)| (segment.path(partition) + suffix, content))))
}
