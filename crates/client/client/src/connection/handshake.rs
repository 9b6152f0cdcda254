//! The first request on a connection: ApiVersions, in the newest version first, in the server's own where it is older.
//!
//! A server that does not know the version answers UNSUPPORTED_VERSION in version 0 and says which it has. What comes from
//! something that is no Kafka server is told apart by its first bytes.

use std::io;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use types::ErrorCode;
use wire::frame::{LENGTH_SIZE, decode_response, frame_length, request_frame};
use wire::{ApiKey, ApiVersionsRequest, ApiVersionsResponse};

use super::dial::tls_failure;
use super::error::ConnectFailure;

/// How this client calls itself (KIP-511).
pub(super) const SOFTWARE_NAME: &str = "vltava-client";
/// Version 5 adds only fields that this client does not send, and would cost a round trip with older servers.
const NEWEST_VERSION: i16 = 4;
/// A longer answer to ApiVersions is none.
const MAX_ANSWER_BYTES: usize = 1 << 20;
/// So much of what something else sent is shown.
const SHOWN_BYTES: usize = 32;

/// Asks what the server speaks.
pub(super) async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    client_id: &str,
    software_name: &'static str,
) -> Result<ApiVersionsResponse, ConnectFailure> {
    let newest = NEWEST_VERSION;
    let frame = ask(stream, client_id, software_name, newest, 0).await?;
    let version = if refused_version(&frame) { 0 } else { newest };
    let mut answer = read(frame, version, 0)?;
    if answer.error_code == ErrorCode::UnsupportedVersion.code() {
        let served = answer.api_keys.iter().find(|row| row.api_key == ApiKey::ApiVersions.code());
        let version = served.map_or(0, |row| row.max_version.min(newest));
        let frame = ask(stream, client_id, software_name, version, 1).await?;
        answer = read(frame, version, 1)?;
    }
    match ErrorCode::from_code(answer.error_code) {
        ErrorCode::None => Ok(answer),
        code => Err(ConnectFailure::Handshake(code)),
    }
}

/// The question what a server speaks.
pub(crate) fn api_versions_request() -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: SOFTWARE_NAME.into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..ApiVersionsRequest::default()
    }
}

async fn ask<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    client_id: &str,
    software_name: &'static str,
    version: i16,
    correlation: i32,
) -> Result<Bytes, ConnectFailure> {
    let request = ApiVersionsRequest { client_software_name: software_name.into(), ..api_versions_request() };
    let encoded = request_frame(correlation, Some(client_id), version, &request).and_then(wire::Encoded::into_bytes);
    let bytes = encoded.map_err(|error| ConnectFailure::Unreachable(error.to_string()))?;
    let failed = |error: io::Error| match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => {
            ConnectFailure::ClosedAtOnce
        }
        // In TLS 1.3 a server refuses a certificate after the client believes that all is well.
        _ => tls_failure(&error),
    };
    stream.write_all(&bytes).await.map_err(failed)?;
    stream.flush().await.map_err(failed)?;
    receive(stream).await.map_err(failed)?
}

/// The answer's frame, or what was recognised instead of one.
async fn receive<S: AsyncRead + Unpin>(stream: &mut S) -> io::Result<Result<Bytes, ConnectFailure>> {
    let mut prefix = [0u8; LENGTH_SIZE];
    let mut have = 0;
    while have < LENGTH_SIZE {
        match stream.read(&mut prefix[have..]).await? {
            0 if have == 0 => return Ok(Err(ConnectFailure::ClosedAtOnce)),
            0 => return Ok(Err(something_else(&prefix[..have]))),
            read => have += read,
        }
    }
    // A TLS record: alert (21) or handshake (22), then the major version 3.
    if matches!(prefix, [21 | 22, 3, ..]) {
        return Ok(Err(ConnectFailure::Tls));
    }
    let length = match frame_length(prefix) {
        Ok(length @ 4..=MAX_ANSWER_BYTES) => length,
        _ => {
            let mut seen = BytesMut::from(&prefix[..]);
            let mut more = [0u8; SHOWN_BYTES];
            let read = stream.read(&mut more).await.unwrap_or(0);
            seen.extend_from_slice(&more[..read]);
            return Ok(Err(something_else(&seen)));
        }
    };
    let mut frame = BytesMut::zeroed(length);
    stream.read_exact(&mut frame).await?;
    Ok(Ok(frame.freeze()))
}

