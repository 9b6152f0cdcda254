//! The tagged field in which a Vltava node describes its metadata log. It is part of the quorum's requests and
//! responses. Apache Kafka ignores it.
//!
//! ```text
//! node id 4 | origin 8 | log end: epoch 4, offset 8 | committed: epoch 4, offset 8 | checksum 8 | count 2 | voter ids
//! ```
//!
//! Zero stands for an unknown origin or checksum. A reader ignores further bytes.

use bytes::{Buf, BufMut, Bytes};
use types::NodeId;

use crate::log_view::EpochEnd;
use crate::voters::MAX_VOTERS;

/// A summary of the sender's metadata log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSummary {
    pub(crate) node_id: NodeId,
    pub(crate) origin: Option<u64>,
    pub(crate) end: EpochEnd,
    pub(crate) committed: EpochEnd,
    /// The checksum of the first batch of the epoch `committed.epoch`.
    pub(crate) epoch_checksum: Option<u64>,
    pub(crate) voters: Vec<NodeId>,
}

impl LogSummary {
    /// Encodes the summary as the value of the tagged field.
    pub fn encode(&self) -> Bytes {
        let mut bytes = Vec::new();
        bytes.put_i32(self.node_id);
        bytes.put_u64(self.origin.unwrap_or(0));
        for position in [self.end, self.committed] {
            bytes.put_i32(position.epoch);
            bytes.put_i64(position.end_offset);
        }
        bytes.put_u64(self.epoch_checksum.unwrap_or(0));
        bytes.put_u16(self.voters.len() as u16);
        self.voters.iter().for_each(|&id| bytes.put_i32(id));
        bytes.into()
    }

    /// Decodes the value of the tagged field. Returns `None` if it is malformed.
    pub fn decode(field: &Bytes) -> Option<LogSummary> {
        let bytes = &mut &field[..];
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
        Some(LogSummary { node_id, origin, end, committed, epoch_checksum, voters })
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
            LogSummary { node_id: 2, origin: Some(7), end, committed, epoch_checksum: None, voters: vec![1, 2, 3] };
        let bytes = summary.encode();
        assert_eq!(LogSummary::decode(&bytes), Some(summary));
        for length in 0..bytes.len() {
            assert_eq!(LogSummary::decode(&bytes.slice(..length)), None, "{length} bytes");
        }
    }
}
