//! Reads from a node's own metadata log which topics its last broker process can have known.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use records::MetadataRecord;
use storage::{Log, LogDirectory};
use types::{NodeId, Uuid};

use super::log::MetadataLog;

/// The ids that each topic name has had since the broker last registered, oldest first. If a snapshot has replaced that
/// registration, the list starts at the snapshot. Call it before the node joins the quorum, which adds later records.
pub fn recent_topic_ids(
    directory: &Arc<LogDirectory>,
    log: &Arc<Log>,
    broker: NodeId,
) -> Result<BTreeMap<String, Vec<Uuid>>, String> {
    let mut ids: BTreeMap<String, Vec<Uuid>> = BTreeMap::new();
    let mut deleted = BTreeSet::new();
    let mut visit = |record: MetadataRecord| {
        match record {
            MetadataRecord::Topic(topic) => ids.entry(topic.name.to_string()).or_default().push(topic.topic_id),
            MetadataRecord::RemoveTopic(topic) => {
                deleted.insert(topic.topic_id);
            }
            // A new process starts from the topics that exist at its registration.
            MetadataRecord::RegisterBroker(registration) if registration.broker_id == broker => {
                ids.values_mut().for_each(|of_name| of_name.retain(|id| !deleted.contains(id)));
                deleted.clear();
            }
            _ => {}
        }
        Ok(())
    };

    let log = MetadataLog::new(directory.disk().clone(), directory.clone(), log.clone());
    let replayed = log.replay(&mut visit)?;
    log.read_records(replayed.snapshot_end..log.end(), &mut |_, record| visit(record))?;
    Ok(ids)
}
