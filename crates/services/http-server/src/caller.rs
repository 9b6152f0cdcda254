//! Who sent a request, and what that principal may do.

use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderValue, header};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use security::{Authorizer, Operation, Principal, Resource};

use crate::HttpError;
use crate::connection::Connection;

/// What a request presents. An `Authorization` header takes precedence over a certificate.
pub enum Credentials {
    /// Nothing.
    Anonymous,
    /// HTTP Basic authentication, not verified yet.
    Basic {
        /// The user name.
        user: String,
        /// The password.
        password: String,
    },
    /// A bearer token, not verified yet.
    Bearer(String),
    /// The principal of a client certificate that the TLS handshake has verified.
    Certificate(Principal),
}

/// An authenticated principal, and the rules that apply to its request.
#[derive(Clone, Debug)]
pub struct Grant {
    /// The principal.
    pub principal: Principal,
    /// A snapshot of the ACLs.
    pub authorizer: Arc<Authorizer>,
}

/// Authenticates callers and supplies the ACLs that decide about their requests.
#[async_trait]
pub trait Access: Send + Sync {
    /// Whether anonymous requests are rejected. If not, the server ignores credentials.
    fn requires_authentication(&self) -> bool;

    /// Verifies credentials. Fails with 401 if they are wrong, and with 503 if they cannot be checked now.
    async fn authenticate(&self, credentials: Credentials) -> Result<Grant, HttpError>;
}

/// Every caller is `User:ANONYMOUS` and may do everything.
#[derive(Debug)]
pub struct OpenAccess(Grant);

impl Default for OpenAccess {
    fn default() -> OpenAccess {
        OpenAccess(Grant { principal: Principal::anonymous(), authorizer: Arc::new(Authorizer::AllowEveryone) })
    }
}

#[async_trait]
impl Access for OpenAccess {
    fn requires_authentication(&self) -> bool {
        false
    }

    async fn authenticate(&self, _: Credentials) -> Result<Grant, HttpError> {
        Ok(self.0.clone())
    }
}

/// The authenticated sender of a request. Extracting it authenticates the request. Its checks do no I/O.
#[derive(Clone, Debug)]
pub struct Caller {
    grant: Grant,
    address: IpAddr,
    authorization: Option<HeaderValue>,
}

impl Caller {
    /// A caller that the service has authenticated itself: again during a long request, or as reported by a peer.
    pub fn new(grant: Grant, address: IpAddr, authorization: Option<HeaderValue>) -> Caller {
        Caller { grant, address, authorization }
    }

    /// Another principal under the same ACLs.
    pub(crate) fn acting_for(&self, principal: Principal, address: IpAddr) -> Caller {
        Caller::new(Grant { principal, authorizer: self.grant.authorizer.clone() }, address, None)
    }

    /// The address to which the host of an ACL applies.
    pub fn address(&self) -> IpAddr {
        self.address
    }

    /// What the request has presented, if the server requires authentication.
    pub fn credentials(&self) -> Credentials {
        match &self.authorization {
            Some(value) => parse_authorization(value).unwrap_or(Credentials::Anonymous),
            None => Credentials::Certificate(self.principal().clone()),
        }
    }

    /// The caller's principal.
    pub fn principal(&self) -> &Principal {
        &self.grant.principal
    }

    /// The request's `Authorization` header, for forwarding the request to a peer. A certificate cannot be forwarded,
    /// and the peer sees the service's own. So authorize a request before forwarding it.
    pub fn authorization(&self) -> Option<&HeaderValue> {
        self.authorization.as_ref()
    }

    /// Whether the ACLs allow the operation.
    pub fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.grant.authorizer.allows(&self.grant.principal, self.address, operation, resource)
    }

    /// Fails with 403 unless the ACLs allow the operation. The message names the missing permission.
    pub fn require(&self, operation: Operation, resource: Resource<'_>) -> Result<(), HttpError> {
        if self.may(operation, resource) {
            return Ok(());
        }
        let principal = self.principal();
        let operation = operation.name();
        let kind = resource.kind.name();
        Err(HttpError::new(403, format!("{principal} lacks the permission {operation} on {kind} '{}'", resource.name)))
    }
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Caller, HttpError> {
        authenticate(parts).await
    }
}

/// Verifies the request's credentials with the server's `Access`.
async fn authenticate(parts: &mut Parts) -> Result<Caller, HttpError> {
    // The server attaches the connection to each request, so this fails only for a request that has bypassed it.
    let connection = Connection::of(&parts.extensions)?;
    let access = &connection.server.access;
    let mut authorization = parts.headers.get(header::AUTHORIZATION).cloned();
    if let Some(value) = &mut authorization {
        // This hides the value from `Debug` output.
        value.set_sensitive(true);
    }
    // The TLS handshake has set `certificate` to the principal of the client's certificate, if there was one.
    let credentials = match (&authorization, connection.certificate.get()) {
        _ if !access.requires_authentication() => Credentials::Anonymous,
        (Some(value), _) => parse_authorization(value).ok_or_else(|| {
            HttpError::new(401, "the Authorization header is malformed: use the scheme Basic or Bearer")
        })?,
        (None, Some(principal)) => Credentials::Certificate(principal.clone()),
        (None, None) => Credentials::Anonymous,
    };
    // `access` rejects anonymous credentials if it requires authentication. The caller keeps the header, so that the
    // request can be forwarded to a peer.
    Ok(Caller { grant: access.authenticate(credentials).await?, address: connection.address, authorization })
}

/// `None` if the header is malformed, or its scheme is neither Basic nor Bearer.
fn parse_authorization(value: &HeaderValue) -> Option<Credentials> {
    let (scheme, rest) = value.to_str().ok()?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(Credentials::Bearer(rest.trim().to_owned()));
    }
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let text = String::from_utf8(STANDARD.decode(rest.trim()).ok()?).ok()?;
    let (user, password) = text.split_once(':')?;
    // A password is verified with SASL/PLAIN, which separates its fields with NUL. So neither field may contain one.
    (!text.contains('\0')).then(|| Credentials::Basic { user: user.to_owned(), password: password.to_owned() })
}
