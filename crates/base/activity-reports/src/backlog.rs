//! What lies behind a group's offset in a partition. Brokers find it in their logs, so no tool has to fetch records,
//! which would count as a use of the topic.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use types::{Offset, TimestampMs};

/// The most queries that a broker takes from one request.
pub const MAX_QUERIES: usize = 5_000;

/// One offset of one partition. It needs Read on the topic.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BacklogQuery {
    /// The topic's name.
    pub topic: String,
    /// The partition's number.
    pub partition: i32,
    /// The first offset that the group has not read.
    pub from: Offset,
    /// The bytes of the log in which the leader looks for gaps. It lowers them to its own maximum.
    pub gap_bytes: usize,
}

/// What one broker knows about one query.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BacklogReport {
    /// The query's index.
    pub index: usize,
    /// From the leader: there is nothing to read before this offset.
    pub unread: Option<Offset>,
    /// From the leader: the timestamp of the record there, if there is one.
    pub timestamp_ms: Option<TimestampMs>,
    /// From the leader: the offsets without a readable record, such as transaction markers, in order.
    pub gaps: Vec<Range<Offset>>,
    /// The offset up to which `gaps` is complete.
    pub gaps_end: Offset,
    /// From a coordinator whose metrics count that record: its offset, and since when it has waited.
    pub waiting: Option<(Offset, TimestampMs)>,
    /// From a coordinator: the last time at which the log did not have that record yet.
    pub absent_ms: Option<TimestampMs>,
}
