//! Reads from a node's own metadata log which topics its last broker process can have known. At startup, their ids are
//! the candidates for a partition's log that has lost its topic id.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use internal_records::MetadataRecord;
use storage::{Log, LogDirectory};
use types::{NodeId, Uuid};

use super::log::MetadataLog;

/// What a node's metadata log says about the time since its broker last registered. If a snapshot has replaced that
/// registration, the time starts at the snapshot.
#[derive(Debug, Default)]
pub struct LastRegistration {
    /// The ids that each topic name has had, oldest first.
    pub topic_ids: BTreeMap<String, Vec<Uuid>>,
    /// The log directories that stayed online. It is empty if the metadata version has no directories.
    log_dirs: Vec<Uuid>,
    deleted_topics: BTreeSet<Uuid>,
}

impl LastRegistration {
    /// Reads the metadata log. Call it before the node joins the quorum, which adds later records.
    pub fn read(directory: &Arc<LogDirectory>, log: &Arc<Log>, broker: NodeId) -> Result<LastRegistration, String> {
        let mut last = LastRegistration::default();
        let mut visit = |record: MetadataRecord| {
            last.apply(record, broker);
            Ok(())
        };

        let log = MetadataLog::new(directory.disk().clone(), directory.clone(), log.clone());
        // The replay visits only the snapshot, so the records after it are read separately.
        let replayed = log.replay(&mut visit)?;
        log.read_records(replayed.snapshot_end..log.end(), &mut |_, record| visit(record))?;
        Ok(last)
    }

    /// Returns false if the broker ran without this log directory, and so did not remove deleted topics from it.
    pub fn has_used(&self, directory_id: Uuid) -> bool {
        self.log_dirs.is_empty() || self.log_dirs.contains(&directory_id)
    }

    /// Applies the next record of the metadata log. `broker` is this node's id.
    fn apply(&mut self, record: MetadataRecord, broker: NodeId) {
        match record {
            MetadataRecord::Topic(topic) => {
                self.topic_ids.entry(topic.name.to_string()).or_default().push(topic.topic_id);
            }
            // The id stays a candidate until the next registration, because the process may have stopped before it
            // deleted the topic's logs.
            MetadataRecord::RemoveTopic(topic) => {
                self.deleted_topics.insert(topic.topic_id);
            }
            // A new process starts from the topics that exist at its registration.
            MetadataRecord::RegisterBroker(registration) if registration.broker_id == broker => {
                let deleted = std::mem::take(&mut self.deleted_topics);
                for ids in self.topic_ids.values_mut() {
                    ids.retain(|id| !deleted.contains(id));
                }
                self.log_dirs = registration.log_dirs;
            }
            // An empty list means that the change leaves the directories as they are.
            MetadataRecord::BrokerRegistrationChange(change)
                if change.broker_id == broker && !change.log_dirs.is_empty() =>
            {
                self.log_dirs = change.log_dirs;
            }
            _ => {}
        }
    }
}
