//! Stores the log start offsets that a fetch response has moved, before the next fetch confirms them.
//!
//! A follower confirms its log start offset by sending it to the leader in a fetch. It must be on the disk first, or
//! the deleted records would return after a crash.

use std::collections::BTreeMap;

use storage::StorageError;

use super::{FetcherParts, Followed, Key};

/// Stores the log start offsets with one call for each directory, and has the segments before them deleted.
/// A `Followed` is a partition with its leader epoch. Returns each partition with the result of its directory's write.
pub(super) fn store(
    parts: &FetcherParts,
    moved: Vec<(Key, Followed)>,
) -> Vec<(Key, Followed, Result<(), StorageError>)> {
    let mut by_directory: BTreeMap<usize, Vec<(Key, Followed)>> = BTreeMap::new();
    for (key, followed) in moved {
        // The key is the index of the partition's log directory.
        by_directory.entry(followed.0.directory()).or_default().push((key, followed));
    }

    let mut results = Vec::new();
    for (index, moved) in by_directory {
        let logs: Vec<_> = moved.iter().map(|(_, (partition, _))| partition.log().clone()).collect();
        let stored = tasks::block_in_place(|| {
            parts.directories.at(index).map_or(Ok(()), |directory| directory.store_log_starts(&logs))
        });
        if stored.is_ok() {
            for (_, (partition, _)) in moved.iter() {
                // From now on, a fetch may confirm the new log start offset.
                partition.note_stored_log_start();
            }
        }
        results.extend(moved.into_iter().map(|(key, followed)| (key, followed, stored.clone())));

        // `retain` applies retention, which deletes the segments before the new start. It also runs after a failure,
        // because this frees a full disk.
        let directories = parts.directories.clone();
        let now_ms = parts.clock.now_ms();
        tasks::spawn_blocking(move || logs.iter().for_each(|log| directories.retain(log, now_ms)));
    }
    results
}
