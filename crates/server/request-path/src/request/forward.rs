//! Forwarding (KIP-590): a broker wraps a client's request in an Envelope, and the active controller authorizes and
//! handles it as the client's.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use controller_client::controller_link::Routed;
use observe::RateLimitedLog;
use security::Principal;
use types::{ErrorCode, NO_OFFSET, Offset};
use wire::frame::{self, LENGTH_SIZE};
use wire::{Api, DefaultPrincipalData, EncodeError, Encoded, EnvelopeRequest, EnvelopeResponse, Message, Request};

use super::Context;

/// How long a response waits until this broker's own metadata shows the request's effect.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);
/// The version in front of Kafka's DefaultPrincipalData. Other controllers skip the tagged field with the groups.
const PRINCIPAL_VERSION: [u8; 2] = [0, 0];
/// The same data under a version that those controllers reject. It is sent if they could miss a denial for a group.
const PRINCIPAL_VERSION_WITH_DENIALS: [u8; 2] = 10_000_i16.to_be_bytes();

/// The client behind a request that arrived in an Envelope, and what the controller did for it.
#[derive(Debug)]
pub struct Forwarded {
    pub(super) principal: Principal,
    pub(super) host: IpAddr,
    /// Whether the client has authenticated with a delegation token.
    pub(super) is_by_token: bool,
    /// The metadata offset that includes the request's effect.
    offset: AtomicI64,
    was_not_controller: AtomicBool,
}

impl Forwarded {
    /// Reads the client's identity. The error is that of the Envelope response.
    pub fn of(envelope: &EnvelopeRequest) -> Result<Forwarded, ErrorCode> {
        let address = &envelope.client_host_address[..];
        let host =
            <[u8; 4]>::try_from(address).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(address).map(IpAddr::from));
        let versions = [PRINCIPAL_VERSION, PRINCIPAL_VERSION_WITH_DENIALS];
        let versioned = envelope
            .request_principal
            .as_ref()
            .filter(|principal| versions.iter().any(|known| principal.starts_with(known)));
        // The two version bytes are skipped. Both versions carry DefaultPrincipalData in version 0.
        let data = versioned.and_then(|bytes| DefaultPrincipalData::from_bytes(bytes.slice(2..), 0).ok());
        let data = data.ok_or(ErrorCode::PrincipalDeserializationFailure)?;
        let principal = Principal::new(&data.type_, &data.name);
        let principal = match data.groups() {
            Some(groups) => principal.with_encoded_groups(groups).ok_or(ErrorCode::PrincipalDeserializationFailure)?,
            None => principal,
        };
        Ok(Forwarded {
            principal,
            host: host.map_err(|_| ErrorCode::InvalidRequest)?,
            is_by_token: data.token_authenticated,
            offset: AtomicI64::new(NO_OFFSET),
            was_not_controller: AtomicBool::new(false),
        })
    }

    /// Keeps what the Envelope response needs from one command to the controller: the metadata offset that includes its
    /// effect, or that this node was not the active controller.
    pub(super) fn note<T>(&self, decided: &Result<(T, Offset), ErrorCode>) {
        match decided {
            Ok((_, offset)) => drop(self.offset.fetch_max(*offset, Ordering::Relaxed)),
            Err(code) => self.was_not_controller.store(*code == ErrorCode::NotController, Ordering::Relaxed),
        }
    }

    /// The Envelope response that carries the inner response, or sends the broker to the next controller.
    pub fn respond(&self, inner: Bytes) -> EnvelopeResponse {
        if self.was_not_controller.load(Ordering::Relaxed) {
            return EnvelopeResponse { error_code: ErrorCode::NotController.code(), ..Default::default() };
        }
        let mut response = EnvelopeResponse { response_data: Some(inner), ..Default::default() };
        response.set_metadata_offset(self.offset.load(Ordering::Relaxed));
        response
    }
}

impl Context {
    /// Would [`Context::forward`] send a request to another node now?
    pub fn forwards(&self) -> bool {
        !self.session.is_for_controllers() && !self.node.kraft.is_active_here()
    }

    /// Forwards a request to the active controller in this request's version. `None` means that the caller handles it
    /// here: this node is the active controller, or forwarding failed and [`Context::ask_controller`] returns that
    /// error.
    pub async fn forward<R: Request>(&mut self, request: &R) -> Option<R::Response> {
        self.forward_version(self.version(), request).await.unwrap_or_else(|code| {
            self.forwarding_error = Some(code);
            None
        })
    }

