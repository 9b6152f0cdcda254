//! The initial state of the new cluster: its metadata, and the objects that its first brokers read.

use std::collections::{BTreeMap, BTreeSet};

use bucket_client::{ErrorKind, Store};
use internal_records::{MetadataRecord, PartitionRecord, ProducerIdsRecord};
use metadata::controller::{BALANCER_DRAIN, RESTORED_EPOCH_STEP};
use metadata::features::{FEATURES, KRAFT_VERSION, METADATA_VERSION};
use metadata_files::checkpoint::MetadataSnapshot;
use metadata_files::format::Format;
use tiering::wal::Receipt;
use types::{NO_NODE, NodeId, TimestampMs, Uuid};

use super::contents::Backup;
use super::{Restore, RestoreError, Restored};
use crate::producer_ids::{RESTORED_PRODUCER_IDS, first_own_producer_id};
use crate::remote::claim_of;
use crate::wal::{diverged, objects, receipts};

impl Restore {
    /// Stores the new cluster's offsets and metadata. The first node's metadata wins.
    /// The incarnation is the new cluster's number in the bucket.
    pub(super) async fn write_initial(
        &self,
        store: &Store,
        backup: &Backup,
        incarnation: u64,
        now_ms: TimestampMs,
    ) -> Result<(), RestoreError> {
        // This lets consumers pass the lost records, if there are any. The caller has checked `--accept-loss` then.
        backup.accept_loss(store).await?;
        // A receipt lists the uploads, so that a later restore detects a missing one. That of a restore has no broker.
        let mut receipt = Receipt::default();
        // The offsets have leader epoch 0, so that every backup of the new brokers is newer.
        for (number, records) in &backup.offsets {
            let content = objects::encode_offsets(records, 0, now_ms).map_err(RestoreError::Invalid)?;
            store.put(&objects::version(&objects::offsets(incarnation, *number), 0), content).await?;
            receipt.offsets.insert(*number, 0);
        }
        store.put(&receipts::name(incarnation, NO_NODE), receipt.encode()).await?;

        let mut records = self.initial_records(backup);
        // These epochs later tell the new cluster's records from those of the old one.
        store.put(&objects::epochs(incarnation), diverged::encode_first_epochs(&records)).await?;
        // The claim tells the new brokers which store and incarnation are theirs.
        records.push(claim_of(store, &self.format.cluster_id, incarnation).to_record());

        // The snapshot has no voters, and its batches have leader epoch 0. It comes last, because it shows other nodes
        // that the restore is finished.
        let checkpoint = MetadataSnapshot { quorum: Vec::new(), records, last_contained_ms: backup.report.metadata_ms };
        let content =
            checkpoint.encode(0, backup.image.metadata_version().level(), now_ms).map_err(RestoreError::Invalid)?;
        match store.create(&objects::version(&objects::metadata(incarnation), 0), content).await {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// How to format a node with the backup's feature levels, and with these records as its initial metadata.
    pub(super) fn format_with(&self, backup: &Backup, mut records: Vec<MetadataRecord>) -> Format {
        records.retain(|record| !matches!(record, MetadataRecord::FeatureLevel(_)));
        // `kraft.version` describes the new cluster's own quorum, so it is not taken from the backup.
        let names =
            FEATURES.iter().map(|feature| feature.name).filter(|name| *name != KRAFT_VERSION).chain([METADATA_VERSION]);
        let features = names.map(|name| format!("{name}={}", backup.image.feature_level(name))).collect();
        // The field `scram` takes any initial records.
        Format { features, scram: records, ..self.format.clone() }
    }

    /// The report of a restore that has not stored its metadata.
    pub(super) fn report_of(&self, backup: Backup) -> Restored {
        let records = self.initial_records(&backup);
        report_with(backup, &records)
    }

    /// The new cluster's metadata: that of the backup without its nodes, and with no leader for any partition.
    pub(super) fn initial_records(&self, backup: &Backup) -> Vec<MetadataRecord> {
        use MetadataRecord::{Partition, ProducerIds};
        let mut records = backup.image.to_records();
        records.retain(|record| !is_about_old_nodes(record));
        let brokers: BTreeSet<NodeId> = self.brokers.iter().copied().collect();
        let partitions =
            records.iter_mut().filter_map(|record| if let Partition(record) = record { Some(record) } else { None });
        for (index, old) in partitions.enumerate() {
            // A reassignment that was running counts as complete.
            let mut replicas: Vec<NodeId> =
                old.replicas.iter().copied().filter(|replica| !old.removing_replicas.contains(replica)).collect();
            // With `--brokers`, the replicas go round-robin to those brokers, at most one to each.
            if !brokers.is_empty() {
                replicas = brokers
                    .iter()
                    .copied()
                    .cycle()
                    .skip(index % brokers.len())
                    .take(replicas.len().min(brokers.len()))
                    .collect();
            }

            // This is the partition's highest leader epoch in the bucket.
            let stored_epoch = backup.ends.get(&(old.topic_id, old.partition_id)).map_or(0, |(_, epoch)| *epoch);
            // Only the first replica is in the ISR. It rebuilds the log from the bucket, and the others fetch it.
            *old = PartitionRecord {
                topic_id: old.topic_id,
                partition_id: old.partition_id,
                leader: NO_NODE,
                // The epoch becomes a multiple of `RESTORED_EPOCH_STEP` that is more than one such step higher. That
                // exceeds the epochs of elections which the backup has missed, but which clients have seen.
                leader_epoch: (old.leader_epoch.max(stored_epoch) / RESTORED_EPOCH_STEP + 2)
                    .saturating_mul(RESTORED_EPOCH_STEP),
                partition_epoch: 0,
                isr: replicas.iter().copied().take(1).collect(),
                // The list of directories stays empty if the metadata version has none.
                directories: vec![Uuid::DIRECTORY_UNASSIGNED; replicas.len().min(old.directories.len())],
                replicas,
                ..PartitionRecord::default()
            };
        }

        // Each restore raises the next producer id to the next multiple of `RESTORED_PRODUCER_IDS`, and
        // `first_own_producer_id` is the previous multiple. The jump shows that the cluster was restored, and keeps its
        // producer ids apart from all earlier ones.
        let next_producer_id = first_own_producer_id(&backup.image).saturating_add(RESTORED_PRODUCER_IDS);
        records.push(ProducerIds(ProducerIdsRecord { broker_id: NO_NODE, next_producer_id, ..Default::default() }));
        records
    }
}

/// Whether the restore drops this record. The producer ids get a new one.
/// A drain names brokers by id, and the new cluster's brokers may have the same ids.
fn is_about_old_nodes(record: &MetadataRecord) -> bool {
    use MetadataRecord::{Config, ProducerIds, RegisterBroker, RegisterController};
    match record {
        RegisterBroker(_) | RegisterController(_) | ProducerIds(_) => true,
        Config(config) => config.name == BALANCER_DRAIN,
        _ => false,
    }
}

/// Adds where the replicas go, and what is set aside. `records` are the new cluster's metadata. They may come from
/// another node, whose restore had other `--brokers`.
pub(super) fn report_with(backup: Backup, records: &[MetadataRecord]) -> Restored {
    let mut report = backup.report;
    report.not_carried.extend(backup.abandoned);

    // A topic's replication factor is the lowest among its partitions.
    let mut factors: BTreeMap<Uuid, usize> = BTreeMap::new();
    for record in records {
        let MetadataRecord::Partition(partition) = record else { continue };
        report.brokers.extend(&partition.replicas);
        let factor = factors.entry(partition.topic_id).or_insert(usize::MAX);
        *factor = partition.replicas.len().min(*factor);
    }

    for topic in backup.image.topics() {
        let Some(&after) = factors.get(&topic.id) else { continue };
        report.replication_factors.insert(topic.name.to_string(), after);
        let counts = topic
            .partitions
            .values()
            .map(|partition| partition.replicas.len().saturating_sub(partition.removing_replicas.len()));
        let before = counts.min().unwrap_or(after);
        if after < before {
            report.fewer_replicas.insert(topic.name.to_string(), (before, after));
        }
    }
    report
}

#[cfg(test)]
mod tests {
    use internal_records::ConfigRecord;
    use metadata::controller::BALANCER_ENABLE;

    use super::*;

    #[test]
    fn restored_cluster_keeps_the_balancer_but_drains_no_broker() {
        let config =
            |name: &'static str| MetadataRecord::Config(ConfigRecord { name: name.into(), ..Default::default() });
        assert!(is_about_old_nodes(&config(BALANCER_DRAIN)));
        assert!(!is_about_old_nodes(&config(BALANCER_ENABLE)));
    }
}
