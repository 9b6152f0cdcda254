//! The client's side of one SASL exchange.

use std::collections::BTreeMap;

use bytes::Bytes;
use security::sasl::{BEARER_NOTED, Mechanism, ScramClient, ScramError, bearer_token, plain_token};

use super::error::ConnectFailure;
use crate::config::{Credential, Login};

impl Login {
    /// A new exchange. Where it takes a token, one is asked for if there is none that is good.
    pub(super) async fn begin(&self) -> Result<Exchange, ConnectFailure> {
        let (first, expected) = match (&self.credential, self.mechanism) {
            (Credential::Password { user, password, by_token }, Mechanism::Scram(hash)) => {
                let nonce: String = runtime::random_bytes::<24>().iter().map(|byte| format!("{byte:02x}")).collect();
                let client = ScramClient::new(hash, user, password, &nonce);
                let client = if *by_token { client.with_token() } else { client };
                (client.first(), Expected::Challenge(Box::new(client)))
            }
            (Credential::Password { user, password, .. }, _) => (plain_token(user, password), Expected::Nothing),
            (Credential::Token(token), _) => {
                let first = bearer_token(&token.token(), &BTreeMap::new());
                (first.map_err(|error| ConnectFailure::Authentication(error.to_string()))?, Expected::Acceptance)
            }
            (Credential::Bearer { tokens, extensions }, _) => {
                let token = tokens.get().await.map_err(|error| match error.is_final {
                    true => ConnectFailure::Authentication(error.to_string()),
                    false => ConnectFailure::NoToken(error.to_string()),
                })?;
                let first = bearer_token(&token, extensions);
                (first.map_err(|error| ConnectFailure::Configuration(error.to_string()))?, Expected::Acceptance)
            }
        };
        Ok(Exchange { mechanism: self.mechanism, first: first.into(), expected })
    }
}

/// One exchange: what to say first, and what to each answer.
pub(super) struct Exchange {
    pub(super) mechanism: Mechanism,
    /// The first token.
    pub(super) first: Bytes,
    expected: Expected,
}

/// What the server's next token must be.
enum Expected {
    /// Anything: the mechanism has only one.
    Nothing,
    /// SCRAM's challenge.
    Challenge(Box<ScramClient>),
    /// SCRAM's signature.
    Signature(Box<ScramClient>),
    /// Empty: with OAUTHBEARER anything else is a refusal.
    Acceptance,
    /// The failure that was announced.
    Failure(String),
}

impl Exchange {
    /// The next token, or none when the exchange is over.
    pub(super) fn next(&mut self, heard: &[u8]) -> Result<Option<Bytes>, ConnectFailure> {
        let wrong = |error: ScramError| ConnectFailure::Authentication(error.to_string());
        let (next, expected) = match std::mem::replace(&mut self.expected, Expected::Nothing) {
            Expected::Challenge(mut scram) => {
                let proof = scram.prove(heard).map_err(wrong)?;
                (proof.into(), Expected::Signature(scram))
            }
            Expected::Signature(scram) => return scram.check(heard).map(|()| None).map_err(wrong),
            Expected::Acceptance if !heard.is_empty() => {
                (Bytes::from_static(BEARER_NOTED), Expected::Failure(String::from_utf8_lossy(heard).into_owned()))
            }
            Expected::Failure(told) => return Err(ConnectFailure::Authentication(told)),
            Expected::Nothing | Expected::Acceptance => return Ok(None),
        };
        self.expected = expected;
        Ok(Some(next))
    }
}
