//! Lowers the checkpoint files once for many truncated logs. Each file has a line for every partition, and a leader
//! change can truncate thousands of logs.

use std::sync::{Arc, Weak};

use super::LogDirectory;
use crate::error::StorageError;
use crate::log::Log;

impl LogDirectory {
    /// Records a truncated log. [`LogDirectory::checkpoint_truncations`] must precede its next append.
    pub fn record_truncation(&self, log: &Arc<Log>) {
        self.truncated.lock().insert(log.partition().clone(), Arc::downgrade(log));
    }

    /// Lowers the checkpoints of all recorded logs.
    pub fn checkpoint_truncations(&self) -> Result<(), StorageError> {
        let mut truncated = self.truncated.lock();
        let logs: Vec<_> = truncated.values().filter_map(Weak::upgrade).filter(|log| !log.is_deleted()).collect();
        if !logs.is_empty() {
            self.lower_recovery_points(&logs)?;
        }
        truncated.clear();
        Ok(())
    }
}