    /// Forwards a request in this version, unless this node handles it itself.
    pub async fn forward_version<R: Request>(
        &self,
        version: i16,
        request: &R,
    ) -> Result<Option<R::Response>, ErrorCode> {
        if !self.forwards() {
            return Ok(None);
        }
        let inner =
            frame::request_frame(self.header.correlation_id, self.header.client_id.as_deref(), version, request);
        let Some(inner) = self.send_envelope(inner).await? else { return Ok(None) };
        let (_, response) =
            frame::decode_response(inner, Api::of::<R>(), version).map_err(|_| ErrorCode::UnknownServerError)?;
        Ok(Some(response))
    }

    /// Sends the encoded request to the active controller, and returns the encoded response. `None` if that turns out
    /// to be this node.
    async fn send_envelope(&self, inner: Result<Encoded, EncodeError>) -> Result<Option<Bytes>, ErrorCode> {
        // `self.memory` is the estimated memory of the request and its response. The permit charges it to the budget
        // of requests for the controller, until this function returns.
        let _memory = self.node.memory.controller.acquire(self.memory).await;
        let envelope = self.envelope(inner).map_err(|_| ErrorCode::InvalidRequest)?;
        // `send_counting` sends the request again after a response for which this is true.
        let is_not_controller = |response: &EnvelopeResponse| response.error_code == ErrorCode::NotController.code();
        let attempts = AtomicUsize::new(0);
        let routed = self.node.controller.send_counting(&envelope, is_not_controller, &attempts).await;
        // Any attempt besides the one that got the response may have taken effect too. The history of changes then
        // cannot trust an error.
        if attempts.into_inner() > usize::from(matches!(routed, Ok(Routed::Response(_)))) {
            self.session.note_repeated_request();
        }

        let Routed::Response(response) = routed? else { return Ok(None) };
        let code = ErrorCode::from_code(response.error_code);
        let metadata_offset = response.metadata_offset();
        let Some(inner) = response.response_data.filter(|_| code.is_none()) else {
            // The principal is a member of a group (of users) that a DENY ACL names, so it was sent with
            // `PRINCIPAL_VERSION_WITH_DENIALS`. The controller has rejected that version, so it does not know groups.
            if let (ErrorCode::PrincipalDeserializationFailure, Some(group)) = (code, self.denied_group()) {
                static DENIED: RateLimitedLog = RateLimitedLog::new();
                // `left_out` is the number of lines that the rate limit has suppressed.
                DENIED.log(self.node.clock.monotonic(), |left_out| {
                    tracing::warn!(
                        %group,
                        api = %self.api,
                        left_out,
                        "rejected a request: the controller cannot apply the ACLs that deny this group; run this \
                         version of Vltava on the controllers, or deny the group's users by name"
                    );
                });
                return Err(ErrorCode::ClusterAuthorizationFailed);
            }
            // The error concerns this broker's Envelope, not the client's request. So it is only logged, and the client
            // gets UNKNOWN_SERVER_ERROR.
            let remedy = if code == ErrorCode::ClusterAuthorizationFailed {
                "; this broker's principal needs ClusterAction"
            } else {
                ""
            };
            static LINE: RateLimitedLog = RateLimitedLog::new();
            LINE.log(self.node.clock.monotonic(), |left_out| {
                tracing::warn!(%code, api = %self.api, left_out, "the controller rejected a forwarded request{remedy}");
            });
            return Err(ErrorCode::UnknownServerError);
        };
        // The client's next request to this broker should see the change, so this waits until the broker's metadata has
        // reached its offset. After the timeout, the response is sent anyway. Only Vltava's controllers send an
        // offset.
        if let Some(offset) = metadata_offset {
            tasks::timeout(METADATA_TIMEOUT, self.node.cluster.reached(offset)).await;
        }
        Ok(Some(inner))
    }

    /// A group of the principal that a DENY ACL applies to. A controller that ignores groups could allow too much.
    fn denied_group(&self) -> Option<&Principal> {
        self.node.authorization.denied_group_of(self.principal()?)
    }

    fn envelope(&self, inner: Result<Encoded, EncodeError>) -> Result<EnvelopeRequest, EncodeError> {
        let principal = self.principal().cloned().unwrap_or_else(Principal::anonymous);
        let mut data = DefaultPrincipalData {
            type_: principal.kind().into(),
            name: principal.name().into(),
            token_authenticated: self.is_by_token(),
            ..Default::default()
        };
        if !principal.groups().is_empty() {
            data.set_groups(principal.encode_groups());
        }
        let version = if self.denied_group().is_some() { PRINCIPAL_VERSION_WITH_DENIALS } else { PRINCIPAL_VERSION };
        let address = match self.host().to_canonical() {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        };
        // An Envelope carries the inner request without its length prefix.
        Ok(EnvelopeRequest {
            request_data: inner?.into_bytes()?.slice(LENGTH_SIZE..),
            request_principal: Some([&version, &data.to_bytes(0)?[..]].concat().into()),
            client_host_address: address.into(),
            ..Default::default()
        })
    }
}
