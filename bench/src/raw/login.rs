//! SASL/PLAIN authentication: the server's settings and the client's requests.

use security::sasl::plain_token;
use types::ErrorCode;
use wire::{SaslAuthenticateRequest, SaslHandshakeRequest};

use super::connection::Connection;
use crate::failure::Failure;

/// The SASL listener.
pub const LISTENER: &str = "SASL_PLAINTEXT";
/// Settings for it.
pub const SETTINGS: &str = "sasl.enabled.mechanisms=PLAIN\n\
    listener.name.sasl_plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \
    required user_bench=\"bench-secret\";\n";

const USER: &str = "bench";
const PASSWORD: &str = "bench-secret";

const HANDSHAKE_VERSION: i16 = 1;
const AUTHENTICATE_VERSION: i16 = 2;

/// Authenticates a new connection.
pub fn log_in(connection: &mut Connection) -> Result<(), Failure> {
    let handshake = SaslHandshakeRequest { mechanism: "PLAIN".into() };
    succeeded(connection.call(HANDSHAKE_VERSION, &handshake)?.error_code)?;
    let auth_bytes = plain_token(USER, PASSWORD).into();
    let request = SaslAuthenticateRequest { auth_bytes, ..Default::default() };
    succeeded(connection.call(AUTHENTICATE_VERSION, &request)?.error_code)
}

fn succeeded(code: i16) -> Result<(), Failure> {
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(()),
        code => Err(Failure::new(format!("authentication failed with {code}"))),
    }
}
