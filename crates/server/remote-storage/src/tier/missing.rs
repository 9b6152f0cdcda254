//! Raises `store-object-missing` for as long as an offset that failed a read or an audit stays unreadable.

use std::sync::Arc;

use conditions::Raiser;
use conditions::table::store::STORE_OBJECT_MISSING;
use replica_manager::partition::{Partition, Tiered};

use crate::remote::{Access, Cursor, Remote};

/// Reads the offset again. Returns true while it is in question.
/// `raiser` holds the condition, which reports the problem to operators.
pub(super) async fn check(remote: &Arc<Remote>, partition: &Partition, raiser: &Raiser) -> bool {
    let missing = &Tiered::of(partition).state().missing;
    let Some(offset) = *missing.lock() else { return false };
    // The chain is the remote part of the log. Without it, the offset stays in question.
    let Ok(chain) = remote.chain(partition) else { return true };

    // A wrong or lost store has a condition of its own, whose remedy does not delete records.
    if remote.owner().await.is_err() {
        raiser.clear();
        return true;
    }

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
        Err(error) if error.is_loss() => {
            // The remedy deletes the records up to the next readable offset: the end of the lost segment, or the end of
            // the gap.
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
