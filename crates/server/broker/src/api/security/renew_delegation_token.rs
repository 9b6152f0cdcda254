//! RenewDelegationToken (39), versions 1–2: extends a token's validity, up to its maximum lifetime (KIP-48).
//!
//! Authorization: the token's owner and its renewers, who must have authenticated, and not with a delegation token.

use metadata::{Answer, Command};
use request_path::request::Context;
use types::ErrorCode;
use wire::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};

use super::tokens::change;

pub(crate) async fn handle(context: Context, request: RenewDelegationTokenRequest) -> RenewDelegationTokenResponse {
    // An error has the expiry time -1.
    let respond = |(code, expiry_timestamp_ms): (ErrorCode, i64)| RenewDelegationTokenResponse {
        error_code: code.code(),
        expiry_timestamp_ms,
        ..RenewDelegationTokenResponse::default()
    };
    // `change` finds the token by its HMAC. It fails if tokens are disabled, or if this connection may not make token
    // requests. The controller checks that the client is the owner or a renewer.
    let command = match change(&context, &request.hmac, request.renew_period_ms) {
        Ok(command) => command,
        Err(code) => return respond((code, -1)),
    };
    respond(match context.ask_controller(Command::RenewDelegationToken(command)).await {
        Ok(Answer::RenewDelegationToken(Ok(until_ms))) => (ErrorCode::None, until_ms),
        Ok(Answer::RenewDelegationToken(Err(refusal))) => (refusal.code, -1),
        // Only a bug can make the controller return the result of another command.
        Ok(_) => (ErrorCode::UnknownServerError, -1),
        // The controller has given no result, for example because it is not the active one.
        Err(code) => (code, -1),
    })
}
