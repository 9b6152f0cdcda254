//! The record of a truncation below the high watermark, which only a mirror makes.
//!
//! A mirror copies partitions from another cluster. In the object store, a *WAL object* has the newest batches of many
//! partitions, a *mark* has the offsets that a leader has reported, and a *receipt* lists what one broker has uploaded.
//! A *rebuild* recovers a partition's log from them.
//!
//! WAL objects, marks and receipts are shared with other partitions, so they cannot be deleted with the records. Nor do
//! later records replace them, because mirrored batches have the leader epochs of another cluster. So the leader leaves
//! an empty object in the partition's directory, whose name shows a rebuild which records to ignore.

use types::{LeaderEpoch, Offset};

use crate::PartitionId;
use crate::wal::{Mark, Section, StoredLog};

const PREFIX: &str = "truncated-";

/// The leader of this epoch has truncated the log to this offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cut {
    /// What lower epochs have stored beyond the offset is void.
    pub leader_epoch: LeaderEpoch,
    /// The log end offset after the truncation.
    pub offset: Offset,
}

impl Cut {
    /// The name of its object.
    pub fn name(self, partition: &PartitionId) -> String {
        format!("{}/{PREFIX}{}-{}", partition.directory(), self.leader_epoch, self.offset)
    }

    /// `None` for the name of another object.
    pub fn parse(name: &str) -> Option<Cut> {
        let (epoch, offset) = name.rsplit('/').next()?.strip_prefix(PREFIX)?.split_once('-')?;
        Some(Cut { leader_epoch: epoch.parse().ok()?, offset: offset.parse().ok()? })
    }

    /// Removes the truncated offsets from what earlier leaders have stored about the partition.
    /// A section is a partition's batches in a WAL object, with the offsets from `first` to before `next`. `stored` has
    /// the partition's offsets in a receipt, if one lists them. Each `leader_epoch` is that of the leader that wrote
    /// it.
    pub fn apply(self, sections: &mut Vec<Section>, mark: &mut Mark, stored: Option<&mut StoredLog>) {
        // Drop an earlier leader's sections that lie wholly beyond the truncation, and shorten the others.
        sections.retain(|section| section.leader_epoch >= self.leader_epoch || section.first < self.offset);
        for section in sections {
            self.lower(section.leader_epoch, [&mut section.next, &mut section.log_start, &mut section.high_watermark]);
        }

        // `epoch_start` is where the mark's leader epoch starts, and remote segments hold the records below
        // `tiered_end`.
        self.lower(mark.leader_epoch, [&mut mark.epoch_start, &mut mark.log_start, &mut mark.tiered_end]);
        if let Some(stored) = stored {
            self.lower(stored.leader_epoch, [&mut stored.start, &mut stored.end]);
        }
    }

    /// Lowers the offsets to the truncation offset if an earlier leader has stored them.
    fn lower<const N: usize>(self, leader_epoch: LeaderEpoch, offsets: [&mut Offset; N]) {
        if leader_epoch < self.leader_epoch {
            for offset in offsets {
                *offset = self.offset.min(*offset);
            }
        }
    }
}
