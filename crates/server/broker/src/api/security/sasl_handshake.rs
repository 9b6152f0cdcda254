//! SaslHandshake (17), versions 0–1: the client chooses a mechanism (KIP-43).
//!
//! Behaviour: on an authenticated connection it starts a re-authentication (KIP-368), at most once a second. If the
//! mechanism is not enabled, the response lists those that are. It is sent after
//! `connection.failed.authentication.delay.ms`, and the connection is closed.
//! Version notes: after version 0, tokens have no request header; after version 1, they are sent in SaslAuthenticate.
//! Authorization: none.

use broker_state::authentication::Handshake;
use request_path::request::{Context, Outcome};
use types::{ErrorCode, Str};
use wire::{SaslHandshakeRequest, SaslHandshakeResponse};

pub(crate) async fn handle(context: Context, request: SaslHandshakeRequest) -> Outcome<SaslHandshakeResponse> {
    let session = &context.session;
    let now = context.node.clock.monotonic();
    // `shake_hands` checks the mechanism against the listener's settings, and on success starts the SASL exchange on
    // this connection.
    let handshake =
        session.authentication().shake_hands(session.security(), &request.mechanism, context.version(), now);
    let names = session.security().mechanism_names();
    match handshake {
        Handshake::Agreed => Outcome::Respond(to_response(ErrorCode::None, names)),
        // The listener has no SASL, or the last authentication is too recent. The connection stays open.
        Handshake::NotNow => Outcome::Respond(to_response(ErrorCode::IllegalSaslState, Vec::new())),
        // The handshake has arrived during an exchange. `RespondLast` closes the connection after the response.
        Handshake::OutOfPlace => Outcome::RespondLast(to_response(ErrorCode::IllegalSaslState, Vec::new())),
        Handshake::Unsupported => {
            // This counts the failure in the metrics, and logs it.
            super::sasl_authenticate::note_failure(&context.node, session, "the mechanism is not enabled");
            tasks::sleep(session.security().failure_delay).await;
            Outcome::RespondLast(to_response(ErrorCode::UnsupportedSaslMechanism, names))
        }
    }
}

fn to_response(code: ErrorCode, mechanisms: Vec<Str>) -> SaslHandshakeResponse {
    SaslHandshakeResponse { error_code: code.code(), mechanisms }
}
