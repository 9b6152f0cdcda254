//! ExpireDelegationToken (40), versions 1–2: expires a token after a period, or at once if the period is negative
//! (KIP-48).
//!
//! Authorization: the token's owner and its renewers, who must have authenticated, and not with a delegation token.
//! Alter on the cluster also allows expiring any token at once.

use metadata::{Answer, Command};
use request_path::request::Context;
use types::ErrorCode;
use wire::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};

use super::tokens::change;

pub(crate) async fn handle(context: Context, request: ExpireDelegationTokenRequest) -> ExpireDelegationTokenResponse {
    // An error has the expiry time -1.
    let respond = |(code, expiry_timestamp_ms): (ErrorCode, i64)| ExpireDelegationTokenResponse {
        error_code: code.code(),
        expiry_timestamp_ms,
        ..ExpireDelegationTokenResponse::default()
    };
    // `change` checks how the client has authenticated, finds the token by its HMAC, and builds the controller's
    // command. The controller checks that the command's `requester` is the token's owner or one of its renewers.
    let mut command = match change(&context, &request.hmac, request.expiry_time_period_ms) {
        Ok(command) => command,
        Err(code) => return respond((code, -1)),
    };

    // An administrator, who has Alter on the cluster, expires any token at once, in the name of its owner. Otherwise
    // the tokens of a deleted user could never be revoked. This does not apply to a period, which could also extend a
    // token. `token.0` is the token's metadata record.
    if command.period_ms < 0
        && context.is_administrator()
        && let Some(token) = context.node.cluster.image().delegation_tokens().get(&command.token_id)
    {
        command.requester = token.0.owner.clone();
    }

    respond(match context.ask_controller(Command::ExpireDelegationToken(command)).await {
        Ok(Answer::ExpireDelegationToken(Ok(until_ms))) => (ErrorCode::None, until_ms),
        Ok(Answer::ExpireDelegationToken(Err(refusal))) => (refusal.code, -1),
        // Only a bug can make the controller return the result of another command.
        Ok(_) => (ErrorCode::UnknownServerError, -1),
        Err(code) => (code, -1),
    })
}
