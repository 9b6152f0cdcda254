//! `Tokens`: caches the token with which a client authenticates, and renews it before it expires.
//!
//! Tokens are requested on demand. One caller sends the request, and the others wait for its response. Once most of a
//! token's lifetime has passed, the next caller renews it. If that fails, the old token is used for as long as it is
//! valid.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use runtime::{Clock, Random};
use security::jwt::{MAX_TOKEN_BYTES, expires_at_ms, unsecured_token};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};
use types::Backoff;

use crate::endpoint::printable;
use crate::field::{Unavailable, is_one_word};
use crate::request::Form;
use crate::{Endpoint, EndpointError, Field, Source, TokenRequest};

/// The delay after a failed renewal, during which the old token is used.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// How long a renewal may take while the old token is valid. A connection that re-authenticates waits for it.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a token is used if neither it nor the provider states its lifetime.
const UNKNOWN_LIFETIME_MS: i64 = 60_000;

/// The client's credentials at the provider.
#[derive(Clone)]
pub struct ClientCredentials {
    /// Its id.
    pub id: String,
    /// Its secret.
    pub secret: String,
    /// The scope to request, if any.
    pub scope: Option<String>,
    /// Whether the id and the secret are form-encoded in the header (RFC 6749 §2.3.1). Many providers do not expect
    /// that.
    pub encodes_header: bool,
}

impl fmt::Debug for ClientCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClientCredentials({}, secret hidden)", self.id)
    }
}

/// The way in which a client obtains tokens.
pub enum Grant {
    /// Requests them with a client secret (RFC 6749 §4.4, `client_credentials`).
    Credentials(Endpoint, ClientCredentials),
    /// Sends any other request, such as one with an assertion.
    Request(Endpoint, TokenRequest),
    /// The token is a configured value, or the content of a file.
    Given(Field),
    /// Reads them from a file that another program writes.
    File(Source),
    /// Creates unsigned tokens from these login module options.
    Unsecured(BTreeMap<String, String>),
}

impl fmt::Debug for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Grant::Credentials(..) => "Credentials(hidden)",
            Grant::Request(..) => "Request(hidden)",
            Grant::Given(_) => "Given(hidden)",
            Grant::File(_) => "File",
            Grant::Unsecured(_) => "Unsecured(hidden)",
        })
    }
}

/// The schedule for renewing tokens (`sasl.login.refresh.*`) and for retrying requests (`sasl.login.retry.*`).
#[derive(Clone, Copy, Debug)]
pub struct RenewalTimes {
    /// The fraction of its lifetime after which a token is renewed.
    pub window_factor: f64,
    /// The maximum random jitter that is added to that fraction.
    pub window_jitter: f64,
    /// The minimum time for which a token is used.
    pub least_use: Duration,
    /// A token is renewed at least this long before it expires.
    pub buffer: Duration,
    /// The delay after the first failure. It doubles with each further one.
    pub backoff: Duration,
    /// The time limit for all attempts together.
    pub backoff_max: Duration,
}

/// The reason why no token could be obtained. It contains no secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot get a token from {from}: {reason}")]
pub struct NoToken {
    from: String,
    reason: String,
    /// Whether the error is permanent, so that a retry would fail too.
    pub is_final: bool,
}

/// The cached token with which a client authenticates.
pub struct Tokens {
    grant: Grant,
    times: RenewalTimes,
    clock: Clock,
    random: Random,
    /// Whether a token need not be a JWT.
    pub(crate) allows_opaque: bool,
    /// A token is renewed as if it lasted no longer than this.
    pub(crate) max_lifetime: Option<Duration>,
    held: Mutex<Option<Held>>,
}

/// A cached token, with the times in milliseconds since 1970 at which it is due for renewal and at which it expires.
struct Held {
    token: String,
    renew_ms: i64,
    end_ms: i64,
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tokens({})", self.from())
    }
}

impl Tokens {
    /// Starts without a token. The first one is requested on demand.
    pub fn new(grant: Grant, times: RenewalTimes, clock: Clock, random: Random) -> Tokens {
        Tokens { grant, times, clock, random, allows_opaque: false, max_lifetime: None, held: Mutex::default() }
    }

