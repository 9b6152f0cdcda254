//! Verifies a password or a token by authenticating with it on a SASL listener of the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::{Credentials, HttpError};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::BytesMut;
use security::Principal;
use security::sasl::{Mechanism, bearer_token};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use types::ErrorCode;
use vltava_client::raw::{RawConnection, RawDialer, Stream};
use vltava_client::{ClientConfig, ConnectError, ConnectFailure, SecurityProtocol};
use wire::frame::{LENGTH_SIZE, decode_response, frame_length, request_frame};
use wire::{Api, Request, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest};

const SOFTWARE_NAME: &str = "vltava-access";
/// The time that one broker gets before the next is tried.
const BROKER_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// A SASL listener.
#[derive(Clone, Debug)]
pub(crate) struct Login {
    /// The addresses and TLS settings, without the service's own SASL credentials.
    client: ClientConfig,
    uses_tls: bool,
    pub(crate) password_mechanism: Option<Mechanism>,
}

pub(crate) enum Failure {
    Rejected,
    Unavailable(String),
}

/// Connects and authenticates to the first of the servers that responds. Rejected credentials end the search.
pub async fn log_in(dialer: &RawDialer, servers: &[String]) -> Result<RawConnection, ConnectError> {
    // This error is returned only if the list is empty.
    let reason = ConnectFailure::Configuration("no server is configured".to_owned());
    let mut failure = ConnectError { address: String::new(), reason };
    for server in servers {
        let address = server.split_once("://").map_or(server.as_str(), |(_, address)| address);
        failure = match tokio::time::timeout(BROKER_TIMEOUT, dialer.connect(address, BROKER_TIMEOUT)).await {
            Ok(Ok(connection)) => return Ok(connection),
            Ok(Err(error)) if matches!(error.reason, ConnectFailure::Authentication(_)) => return Err(error),
            Ok(Err(error)) => error,
            Err(_) => {
                ConnectError { address: address.to_owned(), reason: ConnectFailure::ConnectTimeout(BROKER_TIMEOUT) }
            }
        };
    }
    Err(failure)
}

impl Login {
    /// `password_mechanism` is the SASL mechanism for callers' passwords. Without one, only tokens are accepted.
    pub(crate) fn new(mut client: ClientConfig, uses_tls: bool, password_mechanism: Option<Mechanism>) -> Login {
        // `sasl.jaas.config` takes precedence over the caller's name and password, so it must not remain.
        client.sasl_jaas_config = None;
        client.sasl_username = None;
        client.sasl_password = None;
        Login { client, uses_tls, password_mechanism }
    }

    /// The settings of a client that authenticates with a caller's password or token.
    /// `None` for other credentials, and for a password if there is no mechanism for it.
    pub(crate) fn client_of(&self, credentials: Credentials) -> Option<ClientConfig> {
        let mut client = self.client.clone();
        client.security_protocol =
            if self.uses_tls { SecurityProtocol::SaslSsl } else { SecurityProtocol::SaslPlaintext };
        match credentials {
            Credentials::Basic { user, password } => {
                client.sasl_mechanism = self.password_mechanism?.name().to_owned();
                client.sasl_username = Some(user);
                client.sasl_password = Some(password.as_str().into());
            }
            Credentials::Bearer(token) => {
                client.sasl_mechanism = Mechanism::OAuthBearer.name().to_owned();
                client.sasl_token = Some(token.as_str().into());
            }
            Credentials::Anonymous | Credentials::Certificate(_) => return None,
        }
        Some(client)
    }

    /// The settings of a connection that stops before SaslHandshake.
    pub(crate) fn client_without_sasl(&self) -> ClientConfig {
        let mut client = self.client.clone();
        client.security_protocol = if self.uses_tls { SecurityProtocol::Ssl } else { SecurityProtocol::Plaintext };
        client
    }

    /// Verifies a password by authenticating with it. The result is always `None`, because the caller's name is its
    /// principal and no broker reports another.
    pub(crate) async fn with_password(&self, user: &str, password: &str) -> Result<Option<Principal>, HttpError> {
        let credentials = Credentials::Basic { user: user.to_owned(), password: password.to_owned() };
        let Some(client) = self.client_of(credentials) else {
            return Err(HttpError::new(401, "passwords are not accepted: send a bearer token"));
        };
        log_in(&RawDialer::for_brokers(client, SOFTWARE_NAME), &self.client.bootstrap_servers)
            .await
            .map_err(Failure::from)?;
        Ok(None)
    }

