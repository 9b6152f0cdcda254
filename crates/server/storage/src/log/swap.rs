//! Files that an interrupted process left behind: removals, compactions, replacements. Every step can be interrupted again.

use runtime::{Entry, Open};
use types::Offset;

use super::{is_gap_marker, seams};
use crate::error::StorageError;
use crate::names;
use crate::segment::{Headers, Home, Step};

/// Brings the names in a log's directory into order: what was being removed is gone, a compaction that had finished is in place,
/// one that had not is undone, and every index has its segment. Gives back the files that are there then.
pub(super) fn tidy(home: &Home) -> Result<Vec<Entry>, StorageError> {
    let mut entries = home.list()?;
    for step in [remove_leftovers, complete_swaps, remove_orphans] {
        let has_changed = step(home, &entries)?;
        if has_changed {
            entries = home.list()?;
        }
    }
    Ok(entries)
}

fn remove_leftovers(home: &Home, entries: &[Entry]) -> Result<bool, StorageError> {
    let offset_of = |name: &str| names::parse_file_name(name).map(|(offset, _)| offset);
    let cleaned = entries.iter().filter(|entry| entry.name.ends_with(names::CLEANED));
    let first_cleaned = cleaned.filter_map(|entry| offset_of(&entry.name)).min();
    let mut has_changed = false;
    for entry in entries {
        let name = entry.name.as_str();
        let others = [names::DELETED_CHECKPOINT, names::UNSYNCED, names::TXN_CHECKSUM];
        let deleted =
            name.ends_with(names::DELETED) && !others.iter().any(|other| name.ends_with(other)) && !is_gap_marker(name);
        // A swap beside files that are not finished belongs to the same interrupted step.
        let unfinished_swap = name.ends_with(names::SWAP)
            && first_cleaned.is_some_and(|first| offset_of(name).is_some_and(|offset| offset >= first));
        if deleted || unfinished_swap || name.ends_with(names::CLEANED) || name.ends_with(names::TEMPORARY) {
            home.remove(name)?;
            has_changed = true;
        }
    }
    Ok(has_changed)
}

/// The swapped segments replace those whose offsets they cover: these go first, then the new ones get their names.
fn complete_swaps(home: &Home, entries: &[Entry]) -> Result<bool, StorageError> {
    let swaps: Vec<&Entry> = entries.iter().filter(|entry| entry.name.ends_with(names::SWAP)).collect();
    if swaps.is_empty() {
        return Ok(false);
    }
    let mut covered: Option<(Offset, Offset)> = None;
    for swap in &swaps {
        if let Some((offset, "log.swap")) = names::parse_file_name(&swap.name) {
            let next = next_offset(home, &swap.name, swap.length, offset)?.max(offset + 1);
            let (low, high) = covered.unwrap_or((offset, next));
            covered = Some((low.min(offset), high.max(next)));
        }
    }
    if let Some((low, high)) = covered {
        let mut behind: Option<Offset> = None;
        for entry in entries.iter().filter(|entry| !entry.name.ends_with(names::SWAP)) {
            let Some((offset, kind)) = names::parse_file_name(&entry.name) else { continue };
            // What lies before the first of them is as it was, and so is its mark.
            let stays = kind == names::SNAPSHOT || (kind == names::UNSYNCED && offset == low);
            if (low..high).contains(&offset) && !stays {
                home.remove(&entry.name)?;
            } else if offset >= high && kind == names::LOG {
                behind = Some(behind.map_or(offset, |nearest| nearest.min(offset)));
            }
        }
        behind.map_or(Ok(()), |offset| seams::unmark(home, offset))?;
    }
    // The batches first: as long as they wait, indexes that have their names are taken for those of the replaced segments.
    let (logs, indexes): (Vec<_>, Vec<_>) = swaps.into_iter().partition(|swap| swap.name.ends_with("log.swap"));
    for swap in logs.into_iter().chain(indexes) {
        let target = swap.name.strip_suffix(names::SWAP).unwrap_or(&swap.name);
        home.rename(&swap.name, target)?;
    }
    Ok(true)
}

/// Offset after the last batch of a file of batches.
fn next_offset(home: &Home, name: &str, length: u64, base_offset: Offset) -> Result<Offset, StorageError> {
    let Some(file) = home.open_if_there(name, Open::Read)? else { return Ok(base_offset) };
    let mut headers = Headers::new(file, 0, length);
    let mut next = base_offset;
    while let Step::Batch(_, header) = headers.next().map_err(|error| home.failed("read", &home.file(name), error))? {
        next = header.next_offset();
    }
    Ok(next)
}

fn remove_orphans(home: &Home, entries: &[Entry]) -> Result<bool, StorageError> {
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
            home.remove(&entry.name)?;
            has_changed = true;
        }
    }
    Ok(has_changed)
}
