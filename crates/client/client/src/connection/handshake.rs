//! The ApiVersions handshake. The client tries its newest version first, and falls back to the version of an older
//! server.
//!
//! A server that does not support the version responds in version 0, with UNSUPPORTED_VERSION and its supported range.
//! A peer that is not a Kafka server is recognized by its first bytes.

use std::io;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use types::ErrorCode;
use wire::frame::{LENGTH_SIZE, decode_response, frame_length, request_frame};
use wire::{ApiKey, ApiVersionsRequest, ApiVersionsResponse};

use super::dial::tls_failure;
use super::error::ConnectFailure;

/// The client software name (KIP-511).
const SOFTWARE_NAME: &str = "vltava-client";
/// Version 5 adds only fields that this client does not send, and would cost a round trip with older servers.
const NEWEST_VERSION: i16 = 4;
const FIRST_FLEXIBLE_VERSION: i16 = 3;
/// A larger frame is not accepted as an ApiVersions response.
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// The number of bytes from a non-Kafka peer that an error message shows.
const SHOWN_BYTES: usize = 32;

/// Requests the API versions that the server supports. `request` is from [`api_versions_request`].
pub(super) async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    client_id: &str,
    request: &ApiVersionsRequest,
) -> Result<ApiVersionsResponse, ConnectFailure> {
    let newest = NEWEST_VERSION;
    let first_correlation = 0;
    let frame = request_versions(stream, client_id, request, newest, first_correlation).await?;
    let version = if is_unsupported_version(&frame) { 0 } else { newest };
    let mut response = read(frame, version, first_correlation)?;

    if response.error_code == ErrorCode::UnsupportedVersion.code() {
        // Retry with the server's newest version, or with version 0 if the server does not report its range.
        let supported = response.api_keys.iter().find(|row| row.api_key == ApiKey::ApiVersions.code());
        let version = supported.map_or(0, |row| row.max_version.min(newest));
        let retry_correlation = 1;
        let frame = request_versions(stream, client_id, request, version, retry_correlation).await?;
        response = read(frame, version, retry_correlation)?;
    }

    match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => Ok(response),
        code => Err(ConnectFailure::Handshake(code)),
    }
}

/// An ApiVersions request with this client's software name and version.
pub(crate) fn api_versions_request() -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: SOFTWARE_NAME.into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..ApiVersionsRequest::default()
    }
}

/// Sends ApiVersions in this version, and returns the undecoded response frame.
async fn request_versions<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    client_id: &str,
    request: &ApiVersionsRequest,
    version: i16,
    correlation: i32,
) -> Result<Bytes, ConnectFailure> {
    // Older versions have none of the request's fields, so they get an empty request.
    let plain = ApiVersionsRequest::default();
    let request = if version >= FIRST_FLEXIBLE_VERSION { request } else { &plain };
    let encoded = request_frame(correlation, Some(client_id), version, request).and_then(wire::Encoded::into_bytes);
    let bytes = encoded.map_err(|error| ConnectFailure::Unreachable(error.to_string()))?;
    let failed = |error: io::Error| match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => {
            ConnectFailure::ClosedAtOnce
        }
        // In TLS 1.3, the server rejects a client certificate only after the client has finished its handshake.
        // `tls_failure` reports an error that is not from TLS as `Unreachable`.
        _ => tls_failure(&error),
    };
    stream.write_all(&bytes).await.map_err(failed)?;
    stream.flush().await.map_err(failed)?;
    receive(stream).await.map_err(failed)?
}

/// Reads the response frame, or identifies what the peer sent instead.
/// The outer error is an I/O error, and the inner one means that the peer has sent no Kafka frame.
async fn receive<S: AsyncRead + Unpin>(stream: &mut S) -> io::Result<Result<Bytes, ConnectFailure>> {
    let mut prefix = [0u8; LENGTH_SIZE];
    // Unlike `read_exact`, this loop distinguishes an immediate close from a few bytes of another protocol.
    let mut filled = 0;
    while filled < LENGTH_SIZE {
        match stream.read(&mut prefix[filled..]).await? {
            0 if filled == 0 => return Ok(Err(ConnectFailure::ClosedAtOnce)),
            0 => return Ok(Err(not_kafka(&prefix[..filled]))),
            read => filled += read,
        }
    }

    // A TLS record starts with its type, alert (21) or handshake (22), and the major version 3. So the listener expects
    // TLS, which this connection does not use.
    if matches!(prefix, [21 | 22, 3, ..]) {
        return Ok(Err(ConnectFailure::Tls));
    }

    let length = match frame_length(prefix) {
        // A response has at least its 4-byte correlation id.
        Ok(length @ 4..=MAX_RESPONSE_BYTES) => length,
        _ => {
            // Read a few more bytes for the error message. If that fails, the prefix alone is shown.
            let mut seen = BytesMut::from(&prefix[..]);
            let mut more = [0u8; SHOWN_BYTES];
            let read = stream.read(&mut more).await.unwrap_or(0);
            seen.extend_from_slice(&more[..read]);
            return Ok(Err(not_kafka(&seen)));
        }
    };

    let mut frame = BytesMut::zeroed(length);
    stream.read_exact(&mut frame).await?;
    Ok(Ok(frame.freeze()))
}

