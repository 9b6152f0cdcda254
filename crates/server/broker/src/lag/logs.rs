//! Queries the leaders of partitions for the bounds of their logs, and for the first unread record behind offsets.
//!
//! An item is a partition, an int32 count and that many int64 offsets. Its result is the byte 0 if the broker is not
//! the leader. Otherwise it is the byte 1, the three [`Bounds`], and for each offset an offset and a timestamp, all as
//! int64.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use broker_state::activity::{Bounds, PartitionId, Unread};
use broker_state::node::Node;
use bytes::{Buf, BufMut, Bytes};
use coordinators::share_partitions::LogEnd;
use replica_manager::partition::{Isolation, Partition};
use tasks::TaskGroup;
use types::{NO_EPOCH, NO_TIMESTAMP, Offset, TimestampMs};

use super::{Kind, Queries, get_partition};

/// The batches without records that one search and one query may skip. The next sample continues from there.
const MAX_SKIPPED_PER_SEARCH: usize = 5_000;
pub(crate) const MAX_SKIPPED_PER_QUERY: usize = 100_000;

/// A leader's result for one partition.
pub(crate) struct Measured {
    pub(crate) id: PartitionId,
    pub(crate) bounds: Bounds,
    /// By the offset from which the search started.
    pub(crate) unread: BTreeMap<Offset, Unread>,
}

/// Queries the leader of each partition in `wanted`, with the offsets from which to search. Partitions whose leader
/// does not respond are left out. `group` runs the blocking work.
pub(crate) async fn query(
    node: &Arc<Node>,
    group: &TaskGroup,
    wanted: Vec<(PartitionId, Vec<Offset>)>,
) -> Vec<Measured> {
    let queries = encode(node, &wanted);
    let mut measured = Vec::new();
    let responses = queries.send(node, group, Kind::Logs).await;
    // Each response has the results of several items, and `items` has their indexes into `wanted`, in that order.
    for (items, mut results) in responses.results {
        for item in items {
            let (id, offsets) = &wanted[item];
            measured.extend(decode(*id, offsets, &mut results));
        }
    }

    // A broker of an earlier build ignores the query. A plain ListOffsets request, which `log_offsets` sends, can give
    // the high watermark but cannot search. So only the items without offsets are repeated with it.
    let mut unsupported = BTreeSet::new();
    for item in responses.unsupported {
        let (id, offsets) = &wanted[item];
        if offsets.is_empty() {
            unsupported.insert(*id);
        }
    }
    let ends =
        node.broker().share_partitions.log_offsets(&node.broker().coordinators, LogEnd::Latest, &unsupported).await;
    for (id, end) in ends {
        // Only the end is known, so the log is assumed to start at 0 and to have no open transaction.
        measured.push(Measured { id, bounds: Bounds { start: 0, stable: end, end }, unread: BTreeMap::new() });
    }
    measured
}

/// Builds the queries for each leader. A partition without a leader is left out.
fn encode(node: &Node, wanted: &[(PartitionId, Vec<Offset>)]) -> Queries {
    let image = node.cluster.image();
    let mut queries = Queries::default();
    for (item, (id, offsets)) in wanted.iter().enumerate() {
        let Some(leader) = image.topic_by_id(id.0).and_then(|topic| image.leader_of(&topic.name, id.1)) else {
            continue;
        };
        // This starts the item with its partition, and returns the buffer for the rest of it.
        let bytes = queries.add(leader, item, *id);
        bytes.put_u32(offsets.len() as u32);
        for offset in offsets.iter() {
            bytes.put_i64(*offset);
        }
    }
    queries
}

/// Reads one item's result from the front of `results`. `None` if the broker is not the leader or the bytes end early.
fn decode(id: PartitionId, offsets: &[Offset], results: &mut Bytes) -> Option<Measured> {
    if results.try_get_u8().ok()? == 0 {
        return None;
    }
    let mut next = || results.try_get_i64().ok();
    // The log start offset, the last stable offset and the high watermark.
    let bounds = Bounds { start: next()?.max(0), stable: next()?.max(0), end: next()?.max(0) };
    let mut unread = BTreeMap::new();
    for from in offsets {
        unread.insert(
            *from,
            Unread { offset: next()?, timestamp: Some(next()?).filter(|timestamp| *timestamp != NO_TIMESTAMP) },
        );
    }
    Some(Measured { id, bounds, unread })
}

/// The partition, if this broker leads it and knows its high watermark.
pub(crate) fn led(node: &Node, (topic, number): PartitionId) -> Option<Arc<Partition>> {
    let partition = node.broker().partitions.topic_by_id(topic)?.partition(number)?;
    (partition.check_leader(NO_EPOCH).is_ok() && partition.knows_high_watermark()).then_some(partition)
}

/// Runs a query on the leader, and returns the encoded results. `None` if the query is malformed.
pub(super) fn evaluate(node: &Node, mut query: Bytes) -> Option<Vec<u8>> {
    let mut results = Vec::new();
    let mut max_skipped = MAX_SKIPPED_PER_QUERY;
    while query.has_remaining() {
        let led = led(node, get_partition(&mut query)?);
        results.put_u8(u8::from(led.is_some()));
        if let Some(partition) = &led {
            // In this order, each is at most the next one.
            results.put_i64(partition.log_start());
            results.put_i64(partition.readable_end(Isolation::Committed));
            results.put_i64(partition.readable_end(Isolation::Uncommitted));
        }

        // The offsets are consumed even if this broker is not the leader, to get to the next item.
        for _ in 0..query.try_get_u32().ok()? {
            let from = query.try_get_i64().ok()?;
            let Some(partition) = &led else { continue };
            // A failed search reports no progress.
            let (offset, timestamp) = search(node, partition, from, &mut max_skipped).unwrap_or((from, None));
            results.put_i64(offset);
            // A record without a timestamp is reported as one from the future. The age of such a record counts from the
            // sample that finds it.
            results.put_i64(
                timestamp.map_or(NO_TIMESTAMP, |written_ms| if written_ms < 0 { TimestampMs::MAX } else { written_ms }),
            );
        }
    }
    Some(results)
}

/// Finds the first record for consumers from an offset on. Returns the offset before which there is nothing to read,
/// with a timestamp if a record is there. The batches that it skips are subtracted from `max_skipped`.
///
/// `None` if the log or the catalog of remote segments cannot be read. Fetches and the background scan report that.
pub(crate) fn search(
    node: &Node,
    partition: &Partition,
    mut from: Offset,
    max_skipped: &mut usize,
) -> Option<(Offset, Option<TimestampMs>)> {
    if partition.log().is_tiered() && from < partition.local_start() {
        // The catalog has each segment's newest timestamp, so a metric never costs a request to the object store.
        let chain = node.broker().remote.as_ref()?.chain(partition).ok()?;
        // The chain lists the log's remote segments, and a piece is the range of offsets that one of them provides.
        match chain.from(from).first().filter(|piece| piece.start < partition.local_start()) {
            Some(piece) => return Some((from.max(piece.start), Some(piece.segment.max_timestamp))),
            None => from = partition.local_start(),
        }
    }

    let allowed = MAX_SKIPPED_PER_SEARCH.min(*max_skipped);
    let mut left = allowed;
    // The search skips transaction markers, aborted transactions and compacted batches, up to the high watermark. Its
    // timestamp is the largest one of the first batch with records.
    let found = partition.log().first_unread(from, &mut left);
    *max_skipped -= allowed - left;
    found.ok()
}
