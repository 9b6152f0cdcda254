//! Delegation tokens (KIP-48). A token's HMAC is derived from its id and the secret key that the nodes share.

use crate::sasl::ScramHash;

/// The token's HMAC, derived as in Kafka. It authorizes renewing and expiring the token, and its Base64 form is the
/// SCRAM password.
pub fn token_hmac(secret_key: &str, token_id: &str) -> Vec<u8> {
    ScramHash::Sha512.hmac(secret_key.as_bytes(), token_id.as_bytes())
}
