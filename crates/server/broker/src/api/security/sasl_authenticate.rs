//! SaslAuthenticate (36), versions 0–2: exchanges the tokens of a SASL mechanism (KIP-152, KIP-368).
//!
//! Behaviour: a failure is reported after `connection.failed.authentication.delay.ms`, and the connection is closed.
//! The client gets the reason only if that reveals nothing. OAUTHBEARER first sends its own error message as a
//! challenge (RFC 7628 §3.2.2), and the failure follows the client's acknowledgement. Version notes: 1+ the session
//! lifetime (`connections.max.reauth.ms`). A broker that lacks the keys to validate a token closes the connection
//! without a response, because clients give up at any error code.
//! Authorization: none.

use std::sync::Arc;
use std::time::Duration;

use broker_state::activity::Connected;
use broker_state::authentication::{Bearer, Heard, TokenOwner};
use broker_state::node::Node;
use bytes::Bytes;
use metadata::ClusterImage;
use metadata::image::ScramKey;
use net::{Answer, Reply, ResponsePart};
use observe::RateLimitedLog;
use request_path::request::Session;
use request_path::request::{Context, NodeRef, Outcome};
use security::Principal;
use security::jwt::TokenError;
use security::sasl::{ScramCredential, ScramHash, ScramName, ScramPasswords};
use types::{ErrorCode, Str};
use wire::{SaslAuthenticateRequest, SaslAuthenticateResponse};

/// An unknown user gets a decoy, a made-up credential that resembles a stored one. At most this many credentials are
/// searched for that model, because unauthenticated clients can trigger the search.
const MAX_SEARCHED_CREDENTIALS: usize = 1_000;

pub(crate) async fn handle(context: Context, request: SaslAuthenticateRequest) -> Outcome<SaslAuthenticateResponse> {
    let session = &context.session;
    // The exchange itself cannot wait, so the slow steps come first: refreshing the signing keys for an OAUTHBEARER
    // token, and verifying a Kerberos ticket.
    session.security().prepare_for(&request.auth_bytes).await;
    session.authentication().verify_ticket(session.security(), &request.auth_bytes).await;

    let now = context.node.clock.monotonic();
    // Version 0 has no session lifetime, so its clients do not know when to re-authenticate.
    let can_renew = context.version() > 0;
    match process_token(&context.node, session, &request.auth_bytes, now, can_renew) {
        // With `RefusedByMechanism`, the token is the mechanism's error message, which the client acknowledges before
        // it gets the failure.
        Heard::Challenge(token) | Heard::RefusedByMechanism { token, .. } => Outcome::Respond(answer(token, None)),
        Heard::Done { token, lifetime } => {
            let mut response = answer(token, lifetime);
            // `member` is the principal with the groups from its token, if it has any.
            let member = session.member();
            let principal = member.as_deref().or(session.authentication().principal());
            // A service or tool can request its principal, so that it need not derive it from a token.
            if request.wants_principal()
                && let Some(principal) = principal
            {
                response.set_principal(principal.to_string());
                if !principal.groups().is_empty() {
                    response.set_principal_groups(principal.encode_groups());
                }
            }
            Outcome::Respond(response)
        }
        Heard::NotNow => Outcome::Respond(error_response(
            ErrorCode::IllegalSaslState,
            "SaslAuthenticate request received after successful authentication".into(),
        )),
        // No exchange is in progress.
        Heard::OutOfPlace => Outcome::Close,
        // The token could not be validated. Closing without a response makes the client try again.
        Heard::Retry { .. } => {
            tasks::sleep(session.security().failure_delay).await;
            Outcome::Close
        }
        // `told` is the message for the client. `RespondLast` closes the connection after the response.
        Heard::Refused { told, .. } => {
            tasks::sleep(session.security().failure_delay).await;
            Outcome::RespondLast(error_response(ErrorCode::SaslAuthenticationFailed, told.into()))
        }
    }
}

