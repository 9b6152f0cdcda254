//! The share groups in the backup. Each is stored with the offsets of its coordinator, as the records of an empty group
//! that is about to initialize its partitions at the saved start offsets.

use std::collections::BTreeMap;
use std::time::Duration;

use groups::GroupRecord;
use types::{CONSUMER_OFFSETS, Offset, Uuid};

use super::{Failure, OWNER_LEASE, Wal, objects};

/// An unavailable share coordinator must not delay the offsets of consumer groups for long.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a broker looks for new share partitions.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

pub(super) type StartOffsets = BTreeMap<(Uuid, i32), Offset>;

impl Wal {
    /// The records of the share groups in one partition of `__consumer_offsets`, if its coordinator is loaded.
    pub(super) async fn share_records(&self, number: i32) -> Result<Option<Vec<GroupRecord>>, Failure> {
        let Some(groups) = self.groups.share_groups(number) else { return Ok(None) };
        let mut records = Vec::new();
        for (id, group) in &groups {
            match tasks::timeout(READ_TIMEOUT, self.groups.start_offsets(id, group)).await {
                Some(Ok(offsets)) => records.extend(group.backup_records(id, &offsets)),
                // After an error or a timeout, all share groups keep their last backup. Older start offsets only repeat
                // records, but a group without any would skip its backlog.
                _ => return self.stored_share_records(number).await.map(Some),
            }
        }
        Ok(Some(records))
    }

    /// The share groups in the last backup, in place of those that cannot be read now. That counts as a failed backup.
    async fn stored_share_records(&self, number: i32) -> Result<Vec<GroupRecord>, Failure> {
        self.counts.backup_failures.add(1);
        // The incarnation, which rises with each restore or claim of the bucket, selects this cluster's backup.
        let mut records = objects::read_offsets(&self.store, self.incarnation(OWNER_LEASE).await?, number).await?;
        records.retain(|record| matches!(record, GroupRecord::Share(_)));
        Ok(records)
    }

    /// Waits until the next backup of offsets is due: after `interval`, or soon after the number of share partitions
    /// has changed. A new one must be saved early, because until then it would be restored at the end of the log.
    /// `known` is that number at the last check, and this function updates it.
    pub(super) async fn next_offsets_backup(&self, interval: Duration, known: &mut usize) {
        let changed = async {
            loop {
                tasks::sleep(CHECK_INTERVAL).await;
                let count = self.share_partition_count();
                if std::mem::replace(known, count) != count {
                    break;
                }
            }
            // The leaders choose the first start offsets when the members fetch, so the backup waits for that.
            tasks::sleep(CHECK_INTERVAL).await;
        };
        tasks::timeout(interval, changed).await;
    }

    /// The initialized partitions of all share groups that this broker coordinates.
    fn share_partition_count(&self) -> usize {
        let count = self.logs.cluster.image().topic(CONSUMER_OFFSETS).map_or(0, |topic| topic.partitions.len() as i32);
        let groups = (0..count).filter_map(|number| self.groups.share_groups(number)).flatten();
        groups.map(|(_, group)| group.initialized().values().map(|numbers| numbers.len()).sum::<usize>()).sum()
    }
}
