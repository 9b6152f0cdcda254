//! The server side of SCRAM.
//!
//! To prevent user enumeration, the server also challenges an unknown user, with a salt that is stable for that name,
//! and rejects it only at the end. For users, the caller supplies that salt with `ScramCredential::of_nobody`. For
//! delegation tokens it is generated here, and lasts as long as the process, like the salts of real tokens.
//!
//! During a rotation a user has two passwords. The server sends the salt and the iteration count before it sees the
//! proof, so both passwords share them.

use super::messages::{client_final, client_first, encode};
use super::{MIN_ITERATIONS, OTHER_AUTHORIZATION_ID, ScramCredential, ScramHash, xor};
use crate::sasl::{Refused, ScramName, Step, same_secret};

/// The valid passwords of a user.
#[derive(Clone, Debug)]
pub struct ScramPasswords {
    /// The client gets its salt and iteration count.
    pub current: ScramCredential,
    /// The password that a rotation has replaced, while it is still valid.
    pub old: Option<ScramCredential>,
}

impl From<ScramCredential> for ScramPasswords {
    fn from(current: ScramCredential) -> ScramPasswords {
        ScramPasswords { current, old: None }
    }
}

/// The password that a client has proved to know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerifiedPassword {
    /// The [`ScramCredential::id`] of its credential.
    pub id: u64,
    /// Whether a rotation had already replaced it.
    pub is_old: bool,
}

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
    Verified(VerifiedPassword),
    Over,
}

struct Exchange {
    user: String,
    by_token: bool,
    /// A decoy if the user does not exist.
    passwords: ScramPasswords,
    gs2_header: String,
    client_first_bare: String,
    server_first: String,
    client_nonce: String,
    /// The client's nonce, followed by the server's.
    nonce: String,
}

impl Exchange {
    /// Compares the whole nonce, not only the server's part (CVE-2024-56128).
    ///
    /// librdkafka before 2.6.1 puts its own nonce in front once more. That form still has the whole nonce, and the
    /// proof covers it, so it cannot be replayed either.
    fn is_its_nonce(&self, received: &str) -> bool {
        let with_repeated_start = format!("{}{}", self.client_nonce, self.nonce);
        same_secret(received.as_bytes(), self.nonce.as_bytes())
            || same_secret(received.as_bytes(), with_repeated_start.as_bytes())
    }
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
        self.respond_with_passwords(message, |hash, name| credential(hash, name).map(ScramPasswords::from))
    }

    /// The same as [`ScramServer::respond`], for users who may have two passwords.
    pub fn respond_with_passwords(
        &mut self,
        message: &[u8],
        passwords: impl FnOnce(ScramHash, ScramName<'_>) -> Option<ScramPasswords>,
    ) -> Result<Step, Refused> {
        // The state stays `Over` unless the step succeeds, so an error ends the exchange.
        match std::mem::replace(&mut self.state, State::Over) {
            State::First => {
                let exchange = self.begin(message, passwords)?;
                let challenge = exchange.server_first.clone().into_bytes();
                self.state = State::Final(Box::new(exchange));
                Ok(Step::Challenge(challenge))
            }
            State::Final(exchange) => self.finish(*exchange, message),
            State::Verified(_) | State::Over => Err(Refused::log_only("the exchange has already ended")),
        }
    }

    /// The client's password, if the last message has authenticated it.
    pub fn verified(&self) -> Option<VerifiedPassword> {
        match self.state {
            State::Verified(verified) => Some(verified),
            State::First | State::Final(_) | State::Over => None,
        }
    }

    /// Handles the client-first message: looks up the user's passwords, and builds the server-first message.
    fn begin(
        &self,
        message: &[u8],
        passwords: impl FnOnce(ScramHash, ScramName<'_>) -> Option<ScramPasswords>,
    ) -> Result<Exchange, Refused> {
        // With `log_only`, the server logs the reason, and the client learns only that its credentials are invalid.
        let first = client_first(message).ok_or(Refused::log_only("the first message is malformed"))?;
        // The authorization id is the user as whom the client wants to act. Acting as another user is not supported,
        // and the client is told this reason.
        if !first.authorization_id.is_empty() && first.authorization_id != first.user {
            return Err(OTHER_AUTHORIZATION_ID);
        }

        let name = if first.by_token { ScramName::Token(&first.user) } else { ScramName::User(&first.user) };
        // If the lookup finds nothing, the exchange continues with a decoy that no proof matches. With no credential to
        // imitate, it has the default salt length and iteration count.
        let credential_to_imitate = None;
        let passwords = passwords(self.hash, name).unwrap_or_else(|| {
            ScramCredential::of_nobody(self.hash, &first.user, &self.decoy_secret, credential_to_imitate).into()
        });
        let credential = &passwords.current;
        // The minimum is Kafka's, 4,096.
        if credential.iterations < MIN_ITERATIONS {
            return Err(Refused::log_only("the user's credential has too few iterations"));
        }

        let nonce = format!("{}{}", first.nonce, self.nonce);
        Ok(Exchange {
            server_first: format!("r={nonce},s={},i={}", encode(&credential.salt), credential.iterations),
            passwords,
            gs2_header: first.gs2_header.to_owned(),
            client_first_bare: first.bare.to_owned(),
            client_nonce: first.nonce.to_owned(),
            user: first.user,
            by_token: first.by_token,
            nonce,
        })
    }

    /// Handles the client-final message: verifies the proof, and returns the server's own signature.
    fn finish(&mut self, exchange: Exchange, message: &[u8]) -> Result<Step, Refused> {
        let last = client_final(message).ok_or(Refused::log_only("the final message is malformed"))?;
        if !exchange.is_its_nonce(last.nonce) {
            return Err(Refused::log_only("the nonce in the final message does not match"));
        }
        // Java's client always repeats the default header `n,,`, whichever header it sent.
        if last.channel_binding != exchange.gs2_header.as_bytes() && last.channel_binding != b"n,," {
            return Err(Refused::log_only("the GS2 header in the final message does not match"));
        }

        let ScramPasswords { current, old } = &exchange.passwords;
        // `signed` is the `AuthMessage` of RFC 5802. The proof is the client key, masked with a signature of that
        // message. The unmasked key is right if its digest is the stored key.
        let signed = format!("{},{},{}", exchange.client_first_bare, exchange.server_first, last.without_proof);
        let is_proved = |credential: &ScramCredential| {
            let signature = self.hash.hmac(&credential.stored_key, signed.as_bytes());
            let client_key = xor(&last.proof, &signature);
            last.proof.len() == signature.len() && same_secret(&self.hash.digest(&client_key), &credential.stored_key)
        };
        // Every user gets both checks, even an unknown one. So a rejection's duration reveals neither whether the user
        // exists, nor whether it has an old password.
        let other = old.as_ref().unwrap_or(current);
        let (credential, is_old) = match (is_proved(current), is_proved(other)) {
            (true, _) => (current, false),
            (false, true) => (other, true),
            (false, false) if current.is_decoy() => return Err(Refused::log_only("the user does not exist")),
            (false, false) => return Err(Refused::log_only("the client proof is invalid")),
        };

        let signature = self.hash.hmac(&credential.server_key, signed.as_bytes());
        let token = format!("v={}", encode(&signature)).into_bytes();
        self.state = State::Verified(VerifiedPassword { id: credential.id(), is_old });
        Ok(Step::Done { token, user: exchange.user, by_token: exchange.by_token, valid_for: None })
    }
}
