//! Fetch (1) on a controller listener and FetchSnapshot (59): the replication of the metadata log.
//!
//! Authorization: ClusterAction on the cluster.

use quorum::message::{self, FetchedRecords, LogSummary, Request, Response, SnapshotBytes};
use request_path::request::{Context, Outcome};
use types::ErrorCode;
use wire::{FetchRequest, FetchResponse, FetchSnapshotRequest, FetchSnapshotResponse, Records};

use super::serve;

/// The first version of Fetch that can carry the quorum's fields.
const MIN_VERSION: i16 = 12;

/// Handles a Fetch of the metadata log from another controller or from a broker.
pub(crate) async fn handle(context: Context, request: FetchRequest) -> Outcome<FetchResponse> {
    let version = context.version();
    let fetch = if version < MIN_VERSION {
        Err(ErrorCode::InvalidRequest)
    } else {
        message::FetchRequest::from_wire(&request, version)
    };
    // A Vltava peer adds a summary of its metadata log in a tagged field: where it ends, and how far it is committed.
    // Such a peer gets this node's summary in the response, so that both can compare their logs.
    let sender = request.log_summary().and_then(LogSummary::decode);
    // A fetch may wait for new records, and must not keep its request's buffer in memory meanwhile.
    drop(request);

    // `serve` requires ClusterAction too. It is checked here first, so that an unauthorized peer does not count as a
    // broker.
    let fetch = context.require_cluster_action().and(fetch).map(|mut fetch| {
        // This registers the connection, once, as a sign that the fetching broker is alive. The controller fences a
        // broker early if it closes all such connections. A node of another cluster must not count as the broker with
        // its id.
        if fetch.cluster_id.as_ref().is_none_or(|id| *id == context.node.cluster_id) {
            context.session.peer().shows_presence(|| context.node.liveness.attach(fetch.replica.id));
        }
        // The cluster id still points into the request's buffer, so it is copied.
        fetch.cluster_id = fetch.cluster_id.map(|id| id.detached());
        Request::Fetch(fetch)
    });

    // `serve` passes the request to the quorum, or responds with its error. The closure returns `None` for a response
    // of the wrong type.
    serve(&context, sender, fetch, message::FetchResponse::top_level_error, |response| match response {
        Response::Fetch(response) => {
            // The quorum has already read any records from the log, so every other variant means that there are none.
            let records = match &response.records {
                FetchedRecords::Received(batches) => Some(Records::Bytes(batches.bytes.clone())),
                _ => None,
            };
            Some(response.to_wire(version, records))
        }
        _ => None,
    })
    .await
}

/// Handles FetchSnapshot, with which a replica that is behind the log start reads a part of a snapshot.
pub(crate) async fn snapshot(context: Context, request: FetchSnapshotRequest) -> Outcome<FetchSnapshotResponse> {
    let sender = request.log_summary().and_then(LogSummary::decode);
    let request = message::FetchSnapshotRequest::from_wire(&request).map(Request::FetchSnapshot);
    // `serve` requires ClusterAction.
    serve(&context, sender, request, message::FetchSnapshotResponse::top_level_error, |response| match response {
        Response::FetchSnapshot(response) => {
            // The quorum has already read any bytes from the snapshot, so every other variant means that there are
            // none.
            let records = match &response.bytes {
                SnapshotBytes::Received(bytes) => Some(Records::Bytes(bytes.clone())),
                _ => None,
            };
            Some(response.to_wire(context.version(), records))
        }
        _ => None,
    })
    .await
}
