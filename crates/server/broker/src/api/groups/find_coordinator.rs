//! FindCoordinator (10), versions 0–6: which node coordinates a group, a transactional id or a share partition.
//!
//! Behaviour: the first lookup creates the coordinators' internal topic. Version notes: 1+ key types; 4+ several keys.
//! Authorization: Describe on the group or the transactional id; ClusterAction for a share partition (version 6+).

use std::time::Duration;

use coordinators::coordinator::partition_of;
use request_path::request::{Context, Outcome};
use security::{Operation, Resource};
use shares::coordinator::ShareKey;
use types::{CONSUMER_OFFSETS, ErrorCode, SHARE_GROUP_STATE, Str, TRANSACTION_STATE};
use wire::find_coordinator_response::Coordinator;
use wire::{FindCoordinatorRequest, FindCoordinatorResponse};

use crate::api::topics::auto_create::{self, auto_create};
use crate::api::topics::listed_brokers::GRACE_PERIOD;
use crate::survey;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;
/// librdkafka's minimum interval between two lookups of a group coordinator, which is 1 s, plus the time that a busy
/// client needs to notice a disconnect.
const RECENT: Duration = Duration::from_millis(1_300);

pub(crate) async fn handle(context: Context, request: FindCoordinatorRequest) -> Outcome<FindCoordinatorResponse> {
    // This ends the wait of the connection's parked fetches. librdkafka retries a failed OffsetCommit after
    // `retry.backoff.ms`. If it learns the coordinator only after that, it fails the queued commit while it connects,
    // discards the coordinator and starts again. Behind a parked fetch, every lookup would be that late. Other requests
    // release no fetch, so an idle consumer cannot spin.
    context.session.release_fetches();
    // If this broker has just lost its connection to another one, wait briefly until that is fenced, so that the
    // response does not name a dead coordinator. The request metrics leave this `delay` out.
    let delay = context.node.lost_brokers.await_failover().await;
    Outcome::RespondDelayed(respond(&context, request).await, delay)
}

/// Looks up all keys. Before version 4 there is one key, whose result is in the top-level fields.
async fn respond(context: &Context, request: FindCoordinatorRequest) -> FindCoordinatorResponse {
    if context.version() >= 4 {
        let mut coordinators = Vec::with_capacity(request.coordinator_keys.len());
        for key in request.coordinator_keys {
            coordinators.push(find(context, request.key_type, key).await);
        }
        return FindCoordinatorResponse { coordinators, ..FindCoordinatorResponse::default() };
    }
    let found = find(context, request.key_type, request.key).await;
    FindCoordinatorResponse {
        error_code: found.error_code,
        // In these versions, Kafka sends the name of the code after a success.
        error_message: if found.error_code == 0 { Some(Str::from_static("NONE")) } else { found.error_message },
        node_id: found.node_id,
        host: found.host,
        port: found.port,
        ..FindCoordinatorResponse::default()
    }
}

/// Whether a broker has just left, or the client has just connected after that.
///
/// A librdkafka producer that waits for a destroyed group coordinator handle (see `add_offsets_to_txn.rs`) repeats the
/// lookup only when a connection opens or closes, and at most once a second. In a failover it can waste that attempt on
/// the dead broker, or while it has no connection. Its last chance is the new connection to the transaction
/// coordinator, so that must open a second later. The client retries an error, whereas a delay could exceed its
/// timeout.
fn is_too_early_for_librdkafka(context: &Context) -> bool {
    // A new connection gets the longer window, `GRACE_PERIOD`, which is 30 s.
    let is_new = || context.session.usage().age(context.node.clock.now_ms()) < RECENT;
    crate::api::transactions::needs_librdkafka_workarounds(context)
        && context.node.cluster.any_left_within(if is_new() { GRACE_PERIOD } else { RECENT })
}

async fn find(context: &Context, key_type: i8, key: Str) -> Coordinator {
    match look_up(context, key_type, &key).await {
        Ok((node_id, host, port)) => Coordinator { key, node_id, host, port, ..Coordinator::default() },
        Err((code, message)) => Coordinator {
            key,
            node_id: types::NO_NODE,
            port: -1,
            error_code: code.code(),
            error_message: Some(message.into()),
            ..Coordinator::default()
        },
    }
}

/// The coordinator's node id, host and port.
type CoordinatorAddress = (i32, Str, i32);

/// Authorizes the key, and returns the leader of its partition of the coordinators' internal topic. Creates that topic
/// if it is missing.
async fn look_up(context: &Context, key_type: i8, key: &str) -> Result<CoordinatorAddress, (ErrorCode, &'static str)> {
    let topic = match key_type {
        GROUP if context.allows(Operation::Describe, Resource::group(key)) => CONSUMER_OFFSETS,
        GROUP => return Err((ErrorCode::GroupAuthorizationFailed, "not authorized to describe the group")),
        TRANSACTION if !context.allows(Operation::Describe, Resource::transactional_id(key)) => {
            let message = "not authorized to describe the transactional id";
            return Err((ErrorCode::TransactionalIdAuthorizationFailed, message));
        }
        TRANSACTION if is_too_early_for_librdkafka(context) => {
            return Err((ErrorCode::CoordinatorNotAvailable, "a broker has just left; retry"));
        }
        TRANSACTION => TRANSACTION_STATE,
        // This key type exists from version 6 on.
        SHARE if context.version() >= 6 => {
            context.require_cluster_action().map_err(|code| (code, "only brokers may find a share coordinator"))?;
            ShareKey::parse(key).ok_or((ErrorCode::InvalidRequest, "the key must be group:topicId:partition"))?;
            SHARE_GROUP_STATE
        }
        _ => return Err((ErrorCode::InvalidRequest, "this coordinator type is not supported")),
    };

    let node = &context.node;
    if node.cluster.image().topic(topic).is_none() {
        let code = auto_create(context, topic).await;
        // The cluster has too few brokers for the topic. The note raises a health condition, whose remedy needs the
        // topic's intended partitions and configs.
        if code == ErrorCode::InvalidReplicationFactor {
            survey::note_missing_topic(node, topic, &auto_create::topic(&node.settings, topic));
        }
        if !code.is_none() {
            static LINE: observe::RateLimitedLog = observe::RateLimitedLog::new();
            // `left_out` is the number of lines that the rate limit has suppressed.
            LINE.log(
                node.clock.monotonic(),
                |left_out| tracing::warn!(topic, %code, left_out, "cannot create the coordinator's internal topic"),
            );
            return Err((ErrorCode::CoordinatorNotAvailable, "cannot create the coordinator's internal topic"));
        }
    }

    let image = node.cluster.image();
    // If this broker's metadata still lacks the topic, `partition_of` returns 0 and there is no leader, so the lookup
    // fails below. Otherwise it hashes the key as Kafka does.
    let partitions = image.topic(topic).map_or(0, |topic| topic.partitions.len());
    let leader = image.leader_of(topic, partition_of(key, partitions));
    // The client gets the leader's address for the listener through which it has connected.
    let endpoint = leader.and_then(|leader| image.broker_endpoint(leader, context.session.listener()));
    match (leader, endpoint) {
        (Some(leader), Some(endpoint)) => Ok((leader, endpoint.host.clone(), endpoint.port.into())),
        _ => Err((ErrorCode::CoordinatorNotAvailable, "the coordinator is not available")),
    }
}
