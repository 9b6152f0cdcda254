//! The password or token with which an instance or a queue's member authenticates.
//!
//! Such a consumer outlives the request that created it, and belongs to the caller rather than to one token. So each
//! request passes its credentials on. If they expire between two requests, the consumer keeps its state and waits.
//!
//! An instance is a consumer of API v2, and a queue's member is a share consumer. `Acting::Own` marks a caller whose
//! own credentials reach the brokers.

use http_server::{Caller, Credentials};
use parking_lot::Mutex;
use runtime::Clock;
use vltava_client::{ClientConfig, Secret};

use crate::callers::{Acting, Who};
use crate::error::{Code, Error, Result};
use crate::shared::Shared;

/// `None` for a consumer that has the proxy's own credentials.
pub(crate) struct Login(Option<Own>);

struct Own {
    /// Shared with the Kafka client, which uses its latest value whenever it authenticates.
    secret: Secret,
    is_token: bool,
    /// The request whose credentials `secret` has, and when they expire.
    source: Mutex<(Caller, i64)>,
}

impl Own {
    /// Lets the client try the same secret again. After a rejection, it waits for a renewal.
    fn retry(&self) {
        // The lock keeps this from overwriting the token of another request.
        let _source = self.source.lock();
        if self.secret.rejection().is_some() {
            // Renewing the secret with itself clears the rejection.
            self.secret.renew_token(&self.secret);
        }
    }
}

/// A password or a token.
struct Presented {
    text: String,
    is_token: bool,
    expires_at_ms: i64,
}

impl Presented {
    /// The credentials of a request, or `None` unless they reach the brokers. Those without a known end expire at
    /// `i64::MAX`.
    fn of(who: &Who) -> Option<Presented> {
        match (who.acting, who.caller.credentials()) {
            (Acting::Own, Credentials::Basic { password, .. }) => {
                Some(Presented { text: password, is_token: false, expires_at_ms: i64::MAX })
            }
            (Acting::Own, Credentials::Bearer(token)) => {
                let expires_at_ms = security::jwt::expires_at_ms(&token).unwrap_or(i64::MAX);
                Some(Presented { text: token, is_token: true, expires_at_ms })
            }
            _ => None,
        }
    }
}

pub(crate) fn has_token(who: &Who) -> bool {
    who.acting == Acting::Own && matches!(who.caller.credentials(), Credentials::Bearer(_))
}

impl Login {
    /// Gives the settings of a caller's client a secret of their own, which later requests renew.
    pub(crate) fn new(client: &mut ClientConfig, who: &Who) -> Login {
        Login(Presented::of(who).map(|presented| {
            // With this mark, the client keeps its state after a rejection, and waits for a renewal.
            let secret = Secret::from(presented.text).awaiting_renewal();
            let setting = if presented.is_token { &mut client.sasl_token } else { &mut client.sasl_password };
            *setting = Some(secret.clone());
            Own {
                secret,
                is_token: presented.is_token,
                source: Mutex::new((who.caller.clone(), presented.expires_at_ms)),
            }
        }))
    }

    /// Replaces the consumer's credentials with those of a request, unless the present ones are valid and last longer.
    /// A client cannot change between a password and a token. So if the request has the other kind, the present ones
    /// stay, and the call fails with 401 if they are no longer valid.
    pub(crate) async fn renew(&self, shared: &Shared, who: &Who) -> Result<()> {
        let (Some(own), Some(presented)) = (&self.0, Presented::of(who)) else { return Ok(()) };
        // `planted` is a deliberate bug that only tests turn on.
        if types::canary::planted("proxy-keeps-first-token") {
            return Ok(());
        }

        let (current, expires_at_ms) = own.source.lock().clone();
        let is_same_kind = presented.is_token == own.is_token;
        // The request's credentials are of the other kind, or expire earlier. They matter only if the present ones are
        // no longer valid, which `authenticate` checks as for a new request.
        if !is_same_kind || presented.expires_at_ms < expires_at_ms {
            match shared.access.authenticate(current.credentials()).await {
                // The present ones are invalid, so those of the request replace them below.
                Err(error) if error.code == 401 && is_same_kind => {}
                Err(error) if error.code == 401 => return Err(Code::Unauthenticated.with(error)),
                // The present ones are valid, or cannot be checked now, so they stay. If a broker has rejected them,
                // the client tries them again.
                Ok(_) | Err(_) => {
                    own.retry();
                    return Ok(());
                }
            }
        }

        let mut source = own.source.lock();
        // The lock was not held since the first read. If the expiry has changed, another request has replaced the
        // credentials, and they stay if they last longer than these. `renew_token` also replaces a password.
        if source.1 == expires_at_ms || presented.expires_at_ms >= source.1 {
            own.secret.renew_token(&presented.text.into());
            *source = (who.caller.clone(), presented.expires_at_ms);
        }
        Ok(())
    }

    /// The error for a request that has got no records because a broker rejects valid credentials. A token that has
    /// expired during the request is no error: the next request brings another.
    pub(crate) fn rejection(&self) -> Option<Error> {
        let own = self.0.as_ref().filter(|own| Clock::system().now_ms() < own.source.lock().1)?;
        own.secret
            .rejection()
            .map(|cause| Code::Unauthenticated.with(format_args!("a broker rejects the credentials: {cause}")))
    }
}
