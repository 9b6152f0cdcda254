//! The client's side of one SASL exchange.

use std::collections::BTreeMap;
use std::sync::Arc;

use aws::{Form, MskLogin};
use bytes::Bytes;
use security::sasl::{BEARER_NOTED, Mechanism, ScramClient, ScramError, bearer_token, plain_token};

use super::error::ConnectFailure;
use crate::config::{Credential, Login, Secret};

impl Login {
    /// A new exchange with the server at `address`. This fetches a token or a ticket if no valid one is cached.
    pub(super) async fn begin(&self, address: &str) -> Result<Exchange, ConnectFailure> {
        // This is set for a secret that the application replaces when it has expired.
        let renewable_secret = self.renewable_secret();
        // The same secret would only be rejected again.
        if let Some(cause) = renewable_secret.as_ref().and_then(|(secret, _)| secret.rejection()) {
            // `NoToken` is retriable, so the client keeps trying until the secret is renewed.
            return Err(ConnectFailure::NoToken(cause));
        }

        // Each mechanism yields the client's first token, and what the server must send next. `token()` returns the
        // current value of a secret, including renewals.
        let (first, expected) = match (&self.credential, self.mechanism) {
            (Credential::Password { user, password, by_token }, Mechanism::Scram(hash)) => {
                let nonce = data_encoding::HEXLOWER.encode(&runtime::random_bytes::<24>());
                let client = ScramClient::new(hash, user, &password.token(), &nonce);
                // `by_token` means that the user name and the password are those of a delegation token.
                let client = if *by_token { client.with_token() } else { client };
                (client.first(), Expected::Challenge(Box::new(client)))
            }
            // PLAIN is the only other mechanism with a password.
            (Credential::Password { user, password, .. }, _) => {
                (plain_token(user, &password.token()), Expected::Nothing)
            }
            (Credential::Token(token), _) => {
                // This is a fixed OAuth token from `sasl.oauthbearer.token`. `bearer_token` fails only for a malformed
                // SASL extension, and there are none here.
                let first = bearer_token(&token.token(), &BTreeMap::new());
                (first.map_err(|error| ConnectFailure::Authentication(error.to_string()))?, Expected::Acceptance)
            }
            (Credential::Kerberos(initiator), _) => {
                let (exchange, first) = initiator.begin(host_of(address)).await.map_err(kerberos_failure)?;
                (first, Expected::Kerberos(exchange))
            }
            (Credential::Msk(login), _) => {
                let token = login.token(host_of(address)).await.map_err(aws_failure)?;
                // Amazon MSK takes the IAM signature as JSON for AWS_MSK_IAM, or as an OAUTHBEARER token without
                // extensions.
                if login.form() == Form::Json {
                    (token.into_bytes(), Expected::MskResponse)
                } else {
                    let first = bearer_token(&token, &BTreeMap::new());
                    (first.map_err(|error| ConnectFailure::Configuration(error.to_string()))?, Expected::Acceptance)
                }
            }
            (Credential::Bearer { tokens, extensions }, _) => {
                // The client obtains and refreshes these OAuth tokens itself. `is_final` marks an error that a retry
                // would repeat.
                let token = tokens.get().await.map_err(|error| match error.is_final {
                    true => ConnectFailure::Authentication(error.to_string()),
                    false => ConnectFailure::NoToken(error.to_string()),
                })?;
                let first = bearer_token(&token, extensions);
                (first.map_err(|error| ConnectFailure::Configuration(error.to_string()))?, Expected::Acceptance)
            }
        };

        // `Exchange::rejected` needs the MSK login to interpret the broker's error messages.
        let msk = if let Credential::Msk(login) = &self.credential { Some(login.clone()) } else { None };
        Ok(Exchange { mechanism: self.mechanism, first: first.into(), expected, msk, renewable_secret })
    }
}

/// The host of `host:port`.
pub(super) fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

/// Selects the variant by its effect: callers retry after `NoToken`, and `Authentication` is final.
fn failure(message: String, is_retriable: bool) -> ConnectFailure {
    if is_retriable { ConnectFailure::NoToken(message) } else { ConnectFailure::Authentication(message) }
}

