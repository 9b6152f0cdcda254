//! Fits the groups' offsets from a backup to the restored logs. Beyond a log's end, a consumer would be reset, or skip
//! the records that get those offsets.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use groups::GroupRecord;
use metadata::ClusterImage;
use tiering::wal::Key;
use types::{ErrorCode, NO_EPOCH, NO_NODE, Offset, TimestampMs};
use wire::list_offsets_request;

use super::{Failure, Wal, is_tiered};

/// The timestamp with which ListOffsets requests the end of a log.
const LATEST: TimestampMs = -1;

/// Lowers the offsets in a record of `__consumer_offsets` to the ends of their logs. `end_of` returns the restored
/// log's end offset for a topic id and a partition number.
///
/// Returns whether the caller should keep the record. That is false for a committed offset whose topic is gone, for a
/// tombstone, and for all records other than committed offsets and those of share groups.
pub(super) fn cap(
    record: &mut GroupRecord,
    image: &ClusterImage,
    end_of: impl Fn(Key) -> Offset,
    now_ms: TimestampMs,
) -> bool {
    if let GroupRecord::Share(share) = record {
        // A share group's record stays. `limit_offsets` lowers each start offset to the closure's result, and removes
        // it if that is `None`, because the partition is gone.
        share.limit_offsets(|id, number| {
            image.topic_by_id(id)?.partitions.contains_key(&number).then(|| end_of((id, number)))
        });
        return true;
    }
    let GroupRecord::OffsetCommit { key, value: Some(value) } = record else { return false };
    // A topic that was created again under the same name has another id. Older commits have the id zero.
    let topic_id = image.topic_id(&key.topic).filter(|id| value.topic_id.is_zero() || *id == value.topic_id);
    let end = topic_id.map_or(0, |id| end_of((id, key.partition)));
    if value.offset >= end {
        value.offset = end;
        // The committed epoch is that of a record which the restored log may lack.
        value.leader_epoch = NO_EPOCH;
    }
    // The retention counts from the commit time, so this keeps the offsets of an old backup from expiring at once.
    value.commit_timestamp = now_ms;
    topic_id.is_some()
}

/// The partitions to which these records refer.
fn partitions_in(records: &[GroupRecord], image: &ClusterImage) -> BTreeSet<Key> {
    // `cap` requests the end of every partition in a record, so a dry run on copies lists them.
    let found = RefCell::new(BTreeSet::new());
    let note = |key: Key| {
        found.borrow_mut().insert(key);
        Offset::MAX
    };
    for record in records {
        cap(&mut record.clone(), image, note, 0);
    }
    found.into_inner()
}

impl Wal {
    /// Caps the offsets in a cluster that rehearses a restore, and only reads the bucket.
    /// A rehearsal reads the running owner's offsets, and its logs end wherever the bucket did when they were rebuilt.
    /// So only their leaders know the ends.
    pub(super) async fn cap_for_rehearsal(&self, records: &mut Vec<GroupRecord>) -> Result<(), Failure> {
        // `announced` returns the offset of the published metadata, and its image.
        let image = self.logs.cluster.announced().1;
        let now_ms = self.logs.clock.now_ms();
        let used = partitions_in(records, &image);
        let mut ends = BTreeMap::new();
        for key in used {
            if is_tiered(&image, key) {
                ends.insert(key, self.leaders_end(&image, key).await?);
            }
        }
        // A partition that is not tiered has no records in the bucket, so it ends at 0.
        records.retain_mut(|record| cap(record, &image, |key| ends.get(&key).copied().unwrap_or(0), now_ms));
        Ok(())
    }

    /// The log end offset of a partition's leader; 0 if the topic is gone.
    async fn leaders_end(&self, image: &ClusterImage, (topic_id, number): Key) -> Result<Offset, Failure> {
        let Some(topic) = image.topic_by_id(topic_id) else { return Ok(0) };
        let leader = topic.partitions.get(&number).map_or(NO_NODE, |state| state.leader);
        let end = if leader == self.logs.node {
            let replica = self.logs.partitions.topic_by_id(topic_id).and_then(|local| local.partition(number));
            replica
                .filter(|replica| replica.is_leader())
                .map(|replica| replica.log_end())
                .ok_or(ErrorCode::LeaderNotAvailable)
        } else {
            let wanted =
                list_offsets_request::Partition { partition_index: number, timestamp: LATEST, ..Default::default() };
            // With a broker's id as the replica id, the response has the log end offset, not the high watermark.
            self.remote.list_offset(leader, self.logs.node, &topic.name, wanted).await.map(|found| found.offset)
        };
        end.map_err(|code| {
            Failure::Local(format!("the group offsets wait for the leader of {}-{number} ({code})", topic.name))
        })
    }
}
