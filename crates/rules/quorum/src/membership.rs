//! The history of the voter set and kraft.version. A record takes effect when it is appended, and truncation reverts
//! it.

use types::Offset;

use crate::control::ControlRecord;
use crate::log_view::RecoveredLog;
use crate::voters::VoterSet;

/// The values by record offset, kept so that truncation can revert them. Offset −1 is the bootstrap checkpoint.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Membership {
    static_voters: VoterSet,
    voters: Vec<(Offset, VoterSet)>,
    kraft_versions: Vec<(Offset, i16)>,
}

impl Membership {
    pub(crate) fn new(static_voters: VoterSet, recovered: &RecoveredLog) -> Membership {
        Membership { static_voters, voters: recovered.voters.clone(), kraft_versions: recovered.kraft_versions.clone() }
    }

    /// The current voter set.
    pub(crate) fn voters(&self) -> &VoterSet {
        self.voters.last().map_or(&self.static_voters, |(_, voters)| voters)
    }

    /// The offset of the latest Voters record; `None` if the static voters apply.
    pub(crate) fn voters_offset(&self) -> Option<Offset> {
        self.voters.last().map(|(offset, _)| *offset)
    }

    /// The current kraft.version.
    pub(crate) fn kraft_version(&self) -> i16 {
        self.kraft_versions.last().map_or(0, |(_, level)| *level)
    }

    /// The kraft.version in effect after the records below `end_offset`.
    pub(crate) fn kraft_version_before(&self, end_offset: Offset) -> i16 {
        last_before(&self.kraft_versions, end_offset).copied().unwrap_or(0)
    }

    /// The voter set in effect after the records below `end_offset`.
    /// Returns `None` if the static voters apply there.
    pub(crate) fn voters_before(&self, end_offset: Offset) -> Option<&VoterSet> {
        last_before(&self.voters, end_offset)
    }

    /// Returns true if voters can be added and removed.
    pub(crate) fn is_dynamic(&self) -> bool {
        self.kraft_version() >= 1
    }

    /// Applies the control record appended at `offset`. Returns true if it is a Voters record, after which a leader
    /// must update its voters.
    pub(crate) fn record(&mut self, offset: Offset, record: &ControlRecord) -> bool {
        match record {
            ControlRecord::KRaftVersion(level) => self.kraft_versions.push((offset, *level)),
            ControlRecord::Voters(voters) => {
                self.voters.push((offset, voters.clone()));
                return true;
            }
            ControlRecord::LeaderChange(_) | ControlRecord::SnapshotHeader { .. } | ControlRecord::SnapshotFooter => {}
        }
        false
    }

    /// Reverts the records at and above `end_offset`.
    pub(crate) fn truncate(&mut self, end_offset: Offset) {
        self.voters.retain(|(offset, _)| *offset < end_offset);
        self.kraft_versions.retain(|(offset, _)| *offset < end_offset);
    }

    /// Drops the history before `start_offset`, except for the entry that is in effect there.
    pub(crate) fn start_advanced(&mut self, start_offset: Offset) {
        drop_before(&mut self.voters, start_offset);
        drop_before(&mut self.kraft_versions, start_offset);
    }

    /// Resets the history to the values of an installed snapshot.
    /// `last_offset` is the last offset that it covers, and `voters` is `None` if it has no Voters record.
    pub(crate) fn replaced_by(&mut self, last_offset: Offset, kraft_version: i16, voters: Option<VoterSet>) {
        self.kraft_versions = vec![(last_offset, kraft_version)];
        self.voters = voters.map(|voters| (last_offset, voters)).into_iter().collect();
    }
}

fn last_before<T>(history: &[(Offset, T)], end_offset: Offset) -> Option<&T> {
    history.iter().rfind(|(offset, _)| *offset < end_offset).map(|(_, value)| value)
}

/// Drops the entries before the last one at or below `start_offset`, which is still in effect there.
fn drop_before<T>(history: &mut Vec<(Offset, T)>, start_offset: Offset) {
    let index_in_effect = history.partition_point(|(offset, _)| *offset <= start_offset).saturating_sub(1);
    history.drain(..index_in_effect);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(text: &str) -> VoterSet {
        VoterSet::parse(text, "C").expect("valid")
    }

    #[test]
    fn voters_take_effect_on_append_and_revert_on_truncation() {
        let mut membership = Membership::new(set("1@a:1"), &RecoveredLog::default());
        membership.record(10, &ControlRecord::KRaftVersion(1));
        assert!(membership.record(11, &ControlRecord::Voters(set("1@a:1,2@b:1"))));
        assert_eq!((membership.voters().len(), membership.kraft_version()), (2, 1));
        membership.truncate(11);
        assert_eq!((membership.voters().len(), membership.kraft_version()), (1, 1));
        membership.truncate(10);
        assert_eq!((membership.voters_offset(), membership.kraft_version()), (None, 0));
    }

    #[test]
    fn last_voter_set_before_the_log_start_offset_is_kept() {
        let mut membership = Membership::new(VoterSet::default(), &RecoveredLog::default());
        for (offset, text) in [(-1, "1@a:1"), (10, "1@a:1,2@b:1"), (20, "2@b:1")] {
            membership.record(offset, &ControlRecord::Voters(set(text)));
        }
        membership.start_advanced(15);
        membership.truncate(20);
        assert_eq!(membership.voters(), &set("1@a:1,2@b:1"));
    }
}
