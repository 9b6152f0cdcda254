//! Step 1 of a follower's Fetch: applies the request to the connection's fetch session, and decides what its
//! partitions share.

use std::sync::Arc;
use std::time::Duration;

use broker_state::node::Node;
use metadata::ClusterImage;
use replica_manager::fetch_sessions::{ReplicaSession, TopicRef, Wanted, has_long_name};
use replica_manager::partition::Partition;
use replica_manager::peers::SOFTWARE_NAME;
use types::{ErrorCode, NodeId};
use wire::FetchRequest;

use crate::api::records::fetch::{LONGEST_WAIT, exceeds_partition_limit, replica_id};
use crate::request::Context;

const NO_SESSION_EPOCH: i32 = -1;
const NEW_SESSION_EPOCH: i32 = 0;
/// Requests before version 15 have no broker epoch.
const NO_BROKER_EPOCH: i64 = -1;

/// The broker that sent the request.
#[derive(Clone, Copy)]
pub(super) struct Follower {
    pub(super) id: NodeId,
    pub(super) broker_epoch: i64,
    /// It ends a parked fetch with another request when it has new partitions. Apache Kafka cannot.
    pub(super) is_vltava: bool,
}

impl Follower {
    /// Only an active broker in its registered epoch may join an ISR (KIP-903).
    pub(super) fn is_eligible(&self, image: &ClusterImage) -> bool {
        let Some(broker) = image.broker(self.id) else { return false };
        broker.is_active() && [NO_BROKER_EPOCH, broker.epoch].contains(&self.broker_epoch)
    }
}

/// A request whose partitions are in the follower's session.
pub(super) struct ReplicaFetch<'c> {
    pub(super) context: &'c Context,
    pub(super) session: Box<ReplicaSession>,
    pub(super) follower: Follower,
    /// [`Follower::is_eligible`] when the request arrived.
    pub(super) is_eligible: bool,
    /// The response lists every partition.
    pub(super) is_full: bool,
    pub(super) min_bytes: usize,
    pub(super) max_bytes: u32,
    pub(super) max_wait: Duration,
    /// The bytes that the follower may be directed to download from the object store, instead of getting them here.
    pub(super) download_bytes: Option<u32>,
    /// The number of requests that the connection had received, including this one. A further one ends the wait.
    pub(super) arrivals: u64,
}

/// Takes the request by value, because a parked fetch must not keep the connection's receive buffer.
/// Fails with the error for the whole request.
pub(super) fn open_session(context: &Context, request: FetchRequest) -> Result<ReplicaFetch<'_>, ErrorCode> {
    let node = &*context.node;
    let mut session = take_session(context, &request)?;
    let withdrawn = update_session(context, &mut session, &request)?;

    let follower = Follower {
        id: replica_id(&request),
        broker_epoch: request.replica_state.replica_epoch,
        is_vltava: context.session.software() == Some(SOFTWARE_NAME),
    };
    // `context.session` is the connection. It remembers the follower, so that the broker can react when it closes.
    context.session.peer().serves_follower(follower.id);
    // A Vltava follower withdraws the partitions that it cannot write from its session. It leaves their ISRs unless it
    // soon fetches them again, so that producers do not wait for it. This does not apply to Apache Kafka, which also
    // withdraws the partitions that it throttles, even in the ISR.
    if follower.is_vltava && !withdrawn.is_empty() {
        node.broker().isr.follower_withdrew(follower.id, withdrawn);
    }

    let image = node.cluster.image();
    // A Vltava follower sets this flag to say that it keeps its log start offsets equal to the leader's, and then joins
    // an ISR only if they are equal. A replica whose log starts later is replaced through its directory assignment, so
    // without those (KIP-858) it could never rejoin, and the flag is ignored.
    session.matches_log_starts |= request.matches_log_starts() && image.metadata_version().has_directories();

    Ok(ReplicaFetch {
        context,
        session,
        follower,
        is_eligible: follower.is_eligible(&image),
        is_full: request.session_epoch <= NEW_SESSION_EPOCH,
        min_bytes: request.min_bytes.max(0) as usize,
        max_bytes: request.max_bytes.min(node.broker().max_fetch_bytes).max(0) as u32,
        max_wait: tasks::millis(request.max_wait_ms).min(LONGEST_WAIT),
        // Within a rack, sending the records is cheaper than a download from the object store.
        download_bytes: request.download_bytes().filter(|_| !is_in_same_rack(node, &image, follower.id)),
        arrivals: context.session.arrivals(),
    })
}

/// The connection's session or a new one. Only a response returns it to the connection, so an error ends it.
fn take_session(context: &Context, request: &FetchRequest) -> Result<Box<ReplicaSession>, ErrorCode> {
    let current = context.session.peer().take_replica_session();
    let current = current.filter(|session| session.id == request.session_id);

    let mut session: Box<ReplicaSession> = match (current, request.session_epoch) {
        (_, NO_SESSION_EPOCH) => Box::default(),
        (_, NEW_SESSION_EPOCH) => {
            // The id must be positive, because 0 means no session.
            let id = (context.node.random.next_u64() as i32 & i32::MAX).max(1);
            Box::new(ReplicaSession::with_id(id))
        }
        (Some(session), epoch) if session.next_epoch == epoch => session,
        (Some(_), _) => return Err(ErrorCode::InvalidFetchSessionEpoch),
        (None, _) => return Err(ErrorCode::FetchSessionIdNotFound),
    };
    // The epoch wraps to 1, because 0 requests a new session.
    session.next_epoch = request.session_epoch.checked_add(1).unwrap_or(1);
    Ok(session)
}

/// Applies the request's forgotten and listed partitions to the session.
/// Returns the partitions that the follower has stopped fetching without an error from this broker.
fn update_session(
    context: &Context,
    session: &mut ReplicaSession,
    request: &FetchRequest,
) -> Result<Vec<Arc<Partition>>, ErrorCode> {
    // The session keeps topic names in memory, so a name that is longer than any valid one is rejected.
    if has_long_name(request) {
        return Err(ErrorCode::InvalidRequest);
    }

    let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| {
        let reference = TopicRef::of(context.version(), topic.topic_id, &topic.topic);
        topic.partitions.iter().map(move |&number| (reference.clone(), number))
    });
    let withdrawn = session.forget(forgotten);

    for topic in &request.topics {
        let reference = TopicRef::of(context.version(), topic.topic_id, &topic.topic);
        for partition in &topic.partitions {
            session.set((reference.clone(), partition.partition), Wanted::of(partition));
        }
    }
    // This marks all active slots as unchecked, so that this request acknowledges their offsets.
    // A slot is a partition's entry in the session. A request for the partition, or a change of it, activates the slot.
    session.begin_request();

    if exceeds_partition_limit(context, session.len()) { Err(ErrorCode::InvalidRequest) } else { Ok(withdrawn) }
}

fn is_in_same_rack(node: &Node, image: &ClusterImage, follower: NodeId) -> bool {
    let rack_of = |id: NodeId| image.broker(id).and_then(|broker| broker.rack.as_ref());
    rack_of(node.id).is_some() && rack_of(node.id) == rack_of(follower)
}
