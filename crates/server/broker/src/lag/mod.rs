//! The queries with which a group coordinator measures lag, and the responses of the other brokers.
//!
//! A query is a list of items in a tagged field of a ListOffsets request without topics, and needs ClusterAction. It
//! covers all groups at once, so the number of requests does not follow the number of groups. The response has one
//! result for each item, in the same order. `lifecycle/lag_sampler.rs` sends the queries.
//!
//! An earlier build ignores the tagged field. During a rolling upgrade, its items are read with Kafka's requests.

pub(crate) mod logs;
pub(crate) mod share_offsets;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use broker_state::node::Node;
use bytes::{Buf, BufMut, Bytes};
use tasks::Group;
use types::{NodeId, Uuid};
use wire::tags::{LAG_LOGS_TAG, LAG_SHARE_OFFSETS_TAG};
use wire::{ListOffsetsRequest, UnknownTags};

const TIMEOUT: Duration = Duration::from_secs(5);
/// A query of this size gets no further item.
const FULL_QUERY_BYTES: usize = 256 << 10;
/// A larger query gets no response.
const MAX_QUERY_BYTES: usize = 2 * FULL_QUERY_BYTES;

/// The response to the query among a request's tagged fields, if it has a valid one.
pub(crate) fn respond(node: &Node, request: &UnknownTags) -> Option<UnknownTags> {
    let (tag, query) = request.as_slice().iter().find(|it| [LAG_LOGS_TAG, LAG_SHARE_OFFSETS_TAG].contains(&it.0))?;
    let results = tasks::block_in_place(|| evaluate(node, *tag, query.clone()))?;
    let mut response = UnknownTags::default();
    response.push(*tag, results);
    Some(response)
}

/// Runs a query on this broker. It may wait for the disk.
fn evaluate(node: &Node, tag: u32, query: Bytes) -> Option<Bytes> {
    if query.len() > MAX_QUERY_BYTES {
        return None;
    }
    let results = if tag == LAG_LOGS_TAG { logs::evaluate(node, query) } else { share_offsets::evaluate(node, query) };
    results.map(Bytes::from)
}

#[derive(Default)]
struct Query {
    /// The caller's index of each item.
    items: Vec<usize>,
    bytes: Vec<u8>,
}

/// What the brokers have returned for [`Queries`].
#[derive(Default)]
struct Responses {
    /// The items and the results of each query that got a response.
    results: Vec<(Vec<usize>, Bytes)>,
    /// The items of the queries that a broker has ignored.
    unsupported: Vec<usize>,
}

/// The queries of one kind to all brokers.
#[derive(Default)]
struct Queries(BTreeMap<NodeId, Vec<Query>>);

impl Queries {
    /// Starts an item with its partition, and returns the buffer for the rest of it.
    fn add(&mut self, broker: NodeId, item: usize, (topic, partition): (Uuid, i32)) -> &mut Vec<u8> {
        let queries = self.0.entry(broker).or_default();
        if queries.last().is_none_or(|last| last.bytes.len() >= FULL_QUERY_BYTES) {
            queries.push(Query::default());
        }
        let last = queries.len() - 1;
        let query = &mut queries[last];
        query.items.push(item);
        query.bytes.put_slice(&topic.to_bytes());
        query.bytes.put_i32(partition);
        &mut query.bytes
    }

    async fn send(self, node: &Arc<Node>, group: &Group, tag: u32) -> Responses {
        let mut calls = Vec::new();
        for (broker, queries) in self.0 {
            calls.push(send_to(node, group, tag, broker, queries));
        }
        let mut responses = Responses::default();
        for (items, results) in tasks::join_all(calls).await.into_iter().flatten() {
            match results {
                Some(results) => responses.results.push((items, results)),
                None => responses.unsupported.extend(items),
            }
        }
        responses
    }
}

/// Stops at the first failure, so a broker that does not respond costs one timeout.
async fn send_to(
    node: &Arc<Node>,
    group: &Group,
    tag: u32,
    broker: NodeId,
    queries: Vec<Query>,
) -> Vec<(Vec<usize>, Option<Bytes>)> {
    let mut responses = Vec::new();
    for Query { items, bytes } in queries {
        let Some(Some(results)) = tasks::timeout(TIMEOUT, call(node, group, tag, broker, bytes.into())).await else {
            break;
        };
        responses.push((items, results));
    }
    responses
}

/// `None` without a response, and `Some(None)` for a response without results.
async fn call(node: &Arc<Node>, group: &Group, tag: u32, broker: NodeId, query: Bytes) -> Option<Option<Bytes>> {
    if broker == node.id {
        let node = node.clone();
        return group.blocking(move || evaluate(&node, tag, query)).await.ok();
    }
    let mut request = ListOffsetsRequest { replica_id: node.id, ..Default::default() };
    request.unknown_tags.push(tag, query);
    let response = node.broker().coordinators.ask(broker, &request).await.ok()?;
    Some(response.unknown_tags.as_slice().iter().find(|it| it.0 == tag).map(|it| it.1.clone()))
}

/// Reads the start of an item.
fn get_partition(query: &mut Bytes) -> Option<(Uuid, i32)> {
    let topic = Uuid::from_bytes(query.try_get_u128().ok()?.to_be_bytes());
    Some((topic, query.try_get_i32().ok()?))
}
