//! The client side of SCRAM.

use super::messages::{encode, escaped, server_final, server_first};
use super::{MIN_ITERATIONS, ScramError, ScramHash, xor};
use crate::sasl::same_secret;

/// The maximum iteration count that a client accepts. The server chooses the count, and each iteration costs a hash.
pub(super) const MAX_CLIENT_ITERATIONS: u32 = 1_000_000;

/// The client side of one exchange. Call `first`, then `prove`, then `check`.
pub struct ScramClient {
    hash: ScramHash,
    password: String,
    nonce: String,
    /// The first message without its GS2 header `n,,`, which declines channel binding and names no authorization id.
    /// The signatures cover it.
    first_bare: String,
    /// The signature that the server must send. It is empty until `prove` has run.
    expected: Vec<u8>,
}

impl std::fmt::Debug for ScramClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ScramClient({:?})", self.hash)
    }
}

impl ScramClient {
    /// `nonce` must be new and unpredictable, printable and without commas.
    pub fn new(hash: ScramHash, user: &str, password: &str, nonce: &str) -> ScramClient {
        let first_bare = format!("n={},r={nonce}", escaped(user));
        ScramClient { hash, password: password.to_owned(), nonce: nonce.to_owned(), first_bare, expected: Vec::new() }
    }

    /// Authenticates with a delegation token: the user name is the token's id, and the password is its HMAC.
    #[must_use]
    pub fn with_token(self) -> ScramClient {
        ScramClient { first_bare: format!("{},tokenauth=true", self.first_bare), ..self }
    }

    /// The first message.
    pub fn first(&self) -> Vec<u8> {
        format!("n,,{}", self.first_bare).into_bytes()
    }

    /// Builds the client-final message from the server-first message.
    pub fn prove(&mut self, server_message: &[u8]) -> Result<Vec<u8>, ScramError> {
        let first = server_first(server_message).ok_or(ScramError::Malformed)?;
        // The server must append a nonce of its own to the client's.
        if !first.nonce.starts_with(&self.nonce) || first.nonce.len() == self.nonce.len() {
            return Err(ScramError::Nonce);
        }
        // The minimum is Kafka's for a credential. With fewer iterations, the password would be cheaper to guess from
        // the proof.
        if !(MIN_ITERATIONS..=MAX_CLIENT_ITERATIONS).contains(&first.iterations) {
            return Err(ScramError::Iterations(first.iterations));
        }

        let salted = self.hash.salted_password(&self.password, &first.salt, first.iterations);
        let client_key = self.hash.hmac(&salted, b"Client Key");

        // `biws` is the Base64 of the GS2 header `n,,`. `signed` is the `AuthMessage` of RFC 5802.
        let without_proof = format!("c=biws,r={}", first.nonce);
        let server_message = String::from_utf8_lossy(server_message);
        let signed = format!("{},{server_message},{without_proof}", self.first_bare);
        let signature = self.hash.hmac(&self.hash.digest(&client_key), signed.as_bytes());

        // This is the server's signature, which `check` compares with the server-final message.
        self.expected = self.hash.hmac(&self.hash.hmac(&salted, b"Server Key"), signed.as_bytes());
        // The proof is the client key, masked with the client's signature.
        Ok(format!("{without_proof},p={}", encode(&xor(&client_key, &signature))).into_bytes())
    }

    /// Verifies the signature in the server-final message, which proves that the server has the credential.
    pub fn check(&self, server_message: &[u8]) -> Result<(), ScramError> {
        let signature = server_final(server_message).ok_or(ScramError::Malformed)?;
        if !self.expected.is_empty() && same_secret(&signature, &self.expected) {
            Ok(())
        } else {
            Err(ScramError::Signature)
        }
    }
}
