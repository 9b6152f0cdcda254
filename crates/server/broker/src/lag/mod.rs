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
use tasks::TaskGroup;
use types::{NodeId, Uuid};
use wire::{ListOffsetsRequest, ListOffsetsResponse};

const TIMEOUT: Duration = Duration::from_secs(5);
/// A query of this size gets no further item.
const FULL_QUERY_BYTES: usize = 256 << 10;
/// A larger query gets no response.
const MAX_QUERY_BYTES: usize = 2 * FULL_QUERY_BYTES;

/// Each kind of query has its own tagged field.
#[derive(Clone, Copy)]
enum Kind {
    Logs,
    ShareOffsets,
}

/// The response to a request's query, if it has a valid one.
pub(crate) fn respond(node: &Node, request: &ListOffsetsRequest) -> Option<ListOffsetsResponse> {
    let run = |kind, query: &Bytes| tasks::block_in_place(|| evaluate(node, kind, query.clone()));
    let mut response = ListOffsetsResponse::default();
    match request.lag_logs() {
        Some(query) => response.set_lag_logs(run(Kind::Logs, query)?),
        None => response.set_lag_share_offsets(run(Kind::ShareOffsets, request.lag_share_offsets()?)?),
    }
    Some(response)
}

/// Runs a query on this broker. It may wait for the disk. `None` if the query is too large or cannot be evaluated.
fn evaluate(node: &Node, kind: Kind, query: Bytes) -> Option<Bytes> {
    if query.len() > MAX_QUERY_BYTES {
        return None;
    }
    let results = match kind {
        Kind::Logs => logs::evaluate(node, query),
        Kind::ShareOffsets => share_offsets::evaluate(node, query),
    };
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
    /// `item` is the caller's index, by which it later finds the result.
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

    /// Queries all brokers concurrently. The items of a query that gets no response are in neither list of the result.
    async fn send(self, node: &Arc<Node>, group: &TaskGroup, kind: Kind) -> Responses {
        let mut calls = Vec::new();
        for (broker, queries) in self.0 {
            calls.push(send_to(node, group, kind, broker, queries));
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

/// Sends one broker's queries in order, and returns the items of each with its results, or with `None` if the broker
/// has ignored it. Stops at the first failure, so a broker that does not respond costs one timeout.
async fn send_to(
    node: &Arc<Node>,
    group: &TaskGroup,
    kind: Kind,
    broker: NodeId,
    queries: Vec<Query>,
) -> Vec<(Vec<usize>, Option<Bytes>)> {
    let mut responses = Vec::new();
    for Query { items, bytes } in queries {
        // The outer `None` is the timeout, and the inner one a failed request.
        let Some(Some(results)) = tasks::timeout(TIMEOUT, call(node, group, kind, broker, bytes.into())).await else {
            break;
        };
        responses.push((items, results));
    }
    responses
}

/// Runs one query on `broker`, which may be this one. `None` without a response, and `Some(None)` for a response
/// without results: the broker has ignored the query, or could not evaluate it.
async fn call(node: &Arc<Node>, group: &TaskGroup, kind: Kind, broker: NodeId, query: Bytes) -> Option<Option<Bytes>> {
    if broker == node.id {
        let node = node.clone();
        // `evaluate` may wait for the disk, so it runs on a blocking thread of the task group. That fails if the group
        // has stopped, or after a panic.
        return group.blocking(move || evaluate(&node, kind, query)).await.ok();
    }
    // The receiver evaluates a query only in a request with a broker's replica id.
    let mut request = ListOffsetsRequest { replica_id: node.id, ..Default::default() };
    match kind {
        Kind::Logs => request.set_lag_logs(query),
        Kind::ShareOffsets => request.set_lag_share_offsets(query),
    }
    // `coordinators` is the client for requests to other brokers.
    let response = node.broker().coordinators.ask(broker, &request).await.ok()?;
    Some(match kind {
        Kind::Logs => response.lag_logs().cloned(),
        Kind::ShareOffsets => response.lag_share_offsets().cloned(),
    })
}

/// Reads the start of an item.
fn get_partition(query: &mut Bytes) -> Option<(Uuid, i32)> {
    let topic = Uuid::from_bytes(query.try_get_u128().ok()?.to_be_bytes());
    Some((topic, query.try_get_i32().ok()?))
}
