//! Tests whether a bucket's owner still runs, if that owner is of release 0.1.0. An idle one leaves no trace in the
//! bucket, so this connects to the listeners that its last metadata backup names. It sends no credentials.
//!
//! The owner is the one cluster that may write to a bucket of the object store. Another cluster must not take the
//! bucket while the owner runs.

use std::time::Duration;

use bucket_client::Store;
use terminal::exit::Failure;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use wire::frame::{decode_response, request_frame};
use wire::{ApiVersionsRequest, MetadataRequest, MetadataResponse, Request};

const TIMEOUT: Duration = Duration::from_secs(3);
/// Kafka's id of the security protocol PLAINTEXT.
const PLAINTEXT: i16 = 0;
/// The version of the Metadata request. Its response has the cluster id.
const METADATA_VERSION: i16 = 4;
const MAX_RESPONSE_BYTES: u32 = 1 << 20;

/// Fails if such an owner responds, unless it is the cluster `own_id`.
pub(crate) async fn check_stopped(store: &Store, own_id: &str) -> Result<(), Failure> {
    // `silent_owner` returns `None` if there is no owner or no readable backup, and for an owner of a later release,
    // whose state the bucket itself shows.
    let Some(owner) = broker::silent_owner(store).await?.filter(|owner| owner.cluster_id != own_id) else {
        return Ok(());
    };
    // All listeners are probed at once. A probe returns its address if the owner responds there.
    let mut probes = JoinSet::new();
    for endpoint in owner.endpoints {
        let cluster_id = owner.cluster_id.clone();
        probes.spawn(tokio::time::timeout(TIMEOUT, async move {
            let host = endpoint.host.to_string();
            let stream = TcpStream::connect((host.as_str(), endpoint.port)).await.ok()?;
            // Another cluster may have taken over the address, so the cluster id is compared where it can be read.
            if endpoint.security_protocol == PLAINTEXT {
                read_cluster_id(stream).await.filter(|id| *id == cluster_id)?;
            } else {
                await_response(stream).await?;
            }
            Some(format!("{host}:{}", endpoint.port))
        }));
    }
    while let Some(probed) = probes.join_next().await {
        // A timeout or a failed probe counts as a stopped broker.
        if let Ok(Ok(Some(address))) = probed {
            return Err(Failure::new(format!(
                "cluster {} is running on this bucket, because its broker at {address} responds; stop it, rehearse a \
                 restore with --read-only, or add --take-over",
                owner.cluster_id
            )));
        }
    }
    Ok(())
}

/// Sends one request. `None` if it cannot be encoded or written.
async fn send<R: Request>(stream: &mut TcpStream, version: i16, request: &R) -> Option<()> {
    let correlation_id = 0;
    let frame =
        request_frame(correlation_id, Some("vltava-restore"), version, request).and_then(wire::Encoded::into_bytes);
    stream.write_all(&frame.ok()?).await.ok()
}

/// The cluster id in a broker's Metadata response. The request asks for no topics. `None` after any failure.
async fn read_cluster_id(mut stream: TcpStream) -> Option<String> {
    send(&mut stream, METADATA_VERSION, &MetadataRequest { topics: Some(Vec::new()), ..Default::default() }).await?;
    let length = stream.read_u32().await.ok().filter(|length| *length <= MAX_RESPONSE_BYTES)?;
    let mut frame = vec![0; length as usize];
    stream.read_exact(&mut frame).await.ok()?;
    let (_, response) =
        decode_response::<MetadataResponse>(frame.into(), MetadataRequest::API, METADATA_VERSION).ok()?;
    response.cluster_id.map(|id| id.to_string())
}

/// A secured listener does not reveal its cluster, so any response counts, also a TLS alert. A connection alone does
/// not, because a load balancer accepts one without a broker.
/// Returns `Some` once a first byte has arrived.
async fn await_response(mut stream: TcpStream) -> Option<()> {
    let version = 0;
    send(&mut stream, version, &ApiVersionsRequest::default()).await?;
    stream.read_u8().await.ok().map(drop)
}
