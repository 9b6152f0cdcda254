//! Produce (0), versions 3–13: appends record batches.
//!
//! Behaviour: the response has a result for every partition, in the request's order. `acks` decides when it is sent:
//!
//! | `acks` | The response is sent |
//! |---|---|
//! | 0 | Never. A failure closes the connection, because nothing else could tell the producer. |
//! | 1 | When the leader has written the records. |
//! | −1 (`all`) | When the high watermark has passed them, so that the whole ISR has them. |
//!
//! `acks=all` also waits for the leader's fsync if `vltava.durability` requires one: by default, while the ISR is only
//! the leader. `flush.messages` and `flush.ms` can add an fsync to either response. `wait_for_acks.rs` lists the errors
//! that end these waits.
//!
//! Two leases restrain a leader that may have been replaced:
//!
//! - Without the append lease, it rejects a batch that no follower must confirm (`replica-manager/partition/append_lease.rs`).
//! - Without the much shorter acknowledgement lease, it delays the response (`wait_for_ack_lease.rs`).
//!
//! In a topic with schema validation, a batch with an unknown schema id waits for a lookup (`schemas.rs`).
//!
//! Version notes: zstd needs 7; 8+ errors for single records; 10+ the current leader; 13 topics by id.
//! Authorization: Write on each topic, and on the transactional id. Clients may not write to internal topics.
//!
//! Each step returns a type that says what is now true: `AuthorizedTopics`, `Verified`, `Queued`, `AppendedRequest`
//! and `Acknowledged`. A partition that fails keeps its error in `Results`, and the later steps skip it.
//!
//! Only small batches are copied in user space. The offset and epoch go into a copy of the header, where the CRC does
//! not cover them. The broker rebuilds a batch only for another `compression.type`, for offsets out of order, or if
//! some client could not decompress it.
//!
//! A Produce request's bytes count towards its quota when it starts. If it exceeds the quota, or the last response was
//! throttled, the requests behind it wait.
//!
//! Requests that arrive together are written together, with one system call per partition. Each queues its batches and
//! yields once, without a waker (`api/first_poll.rs`). The connection then writes the queues and polls the requests
//! again. Any other request flushes the queued appends first, so a client reads its own writes. A queue also flushes at
//! 128 KiB, while the data is still in the CPU cache.

mod authorize;
mod order;
mod queue;
mod results;
mod schemas;
mod sequences;
mod transaction;
mod wait_for_ack_lease;
mod wait_for_acks;
mod write;

use wire::{ProduceRequest, ProduceResponse};

use self::authorize::authorize;
use self::order::RequestOrder;
use self::queue::queue_batches;
use self::transaction::verify_transaction;
use crate::api::first_poll::FirstPoll;
use crate::request::{Context, Outcome};

/// Runs the steps of a Produce request. The outcome is a response or, with `acks=0`, none or a closed connection.
pub(crate) async fn handle(
    mut context: Context,
    request: ProduceRequest,
    first_poll: FirstPoll,
) -> Outcome<ProduceResponse> {
    // `order` tracks the request's position among those of its connection, and whether it has waited. Until it waits,
    // `first_poll` lets it share its write with the requests that arrived with it.
    let mut order = RequestOrder::of(&context.session, first_poll);
    // This waits only while a controlled shutdown moves this broker's leaderships.
    order.wait_for_leader_handover(&context).await;

    let authorized = authorize(&context, &request);
    // For transactional batches, this may wait for the coordinator to confirm that their partitions are in the
    // transaction.
    let verified = verify_transaction(&context, &request, authorized, &mut order).await;

    // Queuing assigns the offsets. Nothing waits in it, so the requests of a connection keep their order.
    let mut queued = queue_batches(&context, request, verified);
    // A batch is deferred while its schema is looked up, or while it would overtake an earlier retry of its producer.
    // `wait_for_schemas` handles both. This wait is rare, so its state is boxed.
    if queued.deferred.is_some() {
        Box::pin(queued.wait_for_schemas(&context, &mut order)).await;
    }
    let appended = queued.write(&context, order).await;

    let acknowledged = appended.wait_for_replicas_and_disk(&mut context).await;
    acknowledged.respond(&context)
}
