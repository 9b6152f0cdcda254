//! The tagged field in which a Vltava node describes its metadata log. It is part of the quorum's requests and
//! responses. Apache Kafka ignores it.
//!
//! ```text
//! node id 4 | origin 8 | log end: epoch 4, offset 8 | committed: epoch 4, offset 8 | checksum 8 | count 2 | voter ids
//! | longest write of this election 4 | slow fsync: duration 4, voter 4
//! ```
//!
//! Zero stands for an unknown origin or checksum. The second line is left out if both durations, which are in
//! milliseconds, are zero. A reader ignores further bytes.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use types::NodeId;

use crate::log_view::EpochEnd;
use crate::voters::MAX_VOTERS;

/// A summary of the sender's metadata log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSummary {
    pub(crate) node_id: NodeId,
    /// The checksum of the log's first batch, once that is committed. Logs with different origins are unrelated.
    pub(crate) origin: Option<u64>,
    /// The log end offset, with the epoch of the last record.
    pub(crate) end: EpochEnd,
    /// The highest offset that the sender knows to be committed, with the epoch of the record before it.
    pub(crate) committed: EpochEnd,
    /// The checksum of the first batch of the epoch `committed.epoch`.
    pub(crate) epoch_checksum: Option<u64>,
    pub(crate) voters: Vec<NodeId>,
    /// The sender's longest blocking write in the current election.
    pub(crate) election_write: Duration,
    /// The sender, or a follower of it, if its fsyncs are slow, and how long one took.
    pub(crate) slow_fsync: Option<(NodeId, Duration)>,
}

impl LogSummary {
    /// The sender.
    pub fn node_id(&self) -> NodeId {
        self.node_id
    }

    /// Adds a node with a recent slow fsync, and its duration. The state machine does not use them.
    pub fn with_slow_fsync(self, slow_fsync: Option<(NodeId, Duration)>) -> LogSummary {
        LogSummary { slow_fsync, ..self }
    }

    /// The slow fsync that the sender reports.
    pub fn slow_fsync(&self) -> Option<(NodeId, Duration)> {
        self.slow_fsync
    }

    /// Encodes the summary as the value of the tagged field, in the layout that the file's header shows with sizes in
    /// bytes.
    pub fn encode(&self) -> Bytes {
        let mut bytes = Vec::new();
        bytes.put_i32(self.node_id);
        bytes.put_u64(self.origin.unwrap_or(0));
        for position in [self.end, self.committed] {
            bytes.put_i32(position.epoch);
            bytes.put_i64(position.end_offset);
        }
        bytes.put_u64(self.epoch_checksum.unwrap_or(0));
        // A voter set has at most `MAX_VOTERS` members, so the count fits.
        bytes.put_u16(self.voters.len() as u16);
        for &id in &self.voters {
            bytes.put_i32(id);
        }

        let to_ms = |duration: Duration| u32::try_from(duration.as_millis()).unwrap_or(u32::MAX);
        // A zero duration stands for no slow fsync, and `decode` then ignores the node id.
        let (slow_node, slow_fsync) = self.slow_fsync.unwrap_or_default();
        let election_write_ms = to_ms(self.election_write);
        let slow_fsync_ms = to_ms(slow_fsync);
        if election_write_ms != 0 || slow_fsync_ms != 0 {
            bytes.put_u32(election_write_ms);
            bytes.put_u32(slow_fsync_ms);
            bytes.put_i32(slow_node);
        }
        bytes.into()
    }

    /// Decodes the value of the tagged field. Returns `None` if it is malformed.
    pub fn decode(field: &Bytes) -> Option<LogSummary> {
        let bytes = &mut &field[..];
        // The outer `Option` is `None` if the bytes end early, and the inner one if the checksum is unknown.
        let checksum = |bytes: &mut &[u8]| bytes.try_get_u64().ok().map(|value| (value != 0).then_some(value));
        let position = |bytes: &mut &[u8]| {
            let epoch = bytes.try_get_i32().ok()?;
            let end_offset = bytes.try_get_i64().ok()?;
            (epoch >= 0 && end_offset >= 0).then_some(EpochEnd { epoch, end_offset })
        };

        let node_id = bytes.try_get_i32().ok()?;
        let origin = checksum(bytes)?;
        let end = position(bytes)?;
        let committed = position(bytes)?;
        let epoch_checksum = checksum(bytes)?;
        let count = bytes.try_get_u16().ok().filter(|&count| usize::from(count) <= MAX_VOTERS)?;
        let voters = (0..count).map(|_| bytes.try_get_i32().ok()).collect::<Option<_>>()?;

        // The sender leaves out the remaining fields if both durations are zero.
        let mut duration = || Duration::from_millis(bytes.try_get_u32().unwrap_or(0).into());
        let election_write = duration();
        let fsync_duration = duration();
        let slow_fsync =
            bytes.try_get_i32().ok().filter(|_| !fsync_duration.is_zero()).map(|node| (node, fsync_duration));
        Some(LogSummary { node_id, origin, end, committed, epoch_checksum, voters, election_write, slow_fsync })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_round_trips_and_truncated_input_is_rejected() {
        let end = EpochEnd { epoch: 4, end_offset: 90 };
        let committed = EpochEnd { epoch: 3, end_offset: 80 };
        let summary =
            LogSummary { node_id: 2, origin: Some(7), end, committed, voters: vec![1, 2, 3], ..LogSummary::default() };
        let bytes = summary.encode();
        assert_eq!(LogSummary::decode(&bytes), Some(summary));
        for length in 0..bytes.len() {
            assert_eq!(LogSummary::decode(&bytes.slice(..length)), None, "{length} bytes");
        }
    }

    #[test]
    fn durations_follow_the_fields_that_an_earlier_version_reads() {
        let plain = LogSummary { node_id: 2, voters: vec![1, 2, 3], ..LogSummary::default() };
        let slow = LogSummary { election_write: Duration::from_millis(258), ..plain.clone() };
        let slow = slow.with_slow_fsync(Some((1, Duration::from_millis(3))));
        assert_eq!(slow.encode(), [&plain.encode()[..], &[0, 0, 1, 2, 0, 0, 0, 3, 0, 0, 0, 1]].concat());
        assert_eq!(LogSummary::decode(&slow.encode()), Some(slow));
    }
}