/// Handles a token without a request header, as sent after SaslHandshake 0. The response is a bare token too, so it
/// cannot report a failure.
pub(crate) fn bare_token(node: NodeRef, session: Arc<Session>, token: Bytes, now: Duration) -> Reply {
    Box::pin(async move {
        session.security().prepare_for(&token).await;
        session.authentication().verify_ticket(session.security(), &token).await;
        // Bare tokens cannot carry a session lifetime, so the client does not know when to re-authenticate.
        let can_renew = false;
        match process_token(&node, &session, &token, now, can_renew) {
            // GSSAPI ends without a last token, and its clients would read an empty one as their next response.
            Heard::Done { .. } if session.authentication().uses_gssapi() => Answer::Nothing,
            Heard::Challenge(token) | Heard::RefusedByMechanism { token, .. } | Heard::Done { token, .. } => {
                // The frame is only a 4-byte length and the token.
                let mut frame = Vec::with_capacity(4 + token.len());
                frame.extend_from_slice(&(token.len() as u32).to_be_bytes());
                frame.extend_from_slice(&token);
                Answer::Send([ResponsePart::Bytes(frame.into())].into())
            }
            Heard::Refused { .. } | Heard::Retry { .. } => {
                tasks::sleep(session.security().failure_delay).await;
                Answer::Close
            }
            Heard::OutOfPlace | Heard::NotNow => Answer::Close,
        }
    })
}

/// Passes a SASL message (`bytes`) to the connection's exchange, records the result in the metrics and the log, and
/// returns it. `can_renew` means that the client can re-authenticate when its session expires, and affects only the
/// metrics.
fn process_token(node: &Node, session: &Session, bytes: &[u8], now: Duration, can_renew: bool) -> Heard {
    let image = node.cluster.image();
    // The exchange calls `owner`, `passwords` and `judge` for what it needs from the node. `token` returns the metadata
    // record (`.0`) of an unexpired delegation token, with its remaining lifetime.
    let token = |id: &str| {
        let record = &image.delegation_tokens().get(id)?.0;
        let left_ms = record.expiration_timestamp.checked_sub(node.clock.now_ms()).filter(|left| *left > 0)?;
        Some((record, Duration::from_millis(left_ms as u64)))
    };
    // A client that authenticates with a delegation token acts as the token's owner.
    let owner = |id: &str| {
        let (record, valid_for) = token(id)?;
        Some(TokenOwner { principal: Principal::parse(&record.owner).ok()?, valid_for })
    };

    // The SCRAM credentials of a user or a delegation token. An unknown user gets a decoy, a made-up credential with
    // which the exchange fails only at the password. An unknown or expired token gives `None`.
    let passwords = |hash: ScramHash, name: ScramName<'_>| {
        let user = match name {
            ScramName::User(user) => user,
            ScramName::Token(id) => {
                return token(id).and_then(|_| node.tokens.credential(hash, id)).map(ScramPasswords::from);
            }
        };
        // Compute the decoy for every user, so that the response time does not reveal which users exist.
        let decoy = decoy_credential(node, &image, hash, user);
        let key = ScramKey { user: user.into(), mechanism: hash.code() };
        let Some(stored) = image.scram_credentials().get(&key) else { return Some(ScramPasswords::from(decoy)) };
        // A change of the password can keep the previous one valid for a time, which is called a rotation.
        let old = stored.valid_old(node.clock.now_ms()).map(|old| old.credential);
        Some(ScramPasswords { current: stored.current(), old })
    };

    // A connection that has a principal already is re-authenticating.
    let is_renewal = session.authentication().principal().is_some();
    let mut groups = None;
    // True if a rejection may be caused by missing signing keys and not by the token.
    let mut is_undecided = false;
    // Validates an OAUTHBEARER token, and extracts the principal's groups if a claim is configured for them.
    let judge = |token: &str| {
        // The identity provider's signing keys are stale after `oauth.jwks.expiry.seconds` without a refresh. An outage
        // of the provider must not close a connection, so they still serve for re-authentication.
        if !is_renewal && session.security().bearer().is_some_and(Bearer::has_stale_keys) {
            is_undecided = true;
            return Err(TokenError::StaleKeys);
        }
        is_undecided = session.security().bearer().is_some_and(|bearer| bearer.lacks_key_for(token));
        let accepted = session.security().judge(token, node.clock.now_ms())?;
        if let Some(claim) = &node.authorization.groups_claim {
            groups = Some(claim.groups_of(token)?);
            // The node tracks whether the tokens that it accepts have this claim at all.
            node.authorization.claim_usage.record(claim, token);
        }
        Ok(accepted)
    };

    // `hear` advances the exchange by this one message. `RefusedByMechanism` is OAUTHBEARER's rejection of a token.
    // `Retry` closes the connection without an error code instead, because clients give up at any such code.
    let heard = match session.authentication().hear(session.security(), bytes, now, passwords, owner, judge) {
        Heard::RefusedByMechanism { reason, .. } if is_undecided => {
            Heard::Retry { reason: format!("{reason}; the signing keys cannot be loaded, so the client may retry") }
        }
        // The exchange has read the credential in an earlier message. The publisher has closed only the connections
        // that were open when it applied the deletion.
        Heard::Done { .. } if session.has_lost_credential(&node.cluster.newest_image()) => {
            session.authentication().reject_deleted()
        }
        heard => heard,
    };

    match &heard {
        Heard::Done { .. } => {
            if let Some(groups) = &groups {
                session.set_groups(groups);
            }
            // After SCRAM, `password` identifies the password that matched. During a rotation, the broker tracks which
            // clients still use the old one.
            if let Some(password) = session.authentication().password() {
                node.activity.old_password_logins.record(password, now, || session.client());
            }
            node.metrics.logins.succeeded(is_renewal, can_renew);
            if let Some(principal) = session.authentication().principal() {
                tracing::debug!(connection = session.id(), %principal, "authenticated");
            }
        }
        Heard::Refused { reason: Some(reason), .. }
        | Heard::RefusedByMechanism { reason, .. }
        | Heard::Retry { reason } => {
            note_failure(node, session, reason);
        }
        // A rejection without a reason follows an earlier one that was logged. `Challenge` continues the exchange, and
        // the other two mean that none is in progress.
        Heard::Refused { reason: None, .. } | Heard::Challenge(_) | Heard::OutOfPlace | Heard::NotNow => {}
    }

    heard
}

