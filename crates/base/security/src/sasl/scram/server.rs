//! The server side of SCRAM.
//!
//! To prevent user enumeration, the server also challenges an unknown user, with a salt that is stable for that name,
//! and rejects it only at the end. For users, the caller supplies that salt with `ScramCredential::of_nobody`. For
//! delegation tokens it is generated here, and lasts as long as the process, like the salts of real tokens.

use super::messages::{client_final, client_first, encode};
use super::{MIN_ITERATIONS, OTHER_AUTHORIZATION_ID, ScramCredential, ScramHash, xor};
use crate::sasl::{Refused, ScramName, Step, same_secret};

/// The server side of one exchange.
pub struct ScramServer {
    hash: ScramHash,
    nonce: String,
    decoy_secret: [u8; 16],
    state: State,
}

impl std::fmt::Debug for ScramServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ScramServer({:?})", self.hash)
    }
}

enum State {
    First,
    Final(Box<Exchange>),
    Over,
}

struct Exchange {
    user: String,
    by_token: bool,
    /// A decoy if the user does not exist.
    credential: ScramCredential,
    gs2_header: String,
    client_first_bare: String,
    server_first: String,
    nonce: String,
}

impl ScramServer {
    /// `nonce` must be new and unpredictable, printable and without commas. `decoy_secret` must be private to this
    /// process and the same for all of its exchanges.
    pub fn new(hash: ScramHash, nonce: String, decoy_secret: [u8; 16]) -> ScramServer {
        ScramServer { hash, nonce, decoy_secret, state: State::First }
    }

    /// Handles one client message. `credential` looks up the credential of a user or a delegation token.
    pub fn respond(
        &mut self,
        message: &[u8],
        credential: impl FnOnce(ScramHash, ScramName<'_>) -> Option<ScramCredential>,
    ) -> Result<Step, Refused> {
        match std::mem::replace(&mut self.state, State::Over) {
            State::First => {
                let exchange = self.begin(message, credential)?;
                let challenge = exchange.server_first.clone().into_bytes();
                self.state = State::Final(Box::new(exchange));
                Ok(Step::Challenge(challenge))
            }
            State::Final(exchange) => self.finish(*exchange, message),
            State::Over => Err(Refused::log_only("the exchange has already ended")),
        }
    }

    fn begin(
        &self,
        message: &[u8],
        credential: impl FnOnce(ScramHash, ScramName<'_>) -> Option<ScramCredential>,
    ) -> Result<Exchange, Refused> {
        let first = client_first(message).ok_or(Refused::log_only("the first message is malformed"))?;
        if !first.authorization_id.is_empty() && first.authorization_id != first.user {
            return Err(OTHER_AUTHORIZATION_ID);
        }
        let name = if first.by_token { ScramName::Token(&first.user) } else { ScramName::User(&first.user) };
        let credential = credential(self.hash, name)
            .unwrap_or_else(|| ScramCredential::of_nobody(self.hash, &first.user, &self.decoy_secret, None));
        if credential.iterations < MIN_ITERATIONS {
            return Err(Refused::log_only("the user's credential has too few iterations"));
        }
        let nonce = format!("{}{}", first.nonce, self.nonce);
        Ok(Exchange {
            server_first: format!("r={nonce},s={},i={}", encode(&credential.salt), credential.iterations),
            credential,
            gs2_header: first.gs2_header.to_owned(),
            client_first_bare: first.bare.to_owned(),
            user: first.user,
            by_token: first.by_token,
            nonce,
        })
    }

    fn finish(&self, exchange: Exchange, message: &[u8]) -> Result<Step, Refused> {
        let last = client_final(message).ok_or(Refused::log_only("the final message is malformed"))?;
        // Compare the whole nonce, not only the server's part (CVE-2024-56128).
        if !same_secret(last.nonce.as_bytes(), exchange.nonce.as_bytes()) {
            return Err(Refused::log_only("the nonce in the final message does not match"));
        }
        // Java's client always repeats the default header `n,,`, whichever header it sent.
        if last.channel_binding != exchange.gs2_header.as_bytes() && last.channel_binding != b"n,," {
            return Err(Refused::log_only("the GS2 header in the final message does not match"));
        }
        let credential = exchange.credential;
        let signed = format!("{},{},{}", exchange.client_first_bare, exchange.server_first, last.without_proof);
        let signature = self.hash.hmac(&credential.stored_key, signed.as_bytes());
        let client_key = xor(&last.proof, &signature);
        // An unknown user also gets this far, so that its rejection takes as long as that of a wrong password.
        if last.proof.len() != signature.len() || !same_secret(&self.hash.digest(&client_key), &credential.stored_key) {
            let is_decoy = credential.is_decoy();
            return Err(Refused::log_only(if is_decoy {
                "the user does not exist"
            } else {
                "the client proof is invalid"
            }));
        }
        let signature = self.hash.hmac(&credential.server_key, signed.as_bytes());
        let token = format!("v={}", encode(&signature)).into_bytes();
        Ok(Step::Done { token, user: exchange.user, by_token: exchange.by_token, valid_for: None })
    }
}
