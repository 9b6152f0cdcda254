//! Queries the share coordinators for the progress of share groups. ReadShareGroupStateSummary would take a request for
//! each group.
//!
//! An item is a partition, an int32 length and the group id. Its result is the byte 0 if the broker is not the loaded
//! coordinator. Otherwise it is the byte 1, the start offset as an int64, and the number of finished records from that
//! offset on as an int32.

use std::sync::Arc;

use broker_state::node::Node;
use bytes::{Buf, BufMut, Bytes};
use coordinators::coordinator::partition_of;
use shares::coordinator::ShareKey;
use tasks::TaskGroup;
use types::{NO_OFFSET, Offset, SHARE_GROUP_STATE, Str};

use super::{Kind, Queries, get_partition};

/// The start offset and the number of finished records from there on, in the order of the keys. `None` where the
/// coordinator does not respond.
pub(crate) async fn query(node: &Arc<Node>, group: &TaskGroup, keys: Vec<ShareKey>) -> Vec<Option<(Offset, i32)>> {
    let mut found = vec![None; keys.len()];
    let reader = node.clone();
    let Ok((queries, keys)) = group.blocking(move || (encode(&reader, &keys), keys)).await else { return found };
    let responses = queries.send(node, group, Kind::ShareOffsets).await;
    // `items` has the indexes into `keys`, in the order of the results.
    for (items, mut results) in responses.results {
        for item in items {
            found[item] = decode(&mut results);
        }
    }

    // A broker of an earlier build ignores the query, so its items are read with ReadShareGroupStateSummary.
    if !responses.unsupported.is_empty() {
        let unsupported: Vec<ShareKey> = responses.unsupported.iter().map(|item| keys[*item].clone()).collect();
        let summaries = node.broker().persister.summaries(unsupported).await;
        for (item, summary) in responses.unsupported.into_iter().zip(summaries) {
            found[item] = summary.ok().map(|state| (state.start_offset, state.complete_count));
        }
    }
    found
}

/// Builds the queries for each share coordinator. A key whose partition of the state topic has no leader is left out.
fn encode(node: &Node, keys: &[ShareKey]) -> Queries {
    let image = node.cluster.image();
    let mut queries = Queries::default();
    let Some(partitions) = image.topic(SHARE_GROUP_STATE).map(|topic| topic.partitions.len()) else { return queries };
    for (item, key) in keys.iter().enumerate() {
        let number = partition_of(&key.to_string(), partitions);
        let Some(coordinator) = image.leader_of(SHARE_GROUP_STATE, number) else { continue };
        // `add` writes the item's partition, and returns the buffer for the rest of the item.
        let bytes = queries.add(coordinator, item, (key.topic_id, key.partition));
        bytes.put_u32(key.group.len() as u32);
        bytes.put_slice(key.group.as_str().as_bytes());
    }
    queries
}

/// Reads one item's result from the front of `results`. `None` if the broker is not its coordinator or the bytes end
/// early.
fn decode(results: &mut Bytes) -> Option<(Offset, i32)> {
    if results.try_get_u8().ok()? == 0 {
        return None;
    }
    Some((results.try_get_i64().ok()?, results.try_get_i32().ok()?))
}

/// Runs a query on the share coordinators of this broker, and returns the encoded results. `None` if the query is
/// malformed or the state topic does not exist.
pub(super) fn evaluate(node: &Node, mut query: Bytes) -> Option<Vec<u8>> {
    let partitions = node.cluster.image().topic(SHARE_GROUP_STATE)?.partitions.len();
    let mut results = Vec::new();
    while query.has_remaining() {
        let (topic_id, partition) = get_partition(&mut query)?;
        let length = query.try_get_u32().ok()? as usize;
        if length > query.len() {
            return None;
        }
        let key = ShareKey { group: Str::from_utf8(query.split_to(length)).ok()?, topic_id, partition };

        // `look_at` hashes the key to one of the state topic's `partitions`, and gives `None` unless that partition's
        // coordinator is loaded here. `ledger` is its replicated state. A key without stored state has no start offset.
        let progress = node.broker().persister.coordinators.look_at(&key.to_string(), partitions, |ledger, _| {
            Some(ledger.stored_state(&key).map_or((NO_OFFSET, 0), |state| (state.start_offset, state.complete_count)))
        });
        results.put_u8(u8::from(progress.is_some()));
        if let Some((start_offset, complete_count)) = progress {
            results.put_i64(start_offset);
            results.put_i32(complete_count);
        }
    }
    Some(results)
}
