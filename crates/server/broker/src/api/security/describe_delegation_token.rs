//! DescribeDelegationToken (41), versions 1–3: tokens with their secrets (KIP-48).
//!
//! Behaviour: null owners mean all, an empty list means none. Version notes: 3+ the requester of each token (KIP-373).
//! Authorization: a principal sees the tokens that it owns, has requested or may renew. Other tokens need Describe on
//! the token, or DescribeTokens on its owner.

use std::collections::HashSet;

use bytes::Bytes;
use internal_records::DelegationTokenRecord;
use request_path::request::Context;
use security::{Operation, Principal, Resource, ResourceType};
use types::{ErrorCode, Str};
use wire::describe_delegation_token_response::{Renewer, Token};
use wire::{DescribeDelegationTokenRequest, DescribeDelegationTokenResponse};

use super::tokens::{REQUESTER_SINCE, allows_token_requests};

pub(crate) async fn handle(
    context: Context,
    request: DescribeDelegationTokenRequest,
) -> DescribeDelegationTokenResponse {
    let respond = |code: ErrorCode, tokens| DescribeDelegationTokenResponse {
        error_code: code.code(),
        tokens,
        ..DescribeDelegationTokenResponse::default()
    };
    // The client must have authenticated, and not with a delegation token.
    if !allows_token_requests(&context) {
        return respond(ErrorCode::DelegationTokenRequestNotAllowed, Vec::new());
    }
    // Tokens are enabled if `delegation.token.secret.key` is set.
    if !context.node.tokens.are_enabled() {
        return respond(ErrorCode::DelegationTokenAuthDisabled, Vec::new());
    }

    let owners = request.owners.map(|owners| {
        let owners = owners.into_iter();
        owners.map(|owner| format!("{}:{}", owner.principal_type, owner.principal_name)).collect::<HashSet<String>>()
    });

    let image = context.node.cluster.image();
    // The metadata image keeps each token as a wrapper around its `DelegationTokenRecord`.
    let records = image.delegation_tokens().values().map(|token| &token.0);
    // A named principal also matches the tokens that it has requested or may renew.
    let asked = records
        .filter(|record| owners.as_ref().is_none_or(|owners| holders(record).any(|holder| owners.contains(holder))));
    let seen = asked.filter(|record| may_see(&context, record));
    respond(ErrorCode::None, seen.map(|record| token(&context, record)).collect())
}

/// The token's owner, its requester and its renewers, each as `TYPE:NAME`.
fn holders(record: &DelegationTokenRecord) -> impl Iterator<Item = &str> {
    [&record.owner, &record.requester].into_iter().chain(&record.renewers).map(|principal| principal.as_str())
}

fn may_see(context: &Context, record: &DelegationTokenRecord) -> bool {
    let own = context.principal().map(ToString::to_string).unwrap_or_default();
    let token = Resource { kind: ResourceType::DelegationToken, name: &record.token_id };
    let owner = Resource { kind: ResourceType::User, name: &record.owner };
    holders(record).any(|holder| holder == own)
        || context.would_allow(Operation::Describe, token)
        || context.would_allow(Operation::DescribeTokens, owner)
}

/// Converts a stored token for the response. Its HMAC is not stored, and is computed from the token's id.
fn token(context: &Context, record: &DelegationTokenRecord) -> Token {
    // Splits a principal into its type and its name.
    let parts = |text: &Str| match Principal::parse(text) {
        Ok(principal) => (Str::from(principal.kind()), Str::from(principal.name())),
        Err(_) => (Str::EMPTY, text.clone()),
    };
    let (principal_type, principal_name) = parts(&record.owner);
    // Older versions have no such field.
    let tells_requester = context.version() >= REQUESTER_SINCE;
    let requester = if tells_requester { parts(&record.requester) } else { Default::default() };
    let (token_requester_principal_type, token_requester_principal_name) = requester;
    let renewers = record.renewers.iter().map(|renewer| {
        let (principal_type, principal_name) = parts(renewer);
        Renewer { principal_type, principal_name, ..Renewer::default() }
    });
    // `hmac` returns `None` only if tokens are disabled, which `handle` has ruled out.
    Token {
        principal_type,
        principal_name,
        token_requester_principal_type,
        token_requester_principal_name,
        issue_timestamp: record.issue_timestamp,
        expiry_timestamp: record.expiration_timestamp,
        max_timestamp: record.max_timestamp,
        token_id: record.token_id.clone(),
        hmac: Bytes::from(context.node.tokens.hmac(&record.token_id).unwrap_or_default()),
        renewers: renewers.collect(),
        ..Token::default()
    }
}
