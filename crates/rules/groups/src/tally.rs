//! `Tally`: counts of a coordinator's decisions, for metrics.

use crate::GroupRecord;
use crate::consumer::{ConsumerEntry, ConsumerRecord};

/// The counts since the tally was last taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Offsets that were committed, those of open transactions included.
    pub offsets_committed: u64,
    /// Offsets that expired.
    pub offsets_expired: u64,
    /// Offsets that were deleted on request, or with their group or topic.
    pub offsets_deleted: u64,
    /// Rebalances of classic groups that were completed.
    pub classic_rebalances: u64,
    /// Epochs that groups of the consumer protocol have begun: each is a rebalance.
    pub consumer_rebalances: u64,
    /// How often such a group kept its assignment because the new target did not fit into memory.
    pub targets_put_off: u64,
    /// Epochs that streams groups have started.
    pub streams_rebalances: u64,
    /// Epochs that share groups have started.
    pub share_rebalances: u64,
}

impl Tally {
    /// Counts these records. `is_expiry` means that their tombstones are for expired offsets. It does not count
    /// `classic_rebalances` and `targets_put_off`, which the coordinator raises directly.
    pub(crate) fn note(&mut self, records: &[GroupRecord], is_expiry: bool) {
        for record in records {
            let count = match record {
                GroupRecord::OffsetCommit { value: Some(_), .. } | GroupRecord::TransactionalOffsetCommit { .. } => {
                    &mut self.offsets_committed
                }
                GroupRecord::OffsetCommit { value: None, .. } if is_expiry => &mut self.offsets_expired,
                GroupRecord::OffsetCommit { value: None, .. } => &mut self.offsets_deleted,
                // A group of the consumer protocol writes its metadata record, `Group`, once for each new epoch. A
                // value of `None` would be its tombstone. `starts_epoch` is the same test for the other types.
                GroupRecord::Consumer(ConsumerRecord { entry: ConsumerEntry::Group(Some(_)), .. }) => {
                    &mut self.consumer_rebalances
                }
                GroupRecord::Streams(record) if record.starts_epoch() => &mut self.streams_rebalances,
                GroupRecord::Share(record) if record.starts_epoch() => &mut self.share_rebalances,
                _ => continue,
            };
            *count += 1;
        }
    }
}