/// Returns the decoy credential of an unknown user. It resembles the first user's credential, and stays the same across
/// restarts.
fn decoy_credential(node: &Node, image: &ClusterImage, hash: ScramHash, user: &str) -> ScramCredential {
    let known =
        image.scram_credentials().iter().take(MAX_SEARCHED_CREDENTIALS).find(|(key, _)| key.mechanism == hash.code());
    // The decoy copies the form of this salt and this number of iterations.
    let model = known.map(|(_, known)| (&known.0.salt[..], u32::try_from(known.0.iterations).unwrap_or(0)));
    // The secret is the id of the first registered log directory, so that all brokers use the same one. Otherwise two
    // of them would return different salts for unknown users only.
    let secret =
        image.brokers().values().find_map(|broker| broker.log_dirs.first().copied()).unwrap_or(node.directory_id);
    ScramCredential::of_nobody(hash, user, &secret.to_bytes(), model)
}

/// Records a failed authentication.
pub(crate) fn note_failure(node: &Node, session: &Session, reason: &str) {
    // The flag says whether it was a re-authentication.
    node.metrics.logins.failed(session.authentication().principal().is_some());
    static LINE: RateLimitedLog = RateLimitedLog::new();
    // `left_out` is the number of lines that the rate limit has suppressed.
    LINE.log(node.clock.monotonic(), |left_out| {
        let connection = session.id();
        let listener = session.listener();
        tracing::info!(connection, peer = %session.host(), listener, reason, left_out, "failed authentication");
    });
}

/// A successful response with the next token. A session lifetime of 0 means that there is no limit.
fn answer(token: Vec<u8>, lifetime: Option<Duration>) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        auth_bytes: Bytes::from(token),
        session_lifetime_ms: lifetime.map_or(0, |lifetime| lifetime.as_millis() as i64),
        ..SaslAuthenticateResponse::default()
    }
}

fn error_response(code: ErrorCode, message: Str) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        error_code: code.code(),
        error_message: Some(message),
        ..SaslAuthenticateResponse::default()
    }
}
