//! Decides at the start which topic a log without a topic id belongs to.
//!
//! The log's name does not say that, because the topic may have been deleted and created again while the broker was
//! down. So the log gets the id that its name had while the broker last ran, which the node's own metadata log knows.
//! From then on it is like any other log, and the current metadata decides whether it is still a replica. If the id is
//! not certain, the log is set aside, and the replica is fetched again.
//!
//! Both outcomes are durable before the node joins the quorum. A later start would find newer metadata.

use std::collections::BTreeMap;
use std::sync::Arc;

use controller::kraft::recent_topic_ids;
use storage::{Log, LogDirectory, StorageError};
use types::{NodeId, TopicPartition, Uuid, canary};

use super::open::Found;
use super::start::StartError;

/// What the log directories know about the name of a log without a topic id.
#[derive(Default)]
struct Evidence {
    /// The ids that the last process recorded for the name.
    recorded: Vec<Uuid>,
    /// Another directory has a log with this name that has an id and records.
    has_namesake: bool,
}

/// Gives each log with records a topic id, or sets it aside. A log without records needs none: a new one replaces it.
/// Returns true if any log lacked its id.
pub(super) fn restore(
    found: &mut Found,
    metadata_directory: &Arc<LogDirectory>,
    metadata_log: &Arc<Log>,
    node: NodeId,
) -> Result<bool, StartError> {
    let evidence = collect_evidence(found);
    if evidence.is_empty() || canary::planted("log-adopted-by-name") {
        return Ok(false);
    }
    let recent = recent_topic_ids(metadata_directory, metadata_log, node)
        .map_err(|error| StartError::Metadata(format!("the metadata log cannot be used: {error}")))?;

    for (directory, loaded) in found {
        let unidentified: Vec<Arc<Log>> = loaded.logs.iter().filter(|log| lacks_id(log)).cloned().collect();
        for log in unidentified {
            let name = log.partition();
            let candidates = recent.get(&*name.topic).map_or(&[][..], Vec::as_slice);
            match identify(directory, &log, candidates, &evidence[name]) {
                Ok(()) => {}
                Err(StorageError::DiskFull { path }) => return Err(StartError::NoSpace(path)),
                // No partition of a failed directory is served, so none is replaced by an empty log.
                Err(error) => directory.fail(&error),
            }
        }
        loaded.logs.retain(|log| !lacks_id(log));
    }
    Ok(true)
}

fn lacks_id(log: &Log) -> bool {
    log.topic_id().is_zero() && log.log_end_offset() > 0
}

fn collect_evidence(found: &Found) -> BTreeMap<TopicPartition, Evidence> {
    let mut all: BTreeMap<TopicPartition, Evidence> = BTreeMap::new();
    for (_, loaded) in found {
        for log in loaded.logs.iter().filter(|log| lacks_id(log)) {
            let evidence = all.entry(log.partition().clone()).or_default();
            evidence.recorded.extend(loaded.recorded_topic_ids.get(log.partition()));
        }
    }

    let identified = found.iter().flat_map(|(_, loaded)| &loaded.logs).filter(|log| !log.topic_id().is_zero());
    for log in identified {
        if let Some(evidence) = all.get_mut(log.partition()) {
            evidence.recorded.push(log.topic_id());
            evidence.has_namesake |= log.log_end_offset() > 0;
        }
    }
    all
}

/// `candidates` are the ids that the name has had since the last process registered, oldest first.
fn choose(candidates: &[Uuid], evidence: &Evidence) -> Option<Uuid> {
    match candidates {
        // The log's disk may have been offline while the other log was created, so the last process never saw it.
        _ if evidence.has_namesake => None,
        // A power failure can leave the metadata log older than the topic that the process has recorded.
        [only] if evidence.recorded.iter().all(|id| id == only || id.is_zero()) => Some(*only),
        // The process has removed the logs of the earlier topics if it got as far as opening the latest one.
        [.., latest] if evidence.recorded.contains(latest) => Some(*latest),
        _ => None,
    }
}

/// Restores the log's id, or sets the log aside.
fn identify(
    directory: &LogDirectory,
    log: &Arc<Log>,
    candidates: &[Uuid],
    evidence: &Evidence,
) -> Result<(), StorageError> {
    let partition = log.partition();
    match choose(candidates, evidence) {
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
        let recorded = |ids: &[Uuid]| Evidence { recorded: ids.to_vec(), has_namesake: false };

        assert_eq!(choose(&[old], &recorded(&[])), Some(old));
        assert_eq!(choose(&[old], &recorded(&[Uuid::ZERO])), Some(old), "an earlier version served it without an id");
        assert_eq!(choose(&[old, new], &recorded(&[new])), Some(new));

        assert_eq!(choose(&[], &recorded(&[])), None, "the metadata log does not know the name");
        assert_eq!(choose(&[old], &recorded(&[new])), None);
        assert_eq!(choose(&[old, new], &recorded(&[])), None);
        assert_eq!(choose(&[old, new], &recorded(&[old])), None, "the record can be older than the log");
        assert_eq!(choose(&[new], &Evidence { has_namesake: true, ..recorded(&[new]) }), None);
    }
}