fn kerberos_failure(error: kerberos::ClientError) -> ConnectFailure {
    failure(error.message, error.is_retriable)
}

fn aws_failure(error: aws::Error) -> ConnectFailure {
    failure(error.message, error.is_retriable)
}

/// The state of one SASL exchange: the first token, and the response to each server token.
pub(super) struct Exchange {
    pub(super) mechanism: Mechanism,
    /// The first token.
    pub(super) first: Bytes,
    expected: Expected,
    msk: Option<Arc<MskLogin>>,
    /// The secret and its generation (the number of renewals), if the application renews it after it expires.
    renewable_secret: Option<(Secret, u64)>,
}

/// What the server's next token must be.
enum Expected {
    /// Any token: the mechanism has only one round trip.
    Nothing,
    /// SCRAM's challenge.
    Challenge(Box<ScramClient>),
    /// SCRAM's signature.
    Signature(Box<ScramClient>),
    /// An empty token. With OAUTHBEARER, any other token is a rejection.
    Acceptance,
    /// The final failure, after the server has sent this error message.
    Failure(String),
    Kerberos(kerberos::ClientExchange),
    /// MSK's JSON response to a successful authentication.
    MskResponse,
}

impl Exchange {
    /// Converts the server's error message to a failure. Some MSK authentication errors are retriable.
    pub(super) fn rejected(&self, message: String) -> ConnectFailure {
        // The application will renew this secret, so the failure is retriable. The recorded rejection keeps further
        // attempts from sending the same value.
        if let Some((secret, generation)) = &self.renewable_secret {
            secret.record_rejection(*generation, &message);
            return ConnectFailure::NoToken(message);
        }
        // `note_rejection` discards cached AWS credentials that have expired, and returns true if a new connection may
        // succeed.
        let is_retriable = self.msk.as_ref().is_some_and(|login| login.note_rejection(&message));
        if let Some(login) = self.msk.as_ref().filter(|_| message.contains("Access denied")) {
            let remedy =
                format!("check the credentials of {}, and that it has kafka-cluster:Connect", login.identity());
            return failure(format!("{message}; {remedy}"), is_retriable);
        }
        // This is the status in an OAUTHBEARER error (RFC 7628), which does not say what is wrong with the token.
        if message.contains(r#""invalid_token""#) {
            return failure(format!("{message}; the broker's log has the reason"), is_retriable);
        }
        failure(message, is_retriable)
    }

    /// Returns the client's next token, or `None` when the exchange is complete.
    pub(super) async fn next(&mut self, server_token: &[u8]) -> Result<Option<Bytes>, ConnectFailure> {
        let scram_failure = |error: ScramError| ConnectFailure::Authentication(error.to_string());
        let (next, expected) = match std::mem::replace(&mut self.expected, Expected::Nothing) {
            Expected::Challenge(mut scram) => {
                let proof = scram.prove(server_token).map_err(scram_failure)?;
                (proof.into(), Expected::Signature(scram))
            }
            // The signature proves that the server knows the credential too.
            Expected::Signature(scram) => return scram.check(server_token).map(|()| None).map_err(scram_failure),
            // The token is an OAUTHBEARER error message. The client must acknowledge it with `BEARER_NOTED`, and the
            // server then fails the exchange.
            Expected::Acceptance if !server_token.is_empty() => (
                Bytes::from_static(BEARER_NOTED),
                Expected::Failure(String::from_utf8_lossy(server_token).into_owned()),
            ),
            Expected::Failure(message) => return Err(self.rejected(message)),
            Expected::Kerberos(mut exchange) => match exchange.respond(server_token).await.map_err(kerberos_failure)? {
                Some(token) => (token.into(), Expected::Kerberos(exchange)),
                None => return Ok(None),
            },
            Expected::MskResponse => return aws::check_response(server_token).map(|()| None).map_err(aws_failure),
            Expected::Nothing | Expected::Acceptance => return Ok(None),
        };

        self.expected = expected;
        Ok(Some(next))
    }
}
