//! Delegation tokens (KIP-48): a token's secret follows from its id and the secret of the cluster's nodes.

use crate::sasl::ScramHash;

/// The secret of a token, as Kafka derives it. Whoever knows it may renew and end the token; logging in takes its text form, in Base64, as the password.
pub fn token_hmac(secret_key: &str, token_id: &str) -> Vec<u8> {
    ScramHash::Sha512.hmac(secret_key.as_bytes(), token_id.as_bytes())
}
