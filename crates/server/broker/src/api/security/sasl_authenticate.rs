//! SaslAuthenticate (36), versions 0–2: a token of the mechanism, and the answer to it (KIP-152, KIP-368).
//!
//! Behaviour: a failure is answered after `connection.failed.authentication.delay.ms`, and the connection ends. The client hears
//! why only where that gives nothing away. OAUTHBEARER has words of its own for that (RFC 7628 §3.2.2), which count as an answer; the failure
//! follows when the client has taken note. Version notes: 1+ how long the session lasts (`connections.max.reauth.ms`).
//! A broker that lacks the keys to judge a token closes the connection without a response, because clients give up at any error code.
//! Authorization: none.

use std::sync::Arc;
use std::time::Duration;

use broker_state::authentication::{Bearer, Heard, TokenOwner};
use broker_state::node::Node;
use bytes::Bytes;
use metadata::ClusterImage;
use metadata::image::ScramKey;
use net::{Answer, Reply, Segment};
use observe::RateLimitedLog;
use request_path::request::Session;
use request_path::request::{Context, NodeRef, Outcome};
use security::Principal;
use security::jwt::TokenError;
use security::sasl::{ScramCredential, ScramHash, ScramName};
use types::{ErrorCode, Str};
use wire::{SaslAuthenticateRequest, SaslAuthenticateResponse};

/// Among so many credentials one is looked for whose form that of a user who does not exist can have: anybody can ask for this.
const LOOKED_AT: usize = 1_000;

