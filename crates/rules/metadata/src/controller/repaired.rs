//! The metadata that `vltava quorum repair` adds to the best surviving log.
//!
//! Lost controllers may have committed changes that no surviving log has, and running clients remember them. A producer
//! id that is given out again makes one producer's batches pass for another's retries. And clients ignore a leader
//! whose epoch is below one that they have seen. So both counters skip ahead.

use internal_records::tags::CleanSinceField;
use internal_records::{AbortTransactionRecord, MetadataRecord, PartitionRecord, ProducerIdsRecord};
use types::{LeaderEpoch, NO_NODE};

use super::rebuilt::awaits_first_leader;
use crate::image::{ClusterImage, PartitionRegistration};

/// More elections than one partition has while a controller is absent. It is well below `RESTORED_EPOCH_STEP`, so that
/// a repair does not pass for a restore.
const SKIPPED_EPOCHS: LeaderEpoch = 100;
/// This too is well below the jumps that mark a restore or a mirror.
const SKIPPED_PRODUCER_IDS: i64 = 1 << 26;

/// The records that follow a repaired log, whose records give `image`.
pub fn records_after_repair(image: &ClusterImage) -> Vec<MetadataRecord> {
    let published = image.published();
    // The first controller has not written its initial records, so no client has been served.
    if published.finalized_metadata_version().is_none() {
        return Vec::new();
    }

    let mut records = Vec::new();
    if image.in_transaction() {
        records.push(MetadataRecord::AbortTransaction(AbortTransactionRecord::default()));
    }
    let next_producer_id = published.next_producer_id().saturating_add(SKIPPED_PRODUCER_IDS);
    let producer_ids = ProducerIdsRecord { broker_id: NO_NODE, next_producer_id, ..Default::default() };
    records.push(MetadataRecord::ProducerIds(producer_ids));

    for record in published.records() {
        // The epoch of a restored partition without a leader says that its replicas are empty.
        if let MetadataRecord::Partition(old) = record
            && !awaits_first_leader(&PartitionRegistration::from_record(&old))
        {
            let leader_epoch = old.leader_epoch.saturating_add(SKIPPED_EPOCHS);
            let partition_epoch = old.partition_epoch.saturating_add(SKIPPED_EPOCHS);
            let mut record = PartitionRecord { leader_epoch, partition_epoch, ..old };
            // A leader that the lost controllers elected may have committed more than this one has. So a follower saves
            // a copy of what it truncates.
            record.set_clean_since(CleanSinceField { epoch: leader_epoch, is_doubtful: Some(1) });
            records.push(MetadataRecord::Partition(record));
        }
    }
    records
}
