//! The file names and framing rules of metadata log snapshots (KIP-630).
//!
//! `00000000000000001234-0000000007.checkpoint` holds the state after all records below offset 1234. The last of these
//! records has epoch 7. The body is a sequence of record batches with offsets from 0, all of them in the snapshot's
//! epoch, uncompressed:
//!
//! ```text
//! control batch   SnapshotHeader, then (kraft.version ≥ 1) KRaftVersion and Voters
//! data batches    the records of the image
//! control batch   SnapshotFooter, the last record of the file
//! ```
//!
//! The end offset must be on a batch boundary between the log start offset and the high watermark. A log that starts
//! above 0 has a snapshot exactly at its start. The writer fsyncs the file, renames it and fsyncs the directory.

use std::fmt;

use types::{LeaderEpoch, Offset};

/// Identifies a snapshot by its end offset (exclusive) and the epoch of its last record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SnapshotId {
    /// The epoch of the last record in it. Ids are ordered by the epoch first.
    pub epoch: LeaderEpoch,
    /// The offset after the last record in it.
    pub end_offset: Offset,
}

impl SnapshotId {
    /// The bootstrap checkpoint that formatting writes. It is never served or fetched.
    pub const BOOTSTRAP: SnapshotId = SnapshotId { epoch: 0, end_offset: 0 };

    /// Creates a snapshot id.
    pub const fn new(end_offset: Offset, epoch: LeaderEpoch) -> SnapshotId {
        SnapshotId { epoch, end_offset }
    }

    /// The file name of the complete snapshot.
    pub fn file_name(&self) -> String {
        format!("{self}{SUFFIX}")
    }
}

impl fmt::Display for SnapshotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}-{:010}", self.end_offset, self.epoch)
    }
}

/// The file suffix of a complete snapshot.
pub const SUFFIX: &str = ".checkpoint";
/// The suffix while a snapshot is being written or downloaded.
pub const PARTIAL_SUFFIX: &str = ".checkpoint.part";
/// The suffix of a snapshot that awaits deletion.
pub const DELETED_SUFFIX: &str = ".checkpoint.deleted";

/// A parsed snapshot file name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckpointName {
    /// The snapshot.
    pub id: SnapshotId,
    /// The state of the file.
    pub stage: Stage,
}

/// The states of a snapshot's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Being written. Unusable after a restart.
    Partial,
    /// Complete.
    Complete,
    /// To be deleted.
    Deleted,
}

impl CheckpointName {
    /// Parses a snapshot file name. Returns `None` for other files. Only a partial file may have further characters
    /// before its suffix, such as the random part of a temporary file's name.
    pub fn parse(name: &str) -> Option<CheckpointName> {
        let (stage, stem) = if let Some(stem) = name.strip_suffix(PARTIAL_SUFFIX) {
            (Stage::Partial, stem)
        } else if let Some(stem) = name.strip_suffix(DELETED_SUFFIX) {
            (Stage::Deleted, stem)
        } else {
            (Stage::Complete, name.strip_suffix(SUFFIX)?)
        };

        // The stem has 20 digits for the offset, a dash, and 10 digits for the epoch.
        let end_offset = stem.get(..20)?;
        let rest = stem.get(20..)?.strip_prefix('-')?;
        let epoch = rest.get(..10)?;
        let random = rest.get(10..)?;
        if !random.is_empty() && stage != Stage::Partial {
            return None;
        }

        let id = SnapshotId::new(digits(end_offset)?, digits(epoch)?);
        Some(CheckpointName { id, stage })
    }
}

/// Parses a number that has only digits. `parse` alone would also accept a sign.
fn digits<N: std::str::FromStr>(text: &str) -> Option<N> {
    if text.bytes().all(|byte| byte.is_ascii_digit()) { text.parse().ok() } else { None }
}

/// The kinds of snapshot record that the framing rules distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The SnapshotHeader control record.
    Header,
    /// KRaftVersion or Voters.
    Quorum,
    /// A record of the image.
    Data,
    /// The SnapshotFooter control record.
    Footer,
}

/// A violation of the snapshot framing rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCheckpoint {
    /// The first record is not the header, or there is none.
    #[error("the header is not the first record")]
    Header,
    /// A second header, or quorum records after the data.
    #[error("found a control record where a data record is expected")]
    Misplaced,
    /// The last record is not the footer: the file is truncated.
    #[error("the footer is missing")]
    Footer,
    /// A record follows the footer.
    #[error("records follow the footer")]
    AfterFooter,
}

/// Validates the order of the records in a snapshot.
#[derive(Clone, Debug, Default)]
pub struct Framing {
    last: Option<Part>,
}

impl Framing {
    /// Checks the next record.
    pub fn next(&mut self, part: Part) -> Result<(), InvalidCheckpoint> {
        let allowed = match (self.last, part) {
            (None, Part::Header) => Ok(()),
            (None, _) => Err(InvalidCheckpoint::Header),
            (Some(Part::Footer), _) => Err(InvalidCheckpoint::AfterFooter),
            (Some(_), Part::Header) | (Some(Part::Data), Part::Quorum) => Err(InvalidCheckpoint::Misplaced),
            (Some(_), _) => Ok(()),
        };
        if allowed.is_ok() {
            self.last = Some(part);
        }
        allowed
    }

    /// Checks that the snapshot may end here.
    pub fn finish(&self) -> Result<(), InvalidCheckpoint> {
        match self.last {
            None => Err(InvalidCheckpoint::Header),
            Some(Part::Footer) => Ok(()),
            Some(_) => Err(InvalidCheckpoint::Footer),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_name_matches_kafka() {
        let id = SnapshotId::new(1234, 7);
        assert_eq!(id.file_name(), "00000000000000001234-0000000007.checkpoint");
        assert_eq!(CheckpointName::parse(&id.file_name()), Some(CheckpointName { id, stage: Stage::Complete }));
    }

    #[test]
    fn partial_and_deleted_names_are_parsed() {
        let stage = |name: &str| CheckpointName::parse(name).map(|name| name.stage);
        assert_eq!(stage("00000000000000001234-0000000007.checkpoint.deleted"), Some(Stage::Deleted));
        assert_eq!(stage("00000000000000001234-0000000007-8217.checkpoint.part"), Some(Stage::Partial));
        for other in ["bootstrap.checkpoint", "leader-epoch-checkpoint", "00000000000000001234.log", "0-0.checkpoint"] {
            assert_eq!(stage(other), None, "{other}");
        }
    }

    #[test]
    fn header_first_footer_last() {
        let run = |parts: &[Part]| {
            let mut framing = Framing::default();
            parts.iter().try_for_each(|&part| framing.next(part)).and_then(|()| framing.finish())
        };
        use Part::*;
        assert_eq!(run(&[Header, Quorum, Quorum, Data, Data, Footer]), Ok(()));
        assert_eq!(run(&[Header, Footer]), Ok(()));
        assert_eq!(run(&[]), Err(InvalidCheckpoint::Header));
        assert_eq!(run(&[Data, Footer]), Err(InvalidCheckpoint::Header));
        assert_eq!(run(&[Header, Data]), Err(InvalidCheckpoint::Footer));
        assert_eq!(run(&[Header, Footer, Data]), Err(InvalidCheckpoint::AfterFooter));
        assert_eq!(run(&[Header, Data, Quorum, Footer]), Err(InvalidCheckpoint::Misplaced));
    }
}
