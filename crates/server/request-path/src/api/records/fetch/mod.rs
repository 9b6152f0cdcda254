//! Fetch (1), versions 4–18: reads record batches, and waits for new ones if necessary.
//!
//! Consumers and followers send the same request, and each has its own handler: `consumer/` and `follower/`. Fetches of
//! the metadata log are in `quorum/fetch.rs`, and the versions below 4 in `old_formats.rs`.
//!
//! Behaviour: a batch is never split. The first one is sent even if it exceeds the requested size, and one that begins
//! before the fetch offset is sent whole. Records go from the file to the socket, and only small slices are copied.
//! Version notes: 7+ sessions (KIP-227); 9+ leader epochs are checked; 12+ divergence is reported; 13+ topics by id.
//! Authorization: Read on each topic; ClusterAction on the cluster for followers.
//!
//! The partitions of a fetch share the memory for their copies from the tail caches, up to half of one thread's share
//! of the work memory. So a fetch allocates for a single partition only if it copies up to 16 KiB from the file, or if
//! it sends a follower the gap limits of a compacted or mirrored topic. The batch headers of a fetch that waits for
//! `fetch.min.bytes` are not checked again until it responds.
//!
//! A *tail cache* keeps a log's latest batches in memory. *Gap limits* are the offsets below which a log may have gaps.

mod consumer;
mod follower;
mod message_set;
pub(crate) mod old_formats;
mod response;

use std::time::Duration;

use observe::RateLimitedLog;
use security::{Operation, Resource};
use types::NodeId;
use wire::{FetchRequest, FetchResponse};

pub(crate) use self::response::Slices;
use crate::request::{Context, Outcome};

/// The limit of `max_wait_ms`. The response is empty then, and the client fetches again.
pub(crate) const LONGEST_WAIT: Duration = Duration::from_secs(5 * 60);
/// Remote records are in memory, so a response takes no further ones once it has this many bytes.
pub(crate) const MAX_REMOTE_BYTES: usize = 4 * 1024 * 1024;
/// A request may list this many partitions more than twice the number in the cluster. An entry takes many times its
/// bytes in memory.
const MAX_UNKNOWN_PARTITIONS: usize = 100_000;

/// Passes the request to the handler for followers or for consumers. A request beyond `MAX_UNKNOWN_PARTITIONS` gets no
/// response, and its connection is closed.
pub(crate) async fn handle(context: Context, request: FetchRequest) -> Outcome<FetchResponse> {
    let partitions = request.topics.iter().map(|topic| topic.partitions.len()).sum();
    if exceeds_partition_limit(&context, partitions) {
        return close_connection(&context);
    }

    // A client with a replica id but without the permission goes to the consumers' handler, which denies its topics.
    if replica_id(&request) >= 0 && context.allows(Operation::ClusterAction, Resource::CLUSTER) {
        // Boxed, so that a consumer's request does not carry the memory of this future.
        Box::pin(follower::handle(context, request)).await
    } else {
        consumer::handle(&context, request).await
    }
}

/// Negative for a consumer. Version 15 moved the id to another field.
fn replica_id(request: &FetchRequest) -> NodeId {
    request.replica_id.max(request.replica_state.replica_id)
}

fn exceeds_partition_limit(context: &Context, partitions: usize) -> bool {
    partitions > MAX_UNKNOWN_PARTITIONS
        && partitions - MAX_UNKNOWN_PARTITIONS > 2 * context.node.cluster.image().partition_count()
}

/// Rejects a request that lists too many partitions.
#[cold]
fn close_connection(context: &Context) -> Outcome<FetchResponse> {
    static LINE: RateLimitedLog = RateLimitedLog::new();

    // This counts the rejection for the broker's report on its limits.
    context.node.surveyed.rejections.note(&state_machine::limits::FETCH_PARTITIONS);
    // `left_out` is the number of lines that the rate limit has suppressed.
    LINE.log(context.node.clock.monotonic(), |left_out| {
        let connection = context.session.id();
        tracing::info!(connection, left_out, "closed a connection: the fetch request lists more partitions than exist");
    });
    Outcome::Close
}
