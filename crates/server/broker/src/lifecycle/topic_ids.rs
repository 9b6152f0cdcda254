//! Decides at the start which topic a log without a topic id belongs to.
//!
//! The log's name does not say that, because the topic may have been deleted and created again while the broker was
//! down. So the log gets the id that its name had while the broker last ran, which the node's own metadata log knows.
//! From then on it is like any other log, and the current metadata decides whether it is still a replica. If the id is
//! not certain, the log is set aside, and the replica is fetched again.
//!
//! Both outcomes are durable before the node joins the quorum. A later start would find newer metadata.

use std::collections::BTreeSet;
use std::sync::Arc;

use controller::kraft::LastRegistration;
use storage::{Log, LogDirectory, StorageError};
use types::{NodeId, TopicPartition, Uuid, canary};

use super::open::Found;
use super::start::StartError;

/// What is known about the name of a log without a topic id.
#[derive(Clone, Copy, Default)]
struct Evidence<'a> {
    /// The ids that the name has had since the last process registered, oldest first.
    candidates: &'a [Uuid],
    /// The id that the log's own directory has recorded for the name.
    recorded: Option<Uuid>,
    /// The last process did not use the log's directory.
    was_offline: bool,
    /// Another directory has a log with this name that has an id and records.
    has_namesake: bool,
}

impl Evidence<'_> {
    /// The log's topic, if it is certain.
    fn topic_id(self) -> Option<Uuid> {
        match (self.candidates, self.recorded) {
            // The namesake is the replica, so this log is not.
            _ if self.has_namesake => None,
            // The process has removed the logs of earlier topics if it got as far as opening the latest one. Any other
            // recorded id may be outdated, and so may the metadata log after a power failure.
            ([.., latest], Some(recorded)) if recorded == *latest => Some(recorded),
            // The name has had only one id. A directory that was offline may still have a log from before that.
            ([only], None) if !self.was_offline => Some(*only),
            _ => None,
        }
    }
}

/// Gives each log with records a topic id, or sets it aside: its directory is renamed, and kept but not served. A log
/// without records needs no id, because a new one replaces it. `found` has the online log directories, each with the
/// logs that were loaded from it. A zero topic id stands for none.
///
/// Returns true if any log lacked its id. The caller then looks for duplicate logs again.
pub(super) fn restore(
    found: &mut Found,
    metadata_directory: &Arc<LogDirectory>,
    metadata_log: &Arc<Log>,
    node: NodeId,
) -> Result<bool, StartError> {
    let all_logs = || found.iter().flat_map(|(_, loaded)| &loaded.logs);
    // A canary is a deliberate bug that only tests turn on.
    if !all_logs().any(|log| lacks_id(log)) || canary::planted("log-adopted-by-name") {
        return Ok(false);
    }

    let identified = all_logs().filter(|log| !log.topic_id().is_zero() && log.log_end_offset() > 0);
    let identified: BTreeSet<TopicPartition> = identified.map(|log| log.partition().clone()).collect();
    // The metadata log shows which ids each name has had since this broker last registered.
    let last = LastRegistration::read(metadata_directory, metadata_log, node)
        .map_err(|error| StartError::Metadata(format!("the metadata log cannot be used: {error}")))?;

    for (directory, loaded) in found {
        for log in loaded.logs.iter().filter(|log| lacks_id(log)) {
            let name = log.partition();
            let evidence = Evidence {
                candidates: last.topic_ids.get(&*name.topic).map_or(&[], Vec::as_slice),
                // The last process has recorded the id for this name in the directory. An earlier version recorded zero
                // for a log without an id.
                recorded: loaded.recorded_topic_ids.get(name).copied().filter(|id| !id.is_zero()),
                was_offline: !last.has_used(directory.id()),
                has_namesake: identified.contains(name),
            };
            match identify(directory, log, evidence) {
                Ok(()) => {}
                Err(StorageError::DiskFull { path }) => return Err(StartError::NoSpace(path)),
                // No partition of a failed directory is served, so none is replaced by an empty log.
                Err(error) => directory.fail(&error),
            }
        }
        // The logs that still lack an id have been set aside, or are in a failed directory.
        loaded.logs.retain(|log| !lacks_id(log));
    }
    Ok(true)
}

fn lacks_id(log: &Log) -> bool {
    log.topic_id().is_zero() && log.log_end_offset() > 0
}

/// Restores the log's id, or sets the log aside.
fn identify(directory: &LogDirectory, log: &Arc<Log>, evidence: Evidence<'_>) -> Result<(), StorageError> {
    let partition = log.partition();
    match evidence.topic_id() {
        Some(topic_id) => {
            directory.restore_topic_id(log, topic_id)?;
            tracing::info!(%partition, %topic_id, "restored the topic id of a log that had none");
        }
        None => {
            // The records may be the topic's, so they count as lost unless another replica has them.
            if !evidence.has_namesake {
                directory.record_whole_log_missing(log)?;
            }
            let kept = directory.set_unidentified_aside(log)?;
            tracing::warn!(
                %partition, kept = %kept.display(),
                "set aside a log without a topic id: it may belong to a deleted topic of the same name; the replica \
                 is fetched again if it has a leader on another broker"
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_is_restored_only_if_nothing_points_to_another_topic() {
        let [old, new] = [1, 2].map(|byte| Uuid::from_bytes([byte; 16]));
        let both = [old, new];
        let only_old = Evidence { candidates: &both[..1], ..Evidence::default() };
        let recreated = Evidence { candidates: &both, ..Evidence::default() };

        assert_eq!(only_old.topic_id(), Some(old));
        assert_eq!(Evidence { recorded: Some(old), was_offline: true, ..only_old }.topic_id(), Some(old));
        assert_eq!(Evidence { recorded: Some(new), ..recreated }.topic_id(), Some(new));

        assert_eq!(Evidence::default().topic_id(), None, "the metadata log does not know the name");
        assert_eq!(Evidence { recorded: Some(new), ..only_old }.topic_id(), None);
        assert_eq!(Evidence { was_offline: true, ..only_old }.topic_id(), None);
        assert_eq!(Evidence { has_namesake: true, ..only_old }.topic_id(), None);
        assert_eq!(recreated.topic_id(), None);
        assert_eq!(Evidence { recorded: Some(old), ..recreated }.topic_id(), None);
    }
}
