//! SASL authentication: SaslHandshake, then SaslAuthenticate until the exchange completes (KIP-43, KIP-152). It runs on
//! a new connection, and again for re-authentication (`renewal.rs`).

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::Instant;
use types::ErrorCode;
use wire::frame::{LENGTH_SIZE, decode_response, frame_length, request_frame};
use wire::{Request, SaslAuthenticateRequest, SaslHandshakeRequest};

use super::error::ConnectFailure;
use super::exchange::Exchange;
use super::versions::Versions;

/// The maximum size of a SASL response.
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// The first correlation id. The ApiVersions handshake uses the lower ones.
const FIRST_CORRELATION: i32 = 2;

/// The transport for SASL requests.
pub(super) trait SaslTransport {
    /// Sends a request and waits for its response.
    fn request<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> impl Future<Output = Result<R::Response, ConnectFailure>> + Send;
}

/// Authenticates the connection. If the session expires (KIP-368), returns its remaining time, which may be zero.
/// `versions` has the API versions that the server supports. `exchange` is the mechanism's state machine, which
/// produces the client's tokens and checks the server's.
pub(super) async fn authenticate(
    transport: &mut impl SaslTransport,
    versions: &Versions,
    mut exchange: Exchange,
) -> Result<Option<Duration>, ConnectFailure> {
    let version = pick::<SaslHandshakeRequest>(versions)?;
    // After version 0 of the handshake, the tokens are sent as raw frames, which this client does not implement.
    if version == 0 {
        return Err(ConnectFailure::Authentication(
            "the server is too old: it does not support SaslAuthenticate".to_owned(),
        ));
    }

    let request = SaslHandshakeRequest { mechanism: exchange.mechanism.name().into() };
    let response = transport.request(version, &request).await?;
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => {}
        ErrorCode::UnsupportedSaslMechanism => {
            let enabled = response.mechanisms.iter().map(|name| name.as_str()).collect::<Vec<_>>().join(", ");
            let mechanism = exchange.mechanism;
            return Err(ConnectFailure::Authentication(format!(
                "{mechanism} is not enabled on the server; the enabled mechanisms are {enabled}"
            )));
        }
        ErrorCode::IllegalSaslState => {
            return Err(ConnectFailure::Authentication("the listener does not use SASL".to_owned()));
        }
        code => return Err(ConnectFailure::Handshake(code)),
    }

    let version = pick::<SaslAuthenticateRequest>(versions)?;
    let mut token = exchange.first.clone();
    loop {
        let request = SaslAuthenticateRequest { auth_bytes: token, ..SaslAuthenticateRequest::default() };
        let sent = Instant::now();
        let response = transport.request(version, &request).await?;
        let code = ErrorCode::from_code(response.error_code);
        if !code.is_none() {
            let reason = response.error_message.map_or_else(|| code.name().to_owned(), |message| message.to_string());
            // `rejected` decides whether the failure is final or a retry may succeed.
            return Err(exchange.rejected(reason));
        }

        match exchange.next(&response.auth_bytes).await? {
            // The mechanism needs another round trip.
            Some(next) => token = next,
            // The mechanism has accepted the server's last token, so the client is authenticated.
            None => {
                // A lifetime of 0 means that the session does not expire.
                let lifetime = u64::try_from(response.session_lifetime_ms).unwrap_or(0);
                // The server's session may have begun as soon as the request was sent.
                let remaining = Duration::from_millis(lifetime).saturating_sub(sent.elapsed());
                return Ok((lifetime > 0).then_some(remaining));
            }
        }
    }
}

/// The newest version of a SASL request that both sides support.
fn pick<R: Request>(versions: &Versions) -> Result<i16, ConnectFailure> {
    let missing = || ConnectFailure::Authentication(format!("the server does not support {}", R::NAME));
    versions.pick::<R>(i16::MAX).ok_or_else(missing)
}

/// Sends SASL requests directly on a new connection, before its task starts.
pub(super) struct DirectTransport<'a, S> {
    stream: &'a mut S,
    client_id: &'a str,
    correlation: i32,
}

impl<'a, S> DirectTransport<'a, S> {
    pub(super) fn new(stream: &'a mut S, client_id: &'a str) -> DirectTransport<'a, S> {
        DirectTransport { stream, client_id, correlation: FIRST_CORRELATION }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> SaslTransport for DirectTransport<'_, S> {
    async fn request<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response, ConnectFailure> {
        let correlation = self.correlation;
        self.correlation += 1;
        let encoded = request_frame(correlation, Some(self.client_id), version, request);
        let bytes = encoded
            .and_then(wire::Encoded::into_bytes)
            .map_err(|error| ConnectFailure::Unreachable(error.to_string()))?;
        // An I/O error is not a rejection of the credentials, so it becomes the retriable `Unreachable`.
        let frame = self.exchange(&bytes).await.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => {
                ConnectFailure::Unreachable("the server closed the connection during authentication".to_owned())
            }
            _ => ConnectFailure::Unreachable(error.to_string()),
        })?;

        match decode_response::<R::Response>(frame, R::API, version) {
            Ok((response_correlation, response)) if response_correlation == correlation => Ok(response),
            _ => Err(ConnectFailure::NotKafka("a malformed response".to_owned())),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> DirectTransport<'_, S> {
    /// Writes one request frame, and reads the response frame without its length prefix.
    async fn exchange(&mut self, bytes: &[u8]) -> io::Result<Bytes> {
        self.stream.write_all(bytes).await?;
        self.stream.flush().await?;
        let mut prefix = [0u8; LENGTH_SIZE];
        self.stream.read_exact(&mut prefix).await?;
        let length = frame_length(prefix).ok().filter(|length| *length <= MAX_RESPONSE_BYTES);
        let length =
            length.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "a response with an invalid length"))?;
        let mut frame = BytesMut::zeroed(length);
        self.stream.read_exact(&mut frame).await?;
        Ok(frame.freeze())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn disconnect_during_authentication_is_retriable() {
        let (mut client, server) = tokio::io::duplex(64);
        drop(server);
        let request = SaslHandshakeRequest { mechanism: "PLAIN".into() };
        let result = DirectTransport::new(&mut client, "test").request(1, &request).await;
        assert!(result.is_err_and(|failure| !failure.is_final()));
    }
}
