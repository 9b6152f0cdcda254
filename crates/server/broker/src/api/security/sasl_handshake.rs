//! SaslHandshake (17), versions 0–1: the client chooses a mechanism (KIP-43).
//!
//! Behaviour: on an open connection it begins a new authentication (KIP-368), at most once a second. A mechanism that is not enabled
//! is answered with those that are, after `connection.failed.authentication.delay.ms`, and the connection ends.
//! Version notes: after 0 tokens come without headers; after 1 in SaslAuthenticate. Authorization: none.

use broker_state::authentication::Handshake;
use request_path::request::{Context, Outcome};
use types::{ErrorCode, Str};
use wire::{SaslHandshakeRequest, SaslHandshakeResponse};

pub(crate) async fn handle(context: Context, request: SaslHandshakeRequest) -> Outcome<SaslHandshakeResponse> {
    let session = &context.session;
    let now = context.node.clock.monotonic();
    let handshake =
        session.authentication().shake_hands(session.security(), &request.mechanism, context.version(), now);
    let names = session.security().mechanism_names();
    match handshake {
        Handshake::Agreed => Outcome::Respond(told(ErrorCode::None, names)),
        Handshake::NotNow => Outcome::Respond(told(ErrorCode::IllegalSaslState, Vec::new())),
        Handshake::OutOfPlace => Outcome::RespondLast(told(ErrorCode::IllegalSaslState, Vec::new())),
        Handshake::Unsupported => {
            super::sasl_authenticate::note_failure(&context.node, session, "the mechanism is not enabled");
            tasks::sleep(session.security().failure_delay).await;
            Outcome::RespondLast(told(ErrorCode::UnsupportedSaslMechanism, names))
        }
    }
}

fn told(code: ErrorCode, mechanisms: Vec<Str>) -> SaslHandshakeResponse {
    SaslHandshakeResponse { error_code: code.code(), mechanisms }
}
