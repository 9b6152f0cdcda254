//! Raises `store-object-missing` for as long as an offset that failed a read or an audit stays unreadable.

use std::sync::Arc;

use conditions::Raiser;
use conditions::table::store::STORE_OBJECT_MISSING;
use replica_manager::partition::{Partition, Tiered};

use crate::remote::{Access, Cursor, Remote};

/// Reads the partition's unreadable offset from the object store again, and raises or clears the condition that reports
/// it to operators. `raiser` holds that condition. Returns true if an offset may still be unreadable, so that the check
/// must be repeated.
pub(super) async fn check(remote: &Arc<Remote>, partition: &Partition, raiser: &Raiser) -> bool {
    // A failed read or audit has stored its offset here. It is `None` if no offset is known to be unreadable.
    let missing = &Tiered::of(partition).state().missing;
    let Some(offset) = *missing.lock() else { return false };
    // The chain lists the remote segments of the log in order. It can be unavailable, as when the log is truncated
    // meanwhile, which says nothing about the offset.
    let Ok(chain) = remote.chain(partition) else { return true };

    // `owner` checks that the store belongs to this cluster. A wrong or lost store has a condition of its own. This
    // one is cleared then, because its remedy would delete records that may still exist.
    if remote.owner().await.is_err() {
        raiser.clear();
        return true;
    }

    // The read waits for its download, and starts no download of the following chunks.
    let access = Access { waits: true, reads_ahead: false };
    // A limit of one byte reads one batch. An offset that is no longer read from the store needs no object.
    let read = match partition.is_remote(offset) {
        true => Cursor::new(remote, partition, &chain, offset..offset + 1, access).read(1).await.map(drop),
        false => Ok(()),
    };

    match read {
        Ok(()) => {
            // Another read may have reported a different offset meanwhile, which stays.
            missing.lock().take_if(|known| *known == offset);
            raiser.clear();
            return missing.lock().is_some();
        }
        // A loss is a missing or corrupt object, or a gap between the remote segments.
        Err(error) if error.is_loss() => {
            // The condition advises the operator to delete the records up to the next readable offset. If the first
            // segment from `offset` on contains it, that is the segment's end. Otherwise `offset` is in a gap, which
            // ends at that segment's start or, without one, at the start of the local log.
            let next =
                chain.from(offset).first().map(|piece| if piece.start <= offset { piece.end } else { piece.start });
            let condition = STORE_OBJECT_MISSING.because(error).partition(partition.topic_name(), partition.number());
            raiser.raise(condition.with("offset", next.unwrap_or(partition.local_start())));
        }
        // An outage of the store says nothing about the object.
        Err(_) => {}
    }
    true
}
