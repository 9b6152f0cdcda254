//! RenewDelegationToken (39), versions 1–2: a token is valid for longer, until its last day at most (KIP-48).
//!
//! Authorization: the token's owner and its renewers, who have shown who they are, and not by a token.

use metadata::{Answer, Command};
use request_path::request::Context;
use types::ErrorCode;
use wire::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};

use super::tokens::change;

pub(crate) async fn handle(context: Context, request: RenewDelegationTokenRequest) -> RenewDelegationTokenResponse {
    let told = |(code, expiry_timestamp_ms): (ErrorCode, i64)| RenewDelegationTokenResponse {
        error_code: code.code(),
        expiry_timestamp_ms,
        ..RenewDelegationTokenResponse::default()
    };
    let command = match change(&context, &request.hmac, request.renew_period_ms) {
        Ok(command) => command,
        Err(code) => return told((code, -1)),
    };
    told(match context.ask_controller(Command::RenewDelegationToken(command)).await {
        Ok(Answer::RenewDelegationToken(Ok(until_ms))) => (ErrorCode::None, until_ms),
        Ok(Answer::RenewDelegationToken(Err(refusal))) => (refusal.code, -1),
        Ok(_) => (ErrorCode::UnknownServerError, -1),
        Err(code) => (code, -1),
    })
}