fn something_else(seen: &[u8]) -> ConnectFailure {
    let shown = &seen[..seen.len().min(SHOWN_BYTES)];
    ConnectFailure::NotKafka(format!("\"{}\"", shown.escape_ascii()))
}

/// Does the answer say that the version is not known? Its body then has version 0; an error code comes first in all.
fn refused_version(frame: &Bytes) -> bool {
    frame.get(4..6) == Some(&ErrorCode::UnsupportedVersion.code().to_be_bytes())
}

fn read(frame: Bytes, version: i16, correlation: i32) -> Result<ApiVersionsResponse, ConnectFailure> {
    let decoded = decode_response::<ApiVersionsResponse>(frame.clone(), ApiKey::ApiVersions, version);
    match decoded {
        Ok((got, answer)) if got == correlation => Ok(answer),
        _ => Err(something_else(&frame)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::Versions;
    use wire::api_versions_response::ApiKey as Row;
    use wire::frame::{decode_request_header, response_frame};

    /// A server that answers what a function says to each request; `None` closes.
    async fn against(mut answer: impl FnMut(i16) -> Option<Bytes>) -> Result<Versions, ConnectFailure> {
        let (mut ours, mut theirs) = tokio::io::duplex(1 << 16);
        let server = async move {
            while let Ok(length) = theirs.read_i32().await {
                let mut frame = BytesMut::zeroed(length as usize);
                theirs.read_exact(&mut frame).await.expect("a whole frame");
                let (api, header, _) = decode_request_header(frame.freeze()).expect("a header");
                assert_eq!(api, ApiKey::ApiVersions);
                match answer(header.request_api_version) {
                    Some(bytes) => theirs.write_all(&bytes).await.expect("open"),
                    None => return,
                }
            }
        };
        let (versions, ()) = tokio::join!(
            async {
                let versions = handshake(&mut ours, "test", SOFTWARE_NAME).await.map(|answer| Versions::new(&answer));
                drop(ours);
                versions
            },
            server
        );
        versions
    }

    fn answer(correlation: i32, version: i16, code: ErrorCode) -> Bytes {
        let row = Row { api_key: ApiKey::ApiVersions.code(), min_version: 0, max_version: 2, ..Row::default() };
        let response =
            ApiVersionsResponse { error_code: code.code(), api_keys: vec![row], ..ApiVersionsResponse::default() };
        let frame = response_frame(correlation, ApiKey::ApiVersions, version, &response);
        frame.and_then(wire::Encoded::into_bytes).expect("encoded")
    }

    #[tokio::test]
    async fn the_version_of_an_older_server_is_taken_at_the_second_attempt() {
        let mut asked = Vec::new();
        let versions = against(|version| {
            asked.push(version);
            Some(match version {
                2 => answer(1, 2, ErrorCode::None),
                _ => answer(0, 0, ErrorCode::UnsupportedVersion),
            })
        });
        assert_eq!(versions.await.expect("agreed").served(ApiKey::ApiVersions), Some((0, 2)));
        assert_eq!(asked, [NEWEST_VERSION, 2]);
    }

    #[tokio::test]
    async fn what_is_no_kafka_server_is_recognised() {
        let http = against(|_| Some(Bytes::from_static(b"HTTP/1.1 400 Bad Request\r\n\r\n"))).await;
        assert!(matches!(http, Err(ConnectFailure::NotKafka(seen)) if seen.starts_with("\"HTTP/1.1 400")));
        let alert = against(|_| Some(Bytes::from_static(&[21, 3, 3, 0, 2, 2, 80]))).await;
        assert!(matches!(alert, Err(ConnectFailure::Tls)));
        assert!(matches!(against(|_| None).await, Err(ConnectFailure::ClosedAtOnce)));
        let echo = against(|_| Some(Bytes::from_static(b"\0\0\0\x08\0\0\0\x63\0\0\0\0"))).await;
        assert!(matches!(echo, Err(ConnectFailure::NotKafka(_))));
        let refused = against(|version| Some(answer(0, version, ErrorCode::ClusterAuthorizationFailed))).await;
        assert!(matches!(refused, Err(ConnectFailure::Handshake(ErrorCode::ClusterAuthorizationFailed))));
    }
}