    /// Returns a valid token, and renews it first if that is due.
    pub async fn get(&self) -> Result<String, NoToken> {
        // Hold the lock during the request, so that concurrent callers share one.
        let mut held = self.held.lock().await;
        let now_ms = self.clock.now_ms();
        if let Some(known) = held.as_ref().filter(|known| now_ms < known.renew_ms) {
            return Ok(known.token.clone());
        }

        // A token that expires right after the timeout is not worth falling back to.
        let has_fallback =
            held.as_ref().is_some_and(|known| known.end_ms - now_ms > 2 * RENEWAL_TIMEOUT.as_millis() as i64);
        // With a fallback, a slow provider must not delay the connection. A timeout is not permanent (`false`).
        let fetched = match has_fallback {
            true => timeout(RENEWAL_TIMEOUT, self.fetch())
                .await
                .unwrap_or_else(|_| Err(self.none("it timed out".to_owned(), false))),
            false => self.fetch().await,
        };

        match fetched {
            Ok(fetched) => Ok(held.insert(fetched).token.clone()),
            Err(error) => match held.as_mut().filter(|known| self.clock.now_ms() < known.end_ms) {
                Some(known) => {
                    tracing::warn!(%error, "token refresh failed; the current token is still valid");
                    // Callers use the old token without another request until the retry delay has passed or the token
                    // expires.
                    known.renew_ms = known.end_ms.min(self.clock.now_ms() + RETRY_DELAY.as_millis() as i64);
                    Ok(known.token.clone())
                }
                None => Err(error),
            },
        }
    }

    /// Obtains a new token from the grant, and schedules its renewal.
    async fn fetch(&self) -> Result<Held, NoToken> {
        // Only a provider's response states a lifetime. The last argument of `none` says whether the error is
        // permanent. That of a file is not, because another program may still write it, but invalid options are.
        let (token, lifetime_ms) = match &self.grant {
            Grant::Credentials(endpoint, credentials) => {
                self.request_token(endpoint, &TokenRequest::with_secret(credentials)).await?
            }
            Grant::Request(endpoint, request) => self.request_token(endpoint, request).await?,
            Grant::Given(field) => {
                (field.value(self.clock.now_ms()).await.map_err(|error| self.unavailable(error))?, None)
            }
            Grant::File(source) => {
                let bytes = source.read().await.map_err(|error| self.none(error.message, false))?;
                (String::from_utf8_lossy(&bytes).trim().to_owned(), None)
            }
            Grant::Unsecured(options) => {
                let token = unsecured_token(options, self.clock.now_ms());
                (token.map_err(|error| self.none(error.to_string(), true))?, None)
            }
        };

        let now_ms = self.clock.now_ms();
        // This parses the token as a JWT and reads its `exp` claim, without verifying the signature.
        let end_ms = match expires_at_ms(&token) {
            Ok(end_ms) => end_ms,
            // An opaque token is not a JWT and has no `exp` claim, so the stated lifetime applies. It must be printable
            // ASCII without spaces (`is_one_word`).
            Err(_) if self.allows_opaque && token.len() <= MAX_TOKEN_BYTES && is_one_word(&token) => {
                now_ms.saturating_add(lifetime_ms.unwrap_or(UNKNOWN_LIFETIME_MS))
            }
            Err(error) => return Err(self.none(error.to_string(), true)),
        };
        // This error is not permanent, because a later attempt may get a newer token.
        if end_ms <= now_ms {
            return Err(self.none("the token has expired".to_owned(), false));
        }
        // `max_lifetime` only brings the renewal forward. The token remains a fallback until it really expires.
        let life_ms =
            self.max_lifetime.map_or(u64::MAX, |lifetime| lifetime.as_millis() as u64).min((end_ms - now_ms) as u64);
        Ok(Held { renew_ms: now_ms + self.times.use_for(life_ms, self.chance()), end_ms, token })
    }

    /// The provider's token, and the lifetime that the response states.
    /// The lifetime is in milliseconds. Temporary errors are retried with a backoff.
    async fn request_token(
        &self,
        endpoint: &Endpoint,
        request: &TokenRequest,
    ) -> Result<(String, Option<i64>), NoToken> {
        let until = Instant::now() + self.times.backoff_max;
        // As in Kafka, the maximum limits the time of all attempts together.
        let mut backoff = Backoff::new(self.times.backoff, Duration::MAX);
        loop {
            // Each attempt has a new assertion, because providers reject a `jti` that they have seen.
            let form = request.form(self.clock.now_ms()).await.map_err(|error| self.unavailable(error))?;
            let error = match endpoint.post(form.authorization.as_deref(), form.body.clone()).await {
                Ok(response) => {
                    let token = token_in(&response).map(|token| (token, lifetime_in(&response)));
                    return token.ok_or_else(|| self.none("its response contains no token".to_owned(), true));
                }
                Err(error) => error,
            };
            let pause = backoff.next_delay(self.random.next_u64());
            if error.is_final() || Instant::now() + pause >= until {
                return Err(self.none(explained(&error, &form), error.is_final()));
            }
            sleep(pause).await;
        }
    }

