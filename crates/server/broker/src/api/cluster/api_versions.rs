//! ApiVersions (18), versions 0–5: the APIs that this node supports, and the cluster's features (KIP-35, KIP-511,
//! KIP-584).
//!
//! Behaviour: a request with an unknown version gets a version 0 response with UNSUPPORTED_VERSION and the range of
//! this API, so that the client can retry. From version 3 the client sends its software name, which must match Kafka's
//! pattern.
//! Version notes: up to 3, the supported features omit those whose lowest version is 0 (KAFKA-17011). From 5 the client
//! may name the cluster and node that it expects, and any other node returns REBOOTSTRAP_REQUIRED (KIP-1242).
//! Authorization: none, except for the probes and reports between nodes (`probe.rs`, `fitness.rs`).

use replica_manager::peers::{CLIENT_SOFTWARE_NAME, SOFTWARE_NAME};
use request_path::request::Context;
use types::ErrorCode;
use wire::api_versions_response::{ApiKey as Range, FinalizedFeature, SupportedFeature};
use wire::{Api, ApiVersionsRequest, ApiVersionsResponse};

use crate::api::{supported_rows, telemetry};

pub(crate) async fn handle(context: Context, request: ApiVersionsRequest) -> ApiVersionsResponse {
    // Vltava nodes send two messages of their own in tagged fields of this request, and the responses list no APIs. A
    // probe comes from another node's failure detector, which checks that this node still responds. A fitness report
    // tells a controller which problems keep the sender from working.
    if request.has_probe() {
        return super::probe::handle(&context, &request);
    }
    if request.has_fitness() {
        return super::fitness::handle(&context, &request);
    }

    let version = context.version();
    if version >= 3 && !(is_plain(&request.client_software_name) && is_plain(&request.client_software_version)) {
        let error_code = ErrorCode::InvalidRequest.code();
        return ApiVersionsResponse { error_code, ..ApiVersionsResponse::default() };
    }
    if let Err(code) = check_destination(&context, &request) {
        return ApiVersionsResponse { error_code: code.code(), ..ApiVersionsResponse::default() };
    }

    // The software's name and version are counted in the metrics. In the tagged field `caller`, one of Vltava's
    // services may also name the user for whom it opened the connection. That user appears in the cluster's history
    // of changes (its audit log).
    if version >= 3 {
        let clients = &context.node.metrics.software;
        context.session.introduce(clients, &request.client_software_name, &request.client_software_version);
        if let Some(json) = request.caller() {
            context.session.set_caller(json);
        }
    }

    let finalized = context.node.cluster.finalized_features().into_iter();
    let supported = context.node.cluster.supported_features();
    // A row is one API that this kind of listener supports. Its advertised range can start below the supported
    // versions, as that of Produce does in Kafka. `CLIENT_SOFTWARE_NAME` is the name of Vltava's client library. The
    // telemetry APIs are listed only while a client metrics subscription exists. The epoch of the finalized features is
    // the metadata offset that this node has applied.
    let mut response = ApiVersionsResponse {
        api_keys: supported_rows(context.session.is_for_controllers())
            .iter()
            // Other clients see exactly the APIs that Apache Kafka has.
            .filter(|row| !row.api.is_vltava_only() || request.client_software_name == CLIENT_SOFTWARE_NAME)
            .filter(|row| !telemetry::is_hidden(&context, row.api))
            .map(|row| range(row.api, row.advertised(context.session.is_for_controllers())))
            .collect(),
        supported_features: supported
            .filter(|feature| version >= 4 || feature.minimum > 0)
            .map(|feature| SupportedFeature {
                name: feature.name.clone(),
                min_version: feature.minimum,
                max_version: feature.maximum,
                ..SupportedFeature::default()
            })
            .collect(),
        finalized_features_epoch: context.node.cluster.published_offset(),
        finalized_features: finalized
            .map(|(name, level)| FinalizedFeature {
                name,
                max_version_level: level,
                min_version_level: level,
                ..FinalizedFeature::default()
            })
            .collect(),
        ..ApiVersionsResponse::default()
    };

    // `SOFTWARE_NAME` is what another Vltava node sends. It learns from this flag that it may send requests that Apache
    // Kafka does not support.
    let is_node = version >= 3 && request.client_software_name == SOFTWARE_NAME;
    response.set_is_vltava(is_node);
    // A controller's address counts only if the right node answers there.
    if is_node && context.session.is_for_controllers() {
        quorum::message::ApiVersionsResponse::set_responder(
            &mut response,
            quorum::ReplicaKey::new(context.node.id, context.node.directories.of_metadata().voter_id()),
        );
    }
    response
}

fn range(api: Api, versions: std::ops::RangeInclusive<i16>) -> Range {
    Range { api_key: api.code(), min_version: *versions.start(), max_version: *versions.end(), ..Range::default() }
}

/// Checks that the client has reached the cluster and the node that it names. It must name both or neither, and a node
/// id of -1 names none.
fn check_destination(context: &Context, request: &ApiVersionsRequest) -> Result<(), ErrorCode> {
    match (&request.cluster_id, request.node_id) {
        (None, -1) => Ok(()),
        (None, _) | (Some(_), -1) => Err(ErrorCode::InvalidRequest),
        // As in Kafka, only brokers check.
        _ if context.session.is_for_controllers() => Ok(()),
        (Some(cluster), node)
            if cluster.as_bytes() == context.node.cluster_id.as_bytes() && node == context.node.id =>
        {
            Ok(())
        }
        _ => Err(ErrorCode::RebootstrapRequired),
    }
}

/// Kafka's pattern `[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?` of client names and versions.
fn is_plain(name: &str) -> bool {
    let ends = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    let bytes = name.as_bytes();
    ends(bytes.first())
        && ends(bytes.last())
        && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_names_follow_kafkas_pattern() {
        assert!(is_plain("apache-kafka-java") && is_plain("4.3.1") && is_plain("x"));
        assert!(!is_plain("") && !is_plain("-a") && !is_plain("a b") && !is_plain("a."));
    }
}
