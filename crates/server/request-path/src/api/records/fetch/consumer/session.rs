//! Step 1 of a consumer's Fetch: applies the request to its fetch session, and decides what its partitions share.

use std::sync::Arc;
use std::time::Duration;

use replica_manager::fetch_sessions::{SharedConsumer, SlotKey};
use replica_manager::partition::Isolation;
use replica_manager::quotas::Quota;
use types::{ErrorCode, Str};
use wire::FetchRequest;

use super::read_replica;
use crate::api::records::fetch::{LONGEST_WAIT, replica_id};
use crate::request::{ClientQuotas, Context};

const READ_COMMITTED: i8 = 1;

/// A request whose partitions are in the consumer's session.
pub(super) struct ConsumerFetch<'c> {
    pub(super) context: &'c Context,
    pub(super) consumer: SharedConsumer,
    /// All partitions in the request's order; `None` for an incremental fetch.
    pub(super) listed: Option<Vec<SlotKey>>,
    /// 0 unless the fetch is incremental.
    pub(super) session_id: i32,
    pub(super) wants_session: bool,
    /// The client has sent a replica id, but lacks ClusterAction, so all its topics are denied.
    pub(super) claims_to_be_replica: bool,
    /// Empty unless this broker sends consumers to followers.
    pub(super) rack: Str,
    /// A follower may serve this fetch, because a leader can have sent the consumer here.
    pub(super) allows_follower: bool,
    pub(super) isolation: Isolation,
    pub(super) min_bytes: usize,
    pub(super) max_bytes: u32,
    pub(super) max_wait: Duration,
    quotas: Option<Arc<ClientQuotas>>,
}

impl ConsumerFetch<'_> {
    pub(super) fn is_incremental(&self) -> bool {
        self.listed.is_none()
    }

    pub(super) fn quota(&self) -> Option<&Quota> {
        self.quotas.as_ref()?.fetch_bytes.as_ref()
    }
}

/// Applies the request to its fetch session, and fails if the session rejects it. Takes the request by value, because
/// a fetch that waits for records must not keep the connection's receive buffer.
pub(super) fn open_session(context: &Context, request: FetchRequest) -> Result<ConsumerFetch<'_>, ErrorCode> {
    let node = &*context.node;
    let broker = node.broker();

    // `context.session` is the connection, which keeps the partitions of a consumer without a fetch session.
    let mut kept = context.session.consumer().lock();
    // `apply` returns the consumer's updated partitions, and those of the request unless the fetch is incremental.
    let (consumer, listed) =
        broker.fetch_sessions.apply(&request, context.version(), &mut kept, node.clock.monotonic())?;
    drop(kept);

    // The burst is the most bytes that the client's fetch quota allows at once. A larger response would be throttled
    // and sent without its records every time, so `max_bytes` is capped there.
    let quotas = context.quotas();
    let quota = quotas.as_ref().and_then(|quotas| quotas.fetch_bytes.as_ref());
    let burst = quota.map_or(u32::MAX, |quota| node.quotas.fetch_room(quota));
    let max_bytes = (request.max_bytes.min(broker.max_fetch_bytes).max(0) as u32).min(burst);

    // Session epoch 0 requests a new session. `detached` copies the rack out of the request's buffer. A `min_bytes`
    // above `max_bytes` could never be reached, so it is capped too.
    Ok(ConsumerFetch {
        context,
        consumer,
        session_id: if listed.is_none() { request.session_id } else { 0 },
        listed,
        wants_session: request.session_epoch == 0,
        claims_to_be_replica: replica_id(&request) >= 0,
        rack: if broker.selects_by_rack { request.rack_id.detached() } else { Str::default() },
        allows_follower: read_replica::allows_follower(context, &request),
        isolation: if request.isolation_level == READ_COMMITTED {
            Isolation::Committed
        } else {
            Isolation::Uncommitted
        },
        min_bytes: (request.min_bytes.max(0) as usize).min(max_bytes as usize),
        max_bytes,
        max_wait: tasks::millis(request.max_wait_ms.max(0)).min(LONGEST_WAIT),
        quotas,
    })
}