    fn unavailable(&self, error: Unavailable) -> NoToken {
        self.none(error.reason, error.is_final)
    }

    /// Builds the error that no token was obtained. `is_final` means that a retry would fail too.
    fn none(&self, reason: String, is_final: bool) -> NoToken {
        NoToken { from: self.from(), reason, is_final }
    }

    /// Describes where the tokens come from, for messages.
    fn from(&self) -> String {
        match &self.grant {
            Grant::Credentials(endpoint, _) | Grant::Request(endpoint, _) => endpoint.to_string(),
            Grant::File(source) => source.to_string(),
            Grant::Given(_) | Grant::Unsecured(_) => "the options of the login module".to_owned(),
        }
    }

    /// A random number from 0 to 1.
    fn chance(&self) -> f64 {
        self.random.next_u64() as f64 / u64::MAX as f64
    }
}

impl RenewalTimes {
    /// The time in milliseconds after which a token with a lifetime of `life_ms` is renewed.
    /// `chance` is a random number from 0 to 1 that scales the jitter.
    fn use_for(&self, life_ms: u64, chance: f64) -> i64 {
        let fraction = (self.window_factor + self.window_jitter * chance).clamp(0.0, 1.0);
        let wanted = (life_ms as f64 * fraction) as u64;
        let least = self.least_use.as_millis() as u64;
        let buffer = self.buffer.as_millis() as u64;
        // If the lifetime is too short for both the minimum use and the buffer, ignore both.
        let used = if least.saturating_add(buffer) > life_ms { wanted } else { wanted.clamp(least, life_ms - buffer) };
        // Half of the maximum leaves space for the caller to add the current time.
        i64::try_from(used).unwrap_or(i64::MAX / 2)
    }
}

/// The error with its remedy. A provider may quote the request in its description, so the secret is removed.
fn explained(error: &EndpointError, form: &Form) -> String {
    let EndpointError::Refused { status, reason } = error else { return error.to_string() };
    // The reason starts with the OAuth error code.
    let code = reason.split(' ').next().unwrap_or_default();
    let remedy = match (status, code) {
        (_, "invalid_scope") => "; check sasl.oauthbearer.scope",
        (401, _) | (_, "invalid_client" | "invalid_grant") if form.has_assertion => {
            "; check the assertion's key and claims, and this machine's clock"
        }
        (401, _) | (_, "invalid_client") => "; check the client id and secret",
        _ => "",
    };
    // The provider may quote a secret form-encoded or as it is. The reason has passed through `printable`, which
    // reduces a text to one line of ASCII, so the plain secret gets the same treatment. Replacing a blank secret would
    // garble the text.
    let secrets = form.secrets.iter().flat_map(|secret| [in_form(secret), printable(secret)]);
    let secrets = secrets.filter(|secret| !secret.trim().is_empty());
    let reason = secrets.fold(reason.clone(), |text, secret| text.replace(&secret, "[hidden]"));
    format!("{}{remedy}", EndpointError::Refused { status: *status, reason })
}

/// The token in a response (RFC 6749 §5.1). Some providers send only an `id_token`.
fn token_in(response: &[u8]) -> Option<String> {
    let response: serde_json::Value = serde_json::from_slice(response).ok()?;
    let text = |name: &str| response.get(name)?.as_str().map(str::trim).filter(|token| !token.is_empty());
    text("access_token").or_else(|| text("id_token")).map(str::to_owned)
}

/// `expires_in`, in milliseconds. Some providers send it as a string.
fn lifetime_in(response: &[u8]) -> Option<i64> {
    let response: serde_json::Value = serde_json::from_slice(response).ok()?;
    let seconds = response.get("expires_in")?;
    seconds.as_i64().or_else(|| seconds.as_str()?.parse().ok())?.checked_mul(1_000)
}

impl ClientCredentials {
    /// The credentials of a Basic Authorization header.
    pub(crate) fn basic(&self) -> String {
        let encode = |text: &str| if self.encodes_header { in_form(text) } else { text.to_owned() };
        STANDARD.encode(format!("{}:{}", encode(&self.id), encode(&self.secret)))
    }
}

