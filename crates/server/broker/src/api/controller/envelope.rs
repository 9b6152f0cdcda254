//! Envelope (58), version 0: a broker forwards a client's request to the active controller (KIP-590).
//!
//! Behaviour: the inner request runs through its usual handler with the client's principal and host. A throttle time
//! stays in the inner response, so the client waits and the broker's connection does not.
//! Authorization: ClusterAction on the cluster, and then whatever the inner request needs.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use net::{Answer, Reply, ResponsePart};
use request_path::removed_versions;
use request_path::request::{Context, Forwarded};
use types::ErrorCode;
use wire::frame::{self, LENGTH_SIZE};
use wire::{Api, EnvelopeRequest, EnvelopeResponse};

pub(crate) async fn handle(context: Context, request: EnvelopeRequest) -> EnvelopeResponse {
    let rejected = |code: ErrorCode| EnvelopeResponse { error_code: code.code(), ..Default::default() };
    match start(&context, request) {
        Ok((forwarded, reply)) => inner_response(reply.await)
            .map_or_else(|| rejected(ErrorCode::InvalidRequest), |response| forwarded.respond(response)),
        Err(code) => rejected(code),
    }
}

/// Checks the envelope and starts the inner request's handler. Returns the client's identity, which also builds the
/// outer response, and the future of the inner response.
fn start(context: &Context, request: EnvelopeRequest) -> Result<(Arc<Forwarded>, Reply), ErrorCode> {
    context.require_cluster_action()?;
    let forwarded = Arc::new(Forwarded::of(&request)?);
    let bytes = request.request_data.len();
    let (api, header, body) = frame::split_request(request.request_data).map_err(|_| ErrorCode::InvalidRequest)?;
    // The row is the API's entry in the table of handlers.
    let row = crate::api::own_row(api).filter(|_| is_forwardable(api)).ok_or(ErrorCode::InvalidRequest)?;

    // A broker of Apache Kafka 3 forwards a request in its client's version, which Kafka 4 may have removed.
    // `is_served` is true for such a version if Vltava still supports it.
    let is_removed = removed_versions::is_served(api, header.request_api_version);
    if !is_removed && !api.stable_versions().contains(&header.request_api_version) {
        return Err(ErrorCode::UnsupportedVersion);
    }
    if !context.node.kraft.is_active_here() {
        return Err(ErrorCode::NotController);
    }

    let inner =
        Context::new(context.node.share(), context.session.clone(), api, header, bytes, context.node.clock.monotonic());
    let inner = inner.on_behalf_of(forwarded.clone());
    // `call_removed` presents the request to the handler in a current version.
    let reply = if is_removed { row.call_removed(inner, body) } else { row.call(inner, body) };
    Ok((forwarded, reply))
}

/// Whether a broker may forward a client's request of this API to the active controller. An envelope with any other API
/// fails with `INVALID_REQUEST`.
fn is_forwardable(api: Api) -> bool {
    use Api::*;
    matches!(
        api,
        CreateTopics
            | DeleteTopics
            | CreatePartitions
            | CreateAcls
            | DeleteAcls
            | AlterConfigs
            | IncrementalAlterConfigs
            | CreateDelegationToken
            | RenewDelegationToken
            | ExpireDelegationToken
            | ElectLeaders
            | AlterPartitionReassignments
            | ListPartitionReassignments
            | AlterClientQuotas
            | AlterUserScramCredentials
            | DescribeQuorum
            | UpdateFeatures
            | UnregisterBroker
            | UnregisterController
            | AddRaftVoter
            | RemoveRaftVoter
    )
}

/// The header and body of the inner response. `None` if there is no plain response in memory, as when the inner request
/// was malformed and would close the connection.
fn inner_response(answer: Answer) -> Option<Bytes> {
    match answer {
        // The throttle time is already in the inner response, and must not pause the broker's connection.
        Answer::Throttle(answer, _) => inner_response(*answer),
        Answer::Send(segments) => {
            let mut frame = BytesMut::new();
            for segment in segments {
                let ResponsePart::Bytes(bytes) = segment else { return None };
                frame.extend_from_slice(&bytes);
            }
            // The envelope carries the response without the frame's length prefix.
            Some(frame.freeze().slice(LENGTH_SIZE..))
        }
        // `Last` is a response after which the connection would close.
        Answer::Last(_) | Answer::Nothing | Answer::Close => None,
    }
}
