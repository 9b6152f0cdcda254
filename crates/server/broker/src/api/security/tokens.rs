//! The checks that the delegation token APIs share: which clients may call them, and which token a request refers to.

use config::SecurityProtocol;
use metadata::controller::ChangeDelegationToken;
use request_path::request::Context;
use security::Principal;
use types::ErrorCode;

/// The first version whose responses name the requester of a token (KIP-373).
pub(super) const REQUESTER_SINCE: i16 = 3;

/// Returns true if the client has authenticated, and not with a delegation token. If tokens could create tokens, access
/// would never expire.
pub(crate) fn allows_token_requests(context: &Context) -> bool {
    let is_anonymous = context.principal().is_none_or(|principal| *principal == Principal::anonymous());
    if context.is_forwarded() {
        // A broker has forwarded the request to this controller in an Envelope, so the session is that broker's. It has
        // already checked the protocol of the client's listener, and has passed on the principal and the token flag.
        return !is_anonymous && !context.is_by_token();
    }
    match context.session.security().protocol {
        SecurityProtocol::Plaintext => false,
        // A TLS client has authenticated only if it has presented a certificate.
        SecurityProtocol::Ssl => !is_anonymous,
        SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl => !context.session.authentication().is_by_token(),
    }
}

/// [`allows_token_requests`] for the table of APIs, which also passes the request.
pub(crate) fn is_admitted<R>(context: &Context, _: &R) -> bool {
    allows_token_requests(context)
}

/// Builds the controller's command for the token with this HMAC.
pub(super) fn change(context: &Context, hmac: &[u8], period_ms: i64) -> Result<ChangeDelegationToken, ErrorCode> {
    if !allows_token_requests(context) {
        return Err(ErrorCode::DelegationTokenRequestNotAllowed);
    }
    if !context.node.tokens.are_enabled() {
        return Err(ErrorCode::DelegationTokenAuthDisabled);
    }
    let requester = context.principal().map(ToString::to_string).unwrap_or_default().into();
    let token_id = context.node.tokens.find(hmac).ok_or(ErrorCode::DelegationTokenNotFound)?;
    Ok(ChangeDelegationToken { token_id, requester, period_ms })
}