fn not_kafka(seen: &[u8]) -> ConnectFailure {
    let shown = &seen[..seen.len().min(SHOWN_BYTES)];
    ConnectFailure::NotKafka(format!("\"{}\"", shown.escape_ascii()))
}

/// Whether the response is UNSUPPORTED_VERSION, and so encoded in version 0. The error code comes first in all
/// versions.
fn is_unsupported_version(frame: &Bytes) -> bool {
    // The error code follows the 4-byte correlation id.
    frame.get(4..6) == Some(&ErrorCode::UnsupportedVersion.code().to_be_bytes())
}

/// Decodes an ApiVersions response. A malformed frame or a wrong correlation id means that the peer is not Kafka.
fn read(frame: Bytes, version: i16, correlation: i32) -> Result<ApiVersionsResponse, ConnectFailure> {
    let decoded = decode_response::<ApiVersionsResponse>(frame.clone(), ApiKey::ApiVersions, version);
    match decoded {
        Ok((response_correlation, response)) if response_correlation == correlation => Ok(response),
        _ => Err(not_kafka(&frame)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::Versions;
    use wire::api_versions_response::ApiKey as Row;
    use wire::frame::{decode_request_header, response_frame};

    /// Runs the handshake against a mock server that responds with the function's result. `None` closes the connection.
    async fn handshake_with(mut respond: impl FnMut(i16) -> Option<Bytes>) -> Result<Versions, ConnectFailure> {
        let (mut ours, mut theirs) = tokio::io::duplex(1 << 16);
        let server = async move {
            while let Ok(length) = theirs.read_i32().await {
                let mut frame = BytesMut::zeroed(length as usize);
                theirs.read_exact(&mut frame).await.expect("a whole frame");
                let (api, header, _) = decode_request_header(frame.freeze()).expect("a header");
                assert_eq!(api, ApiKey::ApiVersions);
                match respond(header.request_api_version) {
                    Some(bytes) => theirs.write_all(&bytes).await.expect("open"),
                    None => return,
                }
            }
        };

        let (versions, ()) = tokio::join!(
            async {
                let mut request = api_versions_request();
                request.set_caller("{}");
                let versions = handshake(&mut ours, "test", &request).await.map(|response| Versions::new(&response));
                drop(ours);
                versions
            },
            server
        );
        versions
    }

    fn encoded_response(correlation: i32, version: i16, code: ErrorCode) -> Bytes {
        let row = Row { api_key: ApiKey::ApiVersions.code(), min_version: 0, max_version: 2, ..Row::default() };
        let response =
            ApiVersionsResponse { error_code: code.code(), api_keys: vec![row], ..ApiVersionsResponse::default() };
        let frame = response_frame(correlation, ApiKey::ApiVersions, version, &response);
        frame.and_then(wire::Encoded::into_bytes).expect("encoded")
    }

    #[tokio::test]
    async fn handshake_falls_back_to_the_version_of_an_older_server() {
        let mut requested = Vec::new();
        let versions = handshake_with(|version| {
            requested.push(version);
            Some(match version {
                2 => encoded_response(1, 2, ErrorCode::None),
                _ => encoded_response(0, 0, ErrorCode::UnsupportedVersion),
            })
        });
        assert_eq!(versions.await.expect("agreed").supported_range(ApiKey::ApiVersions), Some((0, 2)));
        assert_eq!(requested, [NEWEST_VERSION, 2]);
    }

    #[tokio::test]
    async fn non_kafka_peers_are_recognized() {
        let http = handshake_with(|_| Some(Bytes::from_static(b"HTTP/1.1 400 Bad Request\r\n\r\n"))).await;
        assert!(matches!(http, Err(ConnectFailure::NotKafka(seen)) if seen.starts_with("\"HTTP/1.1 400")));
        let alert = handshake_with(|_| Some(Bytes::from_static(&[21, 3, 3, 0, 2, 2, 80]))).await;
        assert!(matches!(alert, Err(ConnectFailure::Tls)));
        assert!(matches!(handshake_with(|_| None).await, Err(ConnectFailure::ClosedAtOnce)));
        let echo = handshake_with(|_| Some(Bytes::from_static(b"\0\0\0\x08\0\0\0\x63\0\0\0\0"))).await;
        assert!(matches!(echo, Err(ConnectFailure::NotKafka(_))));
        let rejected =
            handshake_with(|version| Some(encoded_response(0, version, ErrorCode::ClusterAuthorizationFailed))).await;
        assert!(matches!(rejected, Err(ConnectFailure::Handshake(ErrorCode::ClusterAuthorizationFailed))));
    }
}