    /// Returns the token's principal with its groups, if the broker reports it. Apache Kafka does not. The client does not
    /// ask for that, so this connects without SASL and sends the two SASL requests itself.
    pub(crate) async fn with_token(&self, token: &str) -> Result<Option<Principal>, HttpError> {
        let dialer = RawDialer::for_brokers(self.client_without_sasl(), SOFTWARE_NAME);
        let mut failure = Failure::Unavailable("timed out".to_owned());
        // Each server is tried alone, so that a failure after the connection also leads to the next.
        for server in self.client.bootstrap_servers.chunks(1) {
            let attempt = async { present_token(log_in(&dialer, server).await?, token).await };
            match tokio::time::timeout(BROKER_TIMEOUT, attempt).await {
                Ok(Ok(reported)) => return Ok(reported),
                Ok(Err(Failure::Rejected)) => return Err(Failure::Rejected.into()),
                Ok(Err(unavailable)) => failure = unavailable,
                Err(_) => {}
            }
        }
        Err(failure.into())
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Failure {
        let ConnectFailure::Authentication(cause) = &error.reason else {
            return Failure::Unavailable(error.to_string());
        };
        tracing::debug!(cause, "the cluster rejected the password of an HTTP caller");
        Failure::Rejected
    }
}

impl From<Failure> for HttpError {
    fn from(failure: Failure) -> HttpError {
        let Failure::Unavailable(cause) = failure else {
            return HttpError::new(401, "authentication failed: the cluster rejected the credentials");
        };
        tracing::debug!(cause, "cannot verify the credentials of an HTTP caller");
        HttpError::new(503, "no broker is reachable and able to verify the credentials; retry later")
    }
}

/// Authenticates with OAUTHBEARER on a connection that has not started SASL. Returns the principal if the broker
/// reports it.
async fn present_token(mut connection: RawConnection, token: &str) -> Result<Option<Principal>, Failure> {
    let handshake = SaslHandshakeRequest { mechanism: Mechanism::OAuthBearer.name().into() };
    // After a handshake of version 1, the token travels in a SaslAuthenticate request.
    let handshake_version = 1;
    // `is_none` tests for the error code NONE. The handshake fails if the listener does not offer OAUTHBEARER.
    if !ErrorCode::from_code(call(&mut *connection.stream, handshake_version, &handshake).await?.error_code).is_none() {
        return Err(Failure::Rejected);
    }

    let no_extensions = BTreeMap::new();
    let auth_bytes = bearer_token(token, &no_extensions).map_err(|_| Failure::Rejected)?.into();
    let mut request = SaslAuthenticateRequest { auth_bytes, ..SaslAuthenticateRequest::default() };
    let mut apis = connection.api_versions.api_keys.iter();
    // Version 2 has tagged fields, in which Vltava's request for the principal travels. Brokers have supported
    // version 1 since Kafka 2.2.
    let has_tags = apis.any(|api| api.api_key == Api::SaslAuthenticate.code() && api.max_version >= 2);
    request.set_wants_principal(has_tags);
    let response = call(&mut *connection.stream, if has_tags { 2 } else { 1 }, &request).await?;
    // A broker reports a bad token in `auth_bytes`, without an error code (RFC 7628 §3.2.2). After a success, they are
    // empty.
    match ErrorCode::from_code(response.error_code).is_none() && response.auth_bytes.is_empty() {
        true => reported_principal(&response),
        false => Err(Failure::Rejected),
    }
}

/// The principal and its groups from Vltava's tagged fields. `None` if the broker has sent none.
fn reported_principal(response: &SaslAuthenticateResponse) -> Result<Option<Principal>, Failure> {
    let Some(name) = response.principal() else { return Ok(None) };
    let groups = response.principal_groups().unwrap_or("[]");
    let principal = Principal::parse(name).ok().and_then(|principal| principal.with_encoded_groups(groups.as_bytes()));
    principal.map(Some).ok_or_else(|| Failure::Unavailable("the response has an invalid principal".to_owned()))
}

/// Sends one request on a raw connection, and reads its response. Every error is `Failure::Unavailable`.
pub(crate) async fn call<R: Request>(
    stream: &mut dyn Stream,
    version: i16,
    request: &R,
) -> Result<R::Response, Failure> {
    fn failed(error: impl std::fmt::Display) -> Failure {
        Failure::Unavailable(error.to_string())
    }
    // Only one request is in flight, so the correlation id is always the same and is not checked.
    let correlation_id = 0;
    let frame = request_frame(correlation_id, Some(SOFTWARE_NAME), version, request)
        .and_then(wire::Encoded::into_bytes)
        .map_err(failed)?;
    stream.write_all(&frame).await.map_err(failed)?;
    stream.flush().await.map_err(failed)?;

    let mut prefix = [0; LENGTH_SIZE];
    stream.read_exact(&mut prefix).await.map_err(failed)?;
    let length = frame_length(prefix).ok().filter(|length| *length <= MAX_RESPONSE_BYTES);
    let mut frame = BytesMut::zeroed(length.ok_or_else(|| failed("the response has an invalid length"))?);
    stream.read_exact(&mut frame).await.map_err(failed)?;
    Ok(decode_response::<R::Response>(frame.freeze(), R::API, version).map_err(failed)?.1)
}

/// The principal of a token that the cluster has accepted.
pub(crate) fn token_principal(token: &str, claim: &str) -> Result<Principal, HttpError> {
    // The claims are the second part of a JWT. The cluster has already verified the token.
    let claims = token.split('.').nth(1).and_then(|part| URL_SAFE_NO_PAD.decode(part).ok());
    let claims = claims.and_then(|bytes| serde_json::from_slice::<serde_json::Value>(&bytes).ok());
    let subject = claims.as_ref().and_then(|claims| claims.get(claim)?.as_str()).map(str::trim);
    let missing = || HttpError::new(401, format!("the token is not a JWT with the claim '{claim}'"));
    subject.filter(|subject| !subject.is_empty()).map(Principal::user).ok_or_else(missing)
}
