//! CreateDelegationToken (38), versions 1–3: creates a token with which others can act for a user (KIP-48).
//!
//! Behaviour: the client must have authenticated, and not with a delegation token. Version notes: 3 tokens for another
//! user (KIP-373).
//! Authorization: CreateTokens on the user, if the owner is another user.

use bytes::Bytes;
use metadata::controller::CreateDelegationToken;
use metadata::{Answer, Command};
use request_path::request::Context;
use security::{Operation, Principal, Resource, ResourceType};
use types::{ErrorCode, Str, Uuid};
use wire::{CreateDelegationTokenRequest, CreateDelegationTokenResponse};

use super::tokens::{REQUESTER_SINCE, allows_token_requests};

/// The only kind of principal that may renew a token.
const USER: &str = "User";

/// Whether this client may create the token. It must have authenticated, and not with a delegation token. A token has
/// no groups, so a principal that is a member of a group cannot create one for itself: it could use that to escape the
/// group's denials.
pub(crate) fn is_admitted(context: &Context, request: &CreateDelegationTokenRequest) -> bool {
    let is_owner = |requester: &Principal| named_owner(request).is_none_or(|owner| owner == *requester);
    allows_token_requests(context)
        && !context.principal().is_some_and(|principal| !principal.groups().is_empty() && is_owner(principal))
}

/// The owner that the request names; `None` means that the requester is the owner.
fn named_owner(request: &CreateDelegationTokenRequest) -> Option<Principal> {
    let name = request.owner_principal_name.as_deref().filter(|name| !name.is_empty())?;
    Some(Principal::new(request.owner_principal_type.as_deref().unwrap_or_default(), name))
}

/// Authorizes the request, generates the token's id and HMAC, and has this node's controller store the token.
pub(crate) async fn handle(context: Context, request: CreateDelegationTokenRequest) -> CreateDelegationTokenResponse {
    let requester = context.principal().cloned().unwrap_or_else(Principal::anonymous);
    let owner = named_owner(&request).unwrap_or_else(|| requester.clone());
    // Responses before version 3 have no requester.
    let shown_requester = (context.version() >= REQUESTER_SINCE).then_some(&requester);
    // A response without a token, whose times are -1. A success fills in the rest.
    let respond = |code: ErrorCode| CreateDelegationTokenResponse {
        error_code: code.code(),
        principal_type: owner.kind().into(),
        principal_name: owner.name().into(),
        token_requester_principal_type: shown_requester.map(Principal::kind).unwrap_or_default().into(),
        token_requester_principal_name: shown_requester.map(Principal::name).unwrap_or_default().into(),
        issue_timestamp_ms: -1,
        expiry_timestamp_ms: -1,
        max_timestamp_ms: -1,
        ..CreateDelegationTokenResponse::default()
    };

    let owner_name = owner.to_string();
    let user = Resource { kind: ResourceType::User, name: &owner_name };
    if !is_admitted(&context, &request) {
        return respond(ErrorCode::DelegationTokenRequestNotAllowed);
    }
    if owner != requester && !context.allows(Operation::CreateTokens, user) {
        return respond(ErrorCode::DelegationTokenAuthorizationFailed);
    }
    if request.renewers.iter().any(|renewer| renewer.principal_type != USER) {
        return respond(ErrorCode::InvalidPrincipalType);
    }

    let token_id = Str::from(Uuid::from_bytes(context.node.random.next_16()).to_string());
    // The HMAC is the token's password. It cannot be computed on a node without the secret key for tokens.
    let Some(hmac) = context.node.tokens.hmac(&token_id) else {
        return respond(ErrorCode::DelegationTokenAuthDisabled);
    };
    let command = CreateDelegationToken {
        token_id: token_id.clone(),
        owner: owner_name.as_str().into(),
        requester: requester.to_string().into(),
        renewers: request.renewers.iter().map(|renewer| format!("{USER}:{}", renewer.principal_name).into()).collect(),
        max_lifetime_ms: request.max_lifetime_ms,
    };

    match context.ask_controller(Command::CreateDelegationToken(command)).await {
        Ok(Answer::CreateDelegationToken(Ok(times))) => CreateDelegationTokenResponse {
            issue_timestamp_ms: times.issued_ms,
            expiry_timestamp_ms: times.expires_ms,
            max_timestamp_ms: times.last_ms,
            token_id,
            hmac: Bytes::from(hmac),
            ..respond(ErrorCode::None)
        },
        Ok(Answer::CreateDelegationToken(Err(refusal))) => respond(refusal.code),
        // Only a bug can make the controller return the result of another command.
        Ok(_) => respond(ErrorCode::UnknownServerError),
        Err(code) => respond(code),
    }
}
