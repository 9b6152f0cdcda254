//! Replicas that have not rejoined the ISR since their log was set aside, because it was corrupt or its topic was
//! unknown. If their leader loses records meanwhile, the old log may be the only copy, so an election must not take the
//! new log for all that the broker has.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use storage::{LogDirectory, StorageError};
use types::{Offset, TopicPartition};

/// Each with the directory that lists it, and the end offset of the old log.
#[derive(Debug)]
pub struct ReplacedLogs(Mutex<BTreeMap<TopicPartition, (Arc<LogDirectory>, Offset)>>);

impl ReplacedLogs {
    /// Loads the list of each online directory. A list that cannot be read contributes nothing.
    pub(super) fn read(directories: &[Arc<LogDirectory>]) -> ReplacedLogs {
        let mut all = BTreeMap::new();
        for directory in directories.iter().filter(|directory| directory.failure().is_none()) {
            let listed = directory.replaced_logs().into_iter().flatten();
            all.extend(listed.map(|(name, end)| (name, (directory.clone(), end))));
        }
        ReplacedLogs(Mutex::new(all))
    }

    /// Lists a replica before its log is set aside, in the file `vltava-replaced-logs` of `directory`, so that a crash
    /// cannot lose the entry. `end` is the log end offset, or `None` if the log cannot be loaded.
    pub(super) fn add(
        &self,
        directory: &Arc<LogDirectory>,
        name: &TopicPartition,
        end: Option<Offset>,
    ) -> Result<(), StorageError> {
        // A replica can be replaced again before it rejoins the ISR. Its entry then stays in the directory that already
        // lists it, with the highest end of its old logs.
        let (directory, earlier_end) = self.0.lock().get(name).cloned().unwrap_or_else(|| (directory.clone(), 0));
        // A log with an unknown end may hold any offset.
        let end = end.unwrap_or(Offset::MAX).max(earlier_end);
        directory.set_replaced(name, Some(end))?;
        self.0.lock().insert(name.clone(), (directory, end));
        Ok(())
    }

    /// Takes a replica off the list, because it is in the ISR again or is deleted.
    pub fn remove(&self, name: &TopicPartition) {
        let removed = self.0.lock().remove(name);
        // `None` takes the replica out of the directory's file too.
        if let Some(Err(error)) = removed.map(|(directory, _)| directory.set_replaced(name, None)) {
            tracing::warn!(partition = %name, %error, "cannot update vltava-replaced-logs");
        }
    }

    /// The partitions of these replicas.
    pub fn names(&self) -> Vec<TopicPartition> {
        self.0.lock().keys().cloned().collect()
    }

    /// Can the old log hold records from this offset on?
    pub fn may_exceed(&self, topic: &str, partition: i32, offset: Offset) -> bool {
        self.0.lock().get(&TopicPartition::new(topic, partition)).is_some_and(|(_, end)| *end > offset)
    }
}
