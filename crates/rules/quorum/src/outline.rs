//! `LogOutline`: what is needed to compare the metadata logs of nodes that have no leader, and the choice of the log
//! from which `vltava quorum repair` continues.

use types::NodeId;
use wire::quorum_replica_report as report;

use crate::log_view::{EpochEnd, EpochStart};
use crate::message::LogSummary;

/// The positions of one node's metadata log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogOutline {
    /// The node that has the log.
    pub node_id: NodeId,
    /// The checksum of the log's first batch, if it is known.
    pub origin: Option<u64>,
    /// The log end offset, with the epoch of the last record.
    pub end: EpochEnd,
    /// The position in this log up to which its node knows it to be committed.
    pub committed: EpochEnd,
    /// The latest epochs of the log, ascending. Earlier ones, or all, may be missing.
    pub epochs: Vec<EpochStart>,
}

/// Two nodes have different committed records, so their logs cannot both be kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the metadata logs of nodes {0} and {1} have different origins or different committed records")]
pub struct UnrelatedLogs(pub NodeId, pub NodeId);

impl LogOutline {
    /// Returns true if this log has the records before `position`. Where the epochs are missing, the end decides.
    pub fn contains(&self, position: EpochEnd) -> bool {
        if position.end_offset > self.end.end_offset || position.epoch > self.end.epoch {
            return false;
        }
        match self.epochs.iter().rfind(|start| start.start_offset < position.end_offset) {
            Some(start) => start.epoch == position.epoch,
            None => self.epochs.first().is_none_or(|first| position.epoch <= first.epoch),
        }
    }

    /// Returns true if this log has everything that the node of `other` knows to be committed.
    fn covers(&self, other: &LogOutline) -> bool {
        let origins_differ = self.origin.zip(other.origin).is_some_and(|(own, other)| own != other);
        other.committed.end_offset == 0 || (!origins_differ && self.contains(other.committed))
    }

    pub(crate) fn to_wire(&self) -> report::Log {
        let epoch = |start: &EpochStart| report::Epoch {
            epoch: start.epoch,
            start_offset: start.start_offset,
            ..<_>::default()
        };
        report::Log {
            node_id: self.node_id,
            origin: self.origin.unwrap_or(0).cast_signed(),
            end_epoch: self.end.epoch,
            end_offset: self.end.end_offset,
            committed_epoch: self.committed.epoch,
            committed_offset: self.committed.end_offset,
            epochs: self.epochs.iter().map(epoch).collect(),
            ..report::Log::default()
        }
    }
}

impl From<&report::Log> for LogOutline {
    fn from(log: &report::Log) -> LogOutline {
        let epoch = |start: &report::Epoch| EpochStart { epoch: start.epoch, start_offset: start.start_offset };
        LogOutline {
            node_id: log.node_id,
            origin: Some(log.origin.cast_unsigned()).filter(|&origin| origin != 0),
            end: EpochEnd { epoch: log.end_epoch, end_offset: log.end_offset },
            committed: EpochEnd { epoch: log.committed_epoch, end_offset: log.committed_offset },
            epochs: log.epochs.iter().map(epoch).collect(),
        }
    }
}

impl From<&LogSummary> for LogOutline {
    fn from(summary: &LogSummary) -> LogOutline {
        let &LogSummary { node_id, origin, end, committed, .. } = summary;
        LogOutline { node_id, origin, end, committed, epochs: Vec::new() }
    }
}

/// The index of the best log, and of the first one among equals. `logs` must not be empty.
///
/// The best log has every record that any node knows to be committed. Among such logs, it is the one that would win an
/// election, because a record may be committed without any of these nodes knowing it. The election's order alone is not
/// enough without a majority: a later epoch may have only records that were never committed.
pub fn best_log(logs: &[LogOutline]) -> Result<usize, UnrelatedLogs> {
    let complete = logs.iter().enumerate().filter(|(_, log)| logs.iter().all(|other| log.covers(other)));
    if let Some((index, _)) = complete.rev().max_by_key(|(_, log)| log.end) {
        return Ok(index);
    }

    let latest = logs.iter().max_by_key(|log| log.committed).expect("there is a log");
    let other = logs.iter().find(|other| !latest.covers(other)).expect("no log covers all others");
    Err(UnrelatedLogs(latest.node_id.min(other.node_id), latest.node_id.max(other.node_id)))
}

#[cfg(test)]
mod tests {
    use types::{LeaderEpoch, Offset};

    use super::*;

    /// A log with one record in each of these epochs, of which the first `committed` are known to be committed.
    fn log(node_id: NodeId, records: &[LeaderEpoch], committed: usize) -> LogOutline {
        let position = |count: usize| EpochEnd {
            epoch: records[..count].last().copied().unwrap_or(0),
            end_offset: count as Offset,
        };
        let mut epochs: Vec<_> =
            records.iter().zip(0..).map(|(&epoch, start_offset)| EpochStart { epoch, start_offset }).collect();
        epochs.dedup_by_key(|start| start.epoch);
        LogOutline { node_id, origin: None, end: position(records.len()), committed: position(committed), epochs }
    }

    #[test]
    fn latest_log_is_the_best_and_the_first_among_equals() {
        assert_eq!(best_log(&[log(1, &[], 0), log(2, &[1, 1], 2), log(3, &[1, 1], 1)]), Ok(1));
        assert_eq!(best_log(&[log(1, &[1, 1, 1], 1), log(2, &[1, 2], 1)]), Ok(1));
    }

    #[test]
    fn later_epoch_does_not_displace_a_committed_record() {
        // Figure 8 of the Raft paper: a leader of epoch 4, which is lost, has committed the record of epoch 2.
        assert_eq!(best_log(&[log(1, &[1, 3, 3], 1), log(2, &[1, 2], 2)]), Ok(1));
    }

    #[test]
    fn logs_with_different_committed_records_have_no_best() {
        assert_eq!(best_log(&[log(2, &[1, 3, 3], 3), log(1, &[1, 2], 2)]), Err(UnrelatedLogs(1, 2)));
        let with_origin = |node_id, origin| LogOutline { origin: Some(origin), ..log(node_id, &[1], 1) };
        assert_eq!(best_log(&[with_origin(1, 7), with_origin(2, 8)]), Err(UnrelatedLogs(1, 2)));
    }

    #[test]
    fn outline_round_trips() {
        let outline = LogOutline { origin: Some(u64::MAX), ..log(2, &[1, 3, 3], 2) };
        assert_eq!(LogOutline::from(&outline.to_wire()), outline);
    }
}
