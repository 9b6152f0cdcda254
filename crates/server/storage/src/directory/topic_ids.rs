//! What a log directory does with logs that have no topic id (`log/topic_id.rs`).

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use types::{TopicPartition, Uuid};

use super::LogDirectory;
use crate::error::StorageError;
use crate::format::logs_checkpoint::ClosedLog;
use crate::format::losses::CommittedEpochs;
use crate::log::Log;

/// For each log without a topic id (the zero id), the id that the last process recorded for its topic name and
/// partition, if any. `closed` has the summaries that a clean shutdown wrote, sorted by partition, and takes
/// precedence. `epochs` has each log's topic id and leader epoch at the last checkpoint of the high watermarks.
pub(super) fn recorded_topic_ids(
    logs: &[Arc<Log>],
    closed: &[ClosedLog],
    epochs: &CommittedEpochs,
) -> BTreeMap<TopicPartition, Uuid> {
    let mut recorded = BTreeMap::new();
    for log in logs.iter().filter(|log| log.topic_id().is_zero()) {
        let name = log.partition();
        let in_summary = closed.binary_search_by(|closed| closed.partition.cmp(name));
        let at_clean_stop = in_summary.ok().map(|index| closed[index].summary.topic_id);
        let at_checkpoint = epochs.get(name).map(|(topic_id, _)| *topic_id);
        if let Some(topic_id) = at_clean_stop.or(at_checkpoint) {
            recorded.insert(name.clone(), topic_id);
        }
    }
    recorded
}

impl LogDirectory {
    /// Gives a loaded log without a topic id one, durably. Call it before the log is used.
    pub fn restore_topic_id(&self, log: &Arc<Log>, topic_id: Uuid) -> Result<(), StorageError> {
        log.restore_topic_id(topic_id)?;
        // A leader's deletion of records is stored with the topic id, so it did not match this log before.
        self.load_deletions(std::slice::from_ref(log));
        // `vltava-run` is the file in which this process records its logs. A `partition.metadata` that is newer would
        // look like a restored copy at the next start. Appending the log's line makes `vltava-run` newer again.
        self.health.run.append(|| log.end_line());
        Ok(())
    }

    /// Turns a loaded log into a stray, because its topic is unknown. Returns the new path. The log may have held
    /// committed records, so it is listed among the [`LogDirectory::replaced_logs`].
    /// A stray is a renamed directory whose records the broker keeps but does not serve.
    pub fn set_unidentified_aside(&self, log: &Log) -> Result<PathBuf, StorageError> {
        let end = log.log_end_offset();
        self.set_replaced(log.partition(), Some(end))?;
        let kept = log.rename_as_stray()?;
        self.remove_checkpoints(std::slice::from_ref(log.partition()))?;

        // The mark lets the broker remove the stray once the replica has the same batches again.
        if let Err(error) = self.mark_replaced(&kept, end) {
            tracing::warn!(partition = %log.partition(), %error, "the old files stay until an operator deletes them");
        }
        Ok(kept)
    }
}
