//! Logs that have a partition's name, but belong to another topic.
//!
//! A broker finds such a log if the topic was deleted and created again while the broker or one of its disks was down.
//! So a log is claimed by its topic id, and never by its name alone. A log that had lost its id has got it back by now,
//! or was set aside (`broker/src/lifecycle/topic_ids.rs`).

use std::sync::Arc;

use storage::{Log, StorageError};
use types::{TopicPartition, Uuid, canary};

use super::Directories;

/// Whether a log belongs to this topic. The canary is a deliberate bug that only tests enable.
pub(super) fn is_replica_of(log: &Log, topic_id: Uuid) -> bool {
    log.topic_id() == topic_id || log.topic_id().is_zero() && canary::planted("log-adopted-by-name")
}

impl Directories {
    /// Removes or sets aside the logs of other topics that have this name, so that at most this topic's log is left.
    pub(super) fn clear_name(&self, name: &TopicPartition, topic_id: Uuid) -> Result<(), StorageError> {
        // `loaded` has one log of each name that was found at startup, and `namesakes` has the others.
        let first = self.loaded.lock().remove(name);
        let namesakes = self.namesakes.lock().remove(name).unwrap_or_default();
        let mut own = None;
        // `index` is that of the log's directory.
        for (log, index) in first.into_iter().chain(namesakes) {
            if is_replica_of(&log, topic_id) {
                own = Some((log, index));
            } else {
                // The log is removed only if it is empty or its topic was deleted, because any other may be a topic's
                // last copy. `forget` releases its name, and removes its checkpointed offsets.
                self.discard_or_set_aside(&log);
                self.forget(index, std::slice::from_ref(name));
            }
        }
        if let Some(own) = own {
            self.loaded.lock().insert(name.clone(), own);
            // Forgetting a namesake has released the name, so it is claimed again. `spellings` exists if a file system
            // ignores case, and keeps names that differ only in case out of one partition directory.
            self.spellings.iter().try_for_each(|spellings| spellings.claim(name))?;
        }
        Ok(())
    }

    /// The namesakes that no partition has claimed or cleared, each with the index of its directory.
    pub(super) fn unclaimed_namesakes(&self) -> Vec<(Arc<Log>, usize)> {
        self.namesakes.lock().values().flatten().cloned().collect()
    }
}
