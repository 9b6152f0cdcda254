//! The values for a snapshot's header: the epoch, kraft.version and voters as of its last record.

use types::Offset;

use crate::checkpoint::SnapshotId;
use crate::quorum::Quorum;
use crate::voters::VoterSet;

/// The quorum's state at the end of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotPoint {
    /// The snapshot's end offset and the epoch of the last record before it.
    pub id: SnapshotId,
    /// The level of kraft.version at that record.
    pub kraft_version: i16,
    /// The voters at that record; `None` at kraft.version 0.
    pub voters: Option<VoterSet>,
}

impl Quorum {
    /// Describes a snapshot of the records below `end_offset`. The caller must pass a committed offset.
    ///
    /// Returns `None` if the log does not contain the record before `end_offset`, or if a snapshot already ends there.
    /// It also does if kraft.version is 1 or higher but no voter set precedes `end_offset`.
    pub fn snapshot_point(&self, end_offset: Offset) -> Option<SnapshotPoint> {
        let id = SnapshotId::new(end_offset, self.log.epoch_before(end_offset)?);
        // Only an existing snapshot has a size.
        if self.log.snapshot_size(id).is_some() {
            return None;
        }
        let kraft_version = self.membership.kraft_version_before(end_offset);
        let voters = if kraft_version >= 1 { Some(self.membership.voters_before(end_offset)?.clone()) } else { None };
        Some(SnapshotPoint { id, kraft_version, voters })
    }
}
