//! The id of the topic that a log belongs to (`partition.metadata`).
//!
//! A topic can be deleted and created again while a broker is down, so the directory's name does not say whose records
//! it holds. A log can lack its id: Apache Kafka wrote none before version 2.8, an operator can remove the file, and
//! earlier versions of Vltava could lose it in a power failure. The broker then restores it at the start.

use std::sync::OnceLock;

use types::Uuid;

use super::Log;
use crate::error::StorageError;

#[derive(Debug)]
pub(super) struct TopicId {
    /// The id that the log was loaded or created with; zero if it had none.
    stored: Uuid,
    restored: OnceLock<Uuid>,
}

impl TopicId {
    pub(super) fn stored(stored: Uuid) -> TopicId {
        TopicId { stored, restored: OnceLock::new() }
    }
}

impl Log {
    /// The topic's id; zero if it is unknown.
    pub fn topic_id(&self) -> Uuid {
        self.topic_id.restored.get().copied().unwrap_or(self.topic_id.stored)
    }

    /// Returns true if the log had no topic id at the start, and was given one.
    pub fn has_restored_topic_id(&self) -> bool {
        self.topic_id.restored.get().is_some()
    }

    /// Gives a log without a topic id one, durably.
    pub(crate) fn restore_topic_id(&self, topic_id: Uuid) -> Result<(), StorageError> {
        debug_assert!(self.topic_id().is_zero() && !topic_id.is_zero(), "a log never changes its topic");
        self.dir.write_identity(topic_id)?;
        self.topic_id.restored.get_or_init(|| topic_id);
        Ok(())
    }
}
