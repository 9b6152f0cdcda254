//! `Tally`: what a coordinator has decided, for whoever counts it.

use crate::GroupRecord;
use crate::consumer::{ConsumerEntry, ConsumerRecord};

/// What was decided since somebody asked last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Offsets that were committed, those of open transactions included.
    pub offsets_committed: u64,
    /// Offsets that were removed because they were old.
    pub offsets_expired: u64,
    /// Offsets that were removed because somebody wanted it, or with their group or topic.
    pub offsets_deleted: u64,
    /// Rebalances of classic groups that were completed.
    pub classic_rebalances: u64,
    /// Epochs that groups of the consumer protocol have begun: each is a rebalance.
    pub consumer_rebalances: u64,
    /// Times that such a group went on with what it had, because there was no memory for what it should have.
    pub targets_put_off: u64,
    /// Epochs that streams groups have started.
    pub streams_rebalances: u64,
    /// Epochs that share groups have started.
    pub share_rebalances: u64,
}

impl Tally {
    /// Counts what these records say. `of_age`: what they remove was too old.
    pub(crate) fn note(&mut self, records: &[GroupRecord], of_age: bool) {
        for record in records {
            let count = match record {
                GroupRecord::OffsetCommit { value: Some(_), .. } | GroupRecord::TransactionalOffsetCommit { .. } => {
                    &mut self.offsets_committed
                }
                GroupRecord::OffsetCommit { value: None, .. } if of_age => &mut self.offsets_expired,
                GroupRecord::OffsetCommit { value: None, .. } => &mut self.offsets_deleted,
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