pub(crate) async fn handle(context: Context, request: SaslAuthenticateRequest) -> Outcome<SaslAuthenticateResponse> {
    let session = &context.session;
    session.security().prepare_for(&request.auth_bytes).await;
    session.authentication().verify_ticket(session.security(), &request.auth_bytes).await;
    let now = context.node.clock.monotonic();
    match hear(&context.node, session, &request.auth_bytes, now, context.version() > 0) {
        Heard::Challenge(token) | Heard::RefusedByMechanism { token, .. } => Outcome::Respond(answer(token, None)),
        Heard::Done { token, lifetime } => {
            let mut response = answer(token, lifetime);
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
        Heard::NotNow => Outcome::Respond(refusal(
            ErrorCode::IllegalSaslState,
            "SaslAuthenticate request received after successful authentication".into(),
        )),
        Heard::OutOfPlace => Outcome::Close,
        Heard::Retry { .. } => {
            tasks::sleep(session.security().failure_delay).await;
            Outcome::Close
        }
        Heard::Refused { told, .. } => {
            tasks::sleep(session.security().failure_delay).await;
            Outcome::RespondLast(refusal(ErrorCode::SaslAuthenticationFailed, told.into()))
        }
    }
}

/// A token without header, as it follows SaslHandshake 0: its answer is a token too, and there is no word for a failure.
pub(crate) fn bare_token(node: NodeRef, session: Arc<Session>, token: Bytes, now: Duration) -> Reply {
    Box::pin(async move {
        session.authentication().verify_ticket(session.security(), &token).await;
        match hear(&node, &session, &token, now, false) {
            // GSSAPI ends without a last token, and its clients would read an empty one as their next response.
            Heard::Done { .. } if session.authentication().uses_gssapi() => Answer::Nothing,
            Heard::Challenge(token) | Heard::RefusedByMechanism { token, .. } | Heard::Done { token, .. } => {
                let mut frame = Vec::with_capacity(4 + token.len());
                frame.extend_from_slice(&(token.len() as u32).to_be_bytes());
                frame.extend_from_slice(&token);
                Answer::Send([Segment::Bytes(frame.into())].into())
            }
            Heard::Refused { .. } | Heard::Retry { .. } => {
                tasks::sleep(session.security().failure_delay).await;
                Answer::Close
            }
            Heard::OutOfPlace | Heard::NotNow => Answer::Close,
        }
    })
}

/// Gives a token to the connection's exchange, and counts how it ends. `can_renew`: the client knows how to go on when its session ends.
fn hear(node: &Node, session: &Session, bytes: &[u8], now: Duration, can_renew: bool) -> Heard {
    let image = node.cluster.image();
    let token = |id: &str| {
        let record = &image.delegation_tokens().get(id)?.0;
        let left_ms = record.expiration_timestamp.checked_sub(node.clock.now_ms()).filter(|left| *left > 0)?;
        Some((record, Duration::from_millis(left_ms as u64)))
    };
    let owner = |id: &str| {
        let (record, valid_for) = token(id)?;
        Some(TokenOwner { principal: Principal::parse(&record.owner).ok()?, valid_for })
    };
    let credential = |hash: ScramHash, name: ScramName<'_>| {
        let user = match name {
            ScramName::User(user) => user,
            ScramName::Token(id) => return token(id).and_then(|_| node.tokens.credential(hash, id)),
        };
        // Made for everybody: it must not show in the time that the answer takes who exists.
        let nobody = of_nobody(node, &image, hash, user);
        let key = ScramKey { user: user.into(), mechanism: hash.code() };
        let Some(record) = image.scram_credentials().get(&key).map(|known| &known.0) else { return Some(nobody) };
        Some(ScramCredential {
            salt: record.salt.to_vec(),
            stored_key: record.stored_key.to_vec(),
            server_key: record.server_key.to_vec(),
            iterations: u32::try_from(record.iterations).unwrap_or(0),
        })
    };
    let is_renewal = session.authentication().principal().is_some();
    let mut groups = None;
    let mut is_undecided = false;
    let judge = |token: &str| {
        // An outage of the provider must not close a connection, so old keys still serve for re-authentication.
        if !is_renewal && session.security().bearer().is_some_and(Bearer::has_stale_keys) {
            is_undecided = true;
            return Err(TokenError::StaleKeys);
        }
        is_undecided = session.security().bearer().is_some_and(|bearer| bearer.lacks_key_for(token));
        let accepted = session.security().judge(token, node.clock.now_ms())?;
        if let Some(claim) = &node.authorization.groups_claim {
            groups = Some(claim.groups_of(token)?);
            node.authorization.claim_usage.record(claim, token);
        }
        Ok(accepted)
    };
    let heard = match session.authentication().hear(session.security(), bytes, now, credential, owner, judge) {
        Heard::RefusedByMechanism { reason, .. } if is_undecided => {
            Heard::Retry { reason: format!("{reason}; the signing keys cannot be loaded, so the client may retry") }
        }
        heard => heard,
    };
    match &heard {
        Heard::Done { .. } => {
            if let Some(groups) = &groups {
                session.set_groups(groups);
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
        Heard::Refused { reason: None, .. } | Heard::Challenge(_) | Heard::OutOfPlace | Heard::NotNow => {}
    }
    heard
}

/// What a user seems to have that does not exist. It is like what the first user has, and the same after a restart.
fn of_nobody(node: &Node, image: &ClusterImage, hash: ScramHash, user: &str) -> ScramCredential {
    let known = image.scram_credentials().iter().take(LOOKED_AT).find(|(key, _)| key.mechanism == hash.code());
    let like = known.map(|(_, known)| (&known.0.salt[..], u32::try_from(known.0.iterations).unwrap_or(0)));
    // All brokers use the same secret. Otherwise two of them would return different salts for unknown users only.
    let secret =
        image.brokers().values().find_map(|broker| broker.log_dirs.first().copied()).unwrap_or(node.directory_id);
    ScramCredential::of_nobody(hash, user, &secret.to_bytes(), like)
}

/// An authentication has failed.
pub(crate) fn note_failure(node: &Node, session: &Session, reason: &str) {
    node.metrics.logins.failed(session.authentication().principal().is_some());
    static LINE: RateLimitedLog = RateLimitedLog::new();
    LINE.log(node.clock.monotonic(), |left_out| {
        let (connection, listener) = (session.id(), session.listener());
        tracing::info!(connection, peer = %session.host(), listener, reason, left_out, "failed authentication");
    });
}

fn answer(token: Vec<u8>, lifetime: Option<Duration>) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        auth_bytes: Bytes::from(token),
        session_lifetime_ms: lifetime.map_or(0, |lifetime| lifetime.as_millis() as i64),
        ..SaslAuthenticateResponse::default()
    }
}

fn refusal(code: ErrorCode, message: Str) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        error_code: code.code(),
        error_message: Some(message),
        ..SaslAuthenticateResponse::default()
    }
}