/// Encodes a value for a form (`application/x-www-form-urlencoded`).
pub(crate) fn in_form(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMES: RenewalTimes = RenewalTimes {
        window_factor: 0.8,
        window_jitter: 0.05,
        least_use: Duration::from_secs(60),
        buffer: Duration::from_secs(300),
        backoff: Duration::from_millis(100),
        backoff_max: Duration::from_secs(10),
    };

    #[test]
    fn a_token_is_renewed_late_in_its_life_but_in_time() {
        assert_eq!(TIMES.use_for(3_600_000, 0.0), 2_880_000);
        assert_eq!(TIMES.use_for(3_600_000, 1.0), 3_060_000);
        assert_eq!(TIMES.use_for(1_000_000, 0.0), 700_000, "five minutes before the end");
        assert_eq!(TIMES.use_for(100_000, 0.0), 80_000, "too short for the rest");
        let eager = RenewalTimes { window_factor: 0.0, ..TIMES };
        assert_eq!(eager.use_for(3_600_000, 0.0), 60_000);
    }

    async fn form(client: &ClientCredentials) -> Form {
        TokenRequest::with_secret(client).form(0).await.unwrap()
    }

    #[tokio::test]
    async fn forms_encode_any_text() {
        assert_eq!(in_form("read write:*&ä"), "read+write%3A*%26%C3%A4");
        let client = |encodes_header| ClientCredentials {
            id: "a b".to_owned(),
            secret: "c/d".to_owned(),
            scope: Some("x y".to_owned()),
            encodes_header,
        };
        assert_eq!(client(false).basic(), STANDARD.encode("a b:c/d"));
        assert_eq!(client(true).basic(), STANDARD.encode("a+b:c%2Fd"));
        assert_eq!(form(&client(false)).await.body, "grant_type=client_credentials&scope=x+y");
        assert!(!format!("{:?}", client(false)).contains("c/d"));
    }

    #[tokio::test]
    async fn error_shows_no_form_of_the_secret() {
        let client =
            ClientCredentials { id: "a".to_owned(), secret: "c/d".to_owned(), scope: None, encodes_header: false };
        for (reason, shown) in [
            ("c/d is wrong".to_owned(), "[hidden] is wrong"),
            ("denied (c%2Fd)".to_owned(), "denied ([hidden])"),
            (format!("denied (Basic {})", client.basic()), "denied (Basic [hidden])"),
        ] {
            let message = explained(&EndpointError::Refused { status: 400, reason }, &form(&client).await);
            assert_eq!(message, format!("it returned HTTP status 400: {shown}"));
        }
    }

    #[tokio::test]
    async fn secret_that_is_truncated_or_not_ascii_is_hidden() {
        let client = ClientCredentials {
            id: "a".to_owned(),
            secret: "tajné-heslo".to_owned(),
            scope: None,
            encodes_header: false,
        };
        for padding in 180..200 {
            let reason = printable(&format!("{} tajné-heslo", "x".repeat(padding)));
            let message = explained(&EndpointError::Refused { status: 400, reason }, &form(&client).await);
            assert!(message.ends_with(['x', ']']), "{message}");
        }
    }

    #[test]
    fn token_is_found_in_the_response() {
        assert_eq!(token_in(br#"{"access_token":" a ","id_token":"b"}"#).as_deref(), Some("a"));
        assert_eq!(token_in(br#"{"access_token":"","id_token":"b"}"#).as_deref(), Some("b"));
        assert_eq!(token_in(br#"{"access_token":7}"#), None);
    }

    #[tokio::test]
    async fn unsigned_tokens_are_renewed_as_others_are() {
        let clock = Clock::manual(1_000_000);
        let options = BTreeMap::from([("unsecuredLoginStringClaim_sub".to_owned(), "alice".to_owned())]);
        let tokens = Tokens::new(Grant::Unsecured(options), TIMES, clock.clone(), Random::seeded(1));
        let first = tokens.get().await.unwrap();
        clock.advance(Duration::from_secs(2_800));
        assert_eq!(tokens.get().await.unwrap(), first);
        clock.advance(Duration::from_secs(300));
        assert_ne!(tokens.get().await.unwrap(), first);
        let nobody = Tokens::new(Grant::Unsecured(BTreeMap::new()), TIMES, clock, Random::seeded(1));
        assert!(nobody.get().await.unwrap_err().to_string().contains("unsecuredLoginStringClaim_sub"));
    }
}
