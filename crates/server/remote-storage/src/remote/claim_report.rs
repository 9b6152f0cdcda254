//! What a leader writes into its partition's directory in the object store after `vltava store claim`.
//!
//! That command makes the cluster the owner of an object store. The incarnation is a number that rises with each claim
//! or restore of the store.

use std::ops::Range;

use bytes::Bytes;
use tiering::PartitionId;
use types::Offset;

/// The name of the marker, an empty object which shows that the partition's segments were compared with the store.
pub(crate) fn marker(id: &PartitionId, incarnation: u64) -> String {
    format!("{}/checked-{incarnation}", id.directory())
}

/// The name of the report of lost records. The leader writes it before the marker, and only if records were given up.
/// Each line has the start and the end of a range of offsets.
pub(crate) fn name(id: &PartitionId, incarnation: u64) -> String {
    format!("{}/lost-{incarnation}", id.directory())
}

pub(crate) fn encode(lost: &[Range<Offset>]) -> Bytes {
    let lines: Vec<String> = lost.iter().map(|offsets| format!("{} {}\n", offsets.start, offsets.end)).collect();
    lines.concat().into()
}

pub(crate) fn decode(content: &[u8]) -> Vec<Range<Offset>> {
    let parse = |line: &str| {
        let (start, end) = line.split_once(' ')?;
        Some(start.parse().ok()?..end.parse().ok()?)
    };
    String::from_utf8_lossy(content).lines().filter_map(parse).collect()
}
