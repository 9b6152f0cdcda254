//! A restore checks the content of remote segments. With `--accept-loss` it sets the corrupt ones aside, and fills the
//! gaps between the others.

use std::ops::Range;
use std::sync::Arc;

use batch::{BatchError, Batches};
use bytes::Bytes;
use storage::{GapFiller, RemoteIndex};
use store::{ErrorKind, Store, StoreError};
use tiering::{Author, ChunkChecksums, Manifest, PartitionId, Sections, Segment, epochs_within};
use tiering::{INDEXES_SUFFIX, LOG_SUFFIX, MANIFEST_SUFFIX, MAX_INDEXES_BYTES, MAX_MANIFEST_BYTES};
use types::{Offset, Uuid};

use super::objects::{self, MAX_BACKUP_BYTES, corrupt};

pub(super) async fn read_manifest(store: &Store, path: &str) -> Result<Manifest, StoreError> {
    objects::read(store, &format!("{path}{MANIFEST_SUFFIX}"), MAX_MANIFEST_BYTES, |it| Manifest::decode(it)).await
}

pub(super) async fn read_indexes(store: &Store, path: &str) -> Result<(Manifest, Sections), StoreError> {
    let (manifest, name) = (read_manifest(store, path).await?, format!("{path}{INDEXES_SUFFIX}"));
    let read = || async {
        let indexes = store.get(&name, MAX_INDEXES_BYTES).await?;
        let sections = manifest.sections(&indexes).map_err(|error| corrupt(&name, error))?;
        RemoteIndex::decode(manifest.segment.start, &sections).map(|_| sections).map_err(|error| corrupt(&name, error))
    };
    let sections = objects::retried(read).await?;
    Ok((manifest, sections))
}

/// Downloads a segment. Returns the name of its object that is corrupt.
pub(super) async fn verify(store: &Store, path: String) -> Result<Option<String>, StoreError> {
    let (suffix, result) = match read_indexes(store, &path).await {
        Ok((manifest, _)) => (LOG_SUFFIX, verify_log(store, &format!("{path}{LOG_SUFFIX}"), &manifest).await),
        Err(error) => (INDEXES_SUFFIX, Err(error)),
    };
    match result {
        Err(error) if error.kind() == ErrorKind::Corrupt => Ok(Some(path + suffix)),
        // A cluster that still runs has deleted a missing one.
        result => objects::if_readable(result).map(|_| None),
    }
}

async fn verify_log(store: &Store, name: &str, Manifest { chunks, segment, .. }: &Manifest) -> Result<(), StoreError> {
    // The start of a batch that continues in the next chunk, and the offset after the batch before it.
    let mut state = (Vec::new(), segment.start);
    for chunk in 0..chunks.count() {
        let read = || async {
            let stored = store.get_range(name, chunks.stored(chunk)).await?;
            let bytes = chunks.decode(chunk, stored).map_err(|error| corrupt(name, error))?;
            let unchecked = if chunks.has_checksums() { Vec::new() } else { [&state.0[..], &bytes[..]].concat() };
            let rest = check_batches(unchecked, state.1..segment.end);
            rest.filter(|it| it.0.is_empty() || chunk + 1 < chunks.count())
                .ok_or_else(|| corrupt(name, "invalid batch"))
        };
        state = objects::retried(read).await?;
    }
    Ok(())
}

/// Returns the incomplete last batch and the next offset, if the other batches are valid and within these offsets.
fn check_batches(mut bytes: Vec<u8>, mut offsets: Range<Offset>) -> Option<(Vec<u8>, Offset)> {
    let mut length = 0;
    for batch in Batches::stored(&bytes).take_while(|it| !matches!(it, Err(BatchError::Incomplete { .. }))) {
        let batch = batch.ok().filter(|it| it.check_crc().is_ok())?;
        if !(offsets.contains(&batch.base_offset()) && offsets.contains(&batch.last_offset())) {
            return None;
        }
        (offsets.start, length) = (batch.next_offset(), length + batch.size());
    }
    Some((bytes.split_off(length), offsets.start))
}

/// If the object is part of a segment, hides that segment from the brokers by renaming its manifest.
pub(super) async fn set_aside(store: &Store, object: &str) -> Result<(), StoreError> {
    let path = [LOG_SUFFIX, INDEXES_SUFFIX, MANIFEST_SUFFIX].into_iter().find_map(|it| object.strip_suffix(it));
    let Some(name) = path.map(|path| format!("{path}{MANIFEST_SUFFIX}")) else { return Ok(()) };
    if let Some(content) = objects::if_readable(store.get(&name, MAX_BACKUP_BYTES).await)? {
        // Aiven's plug-in may be able to read its own manifest, such as an encrypted one.
        let is_foreign = content.ends_with(b"}") && !String::from_utf8_lossy(&content).contains("chunkCrcs");
        if object == name && is_foreign {
            return Ok(());
        }
        store.put(&format!("{name}.corrupt"), content).await?;
    }
    store.delete(&name).await
}

/// The objects of a segment that takes the place of lost ones, in the order in which they are written.
pub(super) type Filler = [(String, Bytes); 3];

/// `None` if the gap is not between two segments, or cannot be filled.
pub(super) async fn filler(
    store: &Store,
    partition: &PartitionId,
    segments: &[Arc<Segment>],
    gap: Range<Offset>,
) -> Result<Option<Filler>, StoreError> {
    let rank = |it: &&Arc<Segment>| (it.last_epoch(), it.generation);
    let Some(before) = segments.iter().filter(|it| it.end == gap.start).max_by_key(rank) else { return Ok(None) };
    let Some(after) = segments.iter().filter(|it| it.start == gap.end).max_by_key(rank) else { return Ok(None) };
    let earlier = objects::if_readable(read_indexes(store, &before.path(partition)).await)?;
    let later = objects::if_readable(read_indexes(store, &after.path(partition)).await)?;
    let content = earlier.zip(later).and_then(|((_, earlier), (_, later))| {
        GapFiller::new(gap.clone(), &earlier, (&later, after.end), before.max_timestamp)
    });
    let Some(GapFiller { batches, indexes, history, .. }) = content else { return Ok(None) };
    let [one, other] = [before, after].map(|it| u128::from_be_bytes(it.id.to_bytes()));
    let segment = Segment {
        // Nodes that restore at the same time write the same objects.
        id: Uuid::from_random((one ^ other.rotate_left(1)).to_be_bytes()),
        start: gap.start,
        end: gap.end,
        size: batches.len() as u32,
        max_timestamp: before.max_timestamp,
        epochs: epochs_within(&history, gap),
        has_aborted: !indexes[4].is_empty(),
        ..Segment::default()
    };
    let mut checksums = ChunkChecksums::default();
    checksums.update(&batches);
    let (indexes, manifest) = Manifest::encode(partition, &segment, &Author::default(), checksums, &indexes);
    let all = [(LOG_SUFFIX, batches.into()), (INDEXES_SUFFIX, indexes), (MANIFEST_SUFFIX, manifest)];
    Ok(Some(all.map(|(suffix, content)| (segment.path(partition) + suffix, content))))
}
