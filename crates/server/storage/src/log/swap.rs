//! Cleans up after an interrupted deletion, compaction or replacement. Every step can itself be interrupted.

use runtime::{Entry, Open};
use types::Offset;

use super::{is_gap_marker, unsynced_markers};
use crate::error::StorageError;
use crate::names;
use crate::segment::{Headers, PartitionDirectory, Step};

/// Finishes pending deletions, completes a finished compaction, rolls back an unfinished one, and removes indexes
/// without a segment. Returns the resulting directory listing.
pub(super) fn clean_up(dir: &PartitionDirectory) -> Result<Vec<Entry>, StorageError> {
    let mut entries = dir.list()?;
    // Each step returns true if it changed any file, so that the next one needs a new listing.
    for step in [remove_leftovers, complete_swaps, remove_orphans] {
        let has_changed = step(dir, &entries)?;
        if has_changed {
            entries = dir.list()?;
        }
    }
    Ok(entries)
}

/// Removes the files that await deletion, temporary files, and those of an unfinished compaction. Compaction writes its
/// segment as `.cleaned` files, and renames them to `.swap` once they are complete.
fn remove_leftovers(dir: &PartitionDirectory, entries: &[Entry]) -> Result<bool, StorageError> {
    let offset_of = |name: &str| names::parse_file_name(name).map(|(offset, _)| offset);
    let cleaned = entries.iter().filter(|entry| entry.name.ends_with(names::CLEANED));
    let first_cleaned = cleaned.filter_map(|entry| offset_of(&entry.name)).min();
    let mut has_changed = false;
    for entry in entries {
        let name = entry.name.as_str();
        // These files end in `.deleted` but must stay. The owner of a metadata snapshot removes it, and the others have
        // the suffix only so that Apache Kafka removes them. That also applies to the gap marker, which records where
        // the log may have offsets without a batch.
        let kept_suffixes = [names::DELETED_CHECKPOINT, names::UNSYNCED, names::TXN_CHECKSUM];
        let deleted = name.ends_with(names::DELETED)
            && !kept_suffixes.iter().any(|suffix| name.ends_with(suffix))
            && !is_gap_marker(name);
        // A `.swap` file at or after a `.cleaned` one belongs to the same unfinished compaction.
        let unfinished_swap = name.ends_with(names::SWAP)
            && first_cleaned.is_some_and(|first| offset_of(name).is_some_and(|offset| offset >= first));
        if deleted || unfinished_swap || name.ends_with(names::CLEANED) || name.ends_with(names::TEMPORARY) {
            dir.remove(name)?;
            has_changed = true;
        }
    }
    Ok(has_changed)
}

/// Removes the segments that the `.swap` segments replace, and then renames the `.swap` files. After
/// `remove_leftovers`, such a file is a complete replacement that was not yet put in place. Returns true if there was
/// any.
fn complete_swaps(dir: &PartitionDirectory, entries: &[Entry]) -> Result<bool, StorageError> {
    let swaps: Vec<&Entry> = entries.iter().filter(|entry| entry.name.ends_with(names::SWAP)).collect();
    if swaps.is_empty() {
        return Ok(false);
    }

    let parsed = entries.iter().filter_map(|entry| names::parse_file_name(&entry.name));
    let active = parsed.filter_map(|(offset, kind)| (kind == names::LOG).then_some(offset)).max();
    // The offsets that the `.swap` segments span. An empty one still replaces the segment with its base offset.
    let mut covered: Option<(Offset, Offset)> = None;
    for swap in &swaps {
        if let Some((offset, "log.swap")) = names::parse_file_name(&swap.name) {
            // Compaction never merges the active segment into an earlier one.
            let limit = active.filter(|active| *active > offset).unwrap_or(Offset::MAX);
            let next = next_offset(dir, swap, offset, limit)?.max(offset + 1);
            let (low, high) = covered.unwrap_or((offset, next));
            covered = Some((low.min(offset), high.max(next)));
        }
    }
    // If only indexes are still `.swap`, an earlier attempt has already removed the old segments.
    if let Some((low, high)) = covered {
        // The base offset of the first segment after the replaced ones.
        let mut next_segment: Option<Offset> = None;
        for entry in entries.iter().filter(|entry| !entry.name.ends_with(names::SWAP)) {
            // `offset` is the number in the file's name, and `kind` is the rest after the first dot.
            let Some((offset, kind)) = names::parse_file_name(&entry.name) else { continue };
            // An unsynced-segment marker says that a segment was created before the previous one was fsynced. The
            // segment before the first replaced one is unchanged, so the marker at that boundary stays. Producer
            // snapshots are not removed here either.
            let stays = kind == names::SNAPSHOT || (kind == names::UNSYNCED && offset == low);
            if (low..high).contains(&offset) && !stays {
                dir.remove(&entry.name)?;
            } else if offset >= high && kind == names::LOG {
                next_segment = Some(next_segment.map_or(offset, |nearest| nearest.min(offset)));
            }
        }
        // The marker of the following segment would make recovery treat a gap before it as lost records, but compaction
        // may have left such a gap.
        next_segment.map_or(Ok(()), |offset| unsynced_markers::remove_marker_file(dir, offset))?;
    }

    // Rename the `.log` files first. While one is still `.swap`, renamed indexes would count as those of the old
    // segments.
    let (logs, indexes): (Vec<_>, Vec<_>) = swaps.into_iter().partition(|swap| swap.name.ends_with("log.swap"));
    for swap in logs.into_iter().chain(indexes) {
        let target = swap.name.strip_suffix(names::SWAP).unwrap_or(&swap.name);
        dir.rename(&swap.name, target)?;
    }
    Ok(true)
}

/// Offset after the last batch of a file of batches. A batch that ends after `limit` has a corrupt header, and is
/// ignored, so that intact segments are not removed because of it.
fn next_offset(
    dir: &PartitionDirectory,
    swap: &Entry,
    base_offset: Offset,
    limit: Offset,
) -> Result<Offset, StorageError> {
    let name = swap.name.as_str();
    let Some(file) = dir.open_if_exists(name, Open::Read)? else { return Ok(base_offset) };
    let mut headers = Headers::new(file, 0, swap.length);
    let mut next = base_offset;
    while let Step::Batch(_, header) = headers.next().map_err(|error| dir.failed("read", &dir.file(name), error))? {
        if header.next_offset() <= limit {
            next = header.next_offset();
        }
    }
    Ok(next)
}

/// Removes the index files that belong to no segment.
fn remove_orphans(dir: &PartitionDirectory, entries: &[Entry]) -> Result<bool, StorageError> {
    let segments: Vec<Offset> = entries
        .iter()
        .filter_map(|entry| names::parse_file_name(&entry.name))
        .filter_map(|(offset, kind)| (kind == names::LOG).then_some(offset))
        .collect();
    let mut has_changed = false;
    for entry in entries {
        if let Some((offset, names::OFFSET_INDEX | names::TIME_INDEX | names::TXN_INDEX | names::TXN_CHECKSUM)) =
            names::parse_file_name(&entry.name)
            && !segments.contains(&offset)
        {
            dir.remove(&entry.name)?;
            has_changed = true;
        }
    }
    Ok(has_changed)
}
