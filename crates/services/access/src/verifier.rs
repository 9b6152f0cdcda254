//! Remembers verified credentials for a short time, and limits concurrent verifications.

use std::collections::HashMap;
use std::time::Duration;

use aws_lc_rs::hmac;
use parking_lot::Mutex;
use runtime::Clock;
use security::Principal;
use tokio::sync::Semaphore;
use vltava_http::HttpError;

use crate::login::Login;

/// Remembered credentials. When the cache is full of live entries, it is emptied.
const MAX_CACHED: usize = 10_000;
const MAX_CONCURRENT_LOGINS: usize = 16;
/// How long a request waits for its turn to be verified.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

/// An HMAC of the credentials under a random key. The cache holds no password.
type Fingerprint = [u8; 32];

pub(crate) struct Verifier {
    login: Option<Login>,
    lifetime: Duration,
    key: hmac::Key,
    clock: Clock,
    expiries: Mutex<HashMap<Fingerprint, Duration>>,
    logins: Semaphore,
}

impl Verifier {
    pub(crate) fn new(login: Option<Login>, lifetime: Duration) -> Verifier {
        Verifier {
            login,
            lifetime,
            key: hmac::Key::new(hmac::HMAC_SHA256, &runtime::random_bytes::<32>()),
            clock: Clock::system(),
            expiries: Mutex::default(),
            logins: Semaphore::new(MAX_CONCURRENT_LOGINS),
        }
    }

    pub(crate) async fn password(&self, user: &str, password: &str) -> Result<Principal, HttpError> {
        let fingerprint = self.fingerprint(&["password", user, password]);
        if !self.is_cached(&fingerprint) {
            self.verify(fingerprint, self.lifetime, Box::pin(self.login()?.with_password(user, password))).await?;
        }
        Ok(Principal::user(user))
    }

    pub(crate) async fn token(&self, token: &str) -> Result<(), HttpError> {
        let fingerprint = self.fingerprint(&["token", token]);
        if self.is_cached(&fingerprint) {
            return Ok(());
        }
        let expires_at_ms = security::jwt::expires_at_ms(token);
        let expires_at_ms = expires_at_ms.map_err(|error| HttpError::new(401, format!("invalid token: {error}")))?;
        let left = Duration::from_millis(expires_at_ms.saturating_sub(self.clock.now_ms()).max(0) as u64);
        self.verify(fingerprint, self.lifetime.min(left), Box::pin(self.login()?.with_token(token))).await
    }

    fn login(&self) -> Result<&Login, HttpError> {
        self.login.as_ref().ok_or_else(|| HttpError::new(401, "only client certificates are accepted"))
    }

    fn fingerprint(&self, parts: &[&str]) -> Fingerprint {
        let mut context = hmac::Context::with_key(&self.key);
        for part in parts {
            context.update(&part.len().to_be_bytes());
            context.update(part.as_bytes());
        }
        let mut fingerprint = Fingerprint::default();
        fingerprint.copy_from_slice(context.sign().as_ref());
        fingerprint
    }

    fn is_cached(&self, fingerprint: &Fingerprint) -> bool {
        self.expiries.lock().get(fingerprint).is_some_and(|expiry| self.clock.monotonic() < *expiry)
    }

    async fn verify(
        &self,
        fingerprint: Fingerprint,
        lifetime: Duration,
        login: impl Future<Output = Result<(), HttpError>>,
    ) -> Result<(), HttpError> {
        let expiry = self.clock.monotonic() + lifetime;
        let turn = tokio::time::timeout(QUEUE_TIMEOUT, self.logins.acquire()).await;
        let _turn = turn.map_err(|_| HttpError::new(503, "too many callers are authenticating; retry later"))?;
        // Another request may have verified the same credentials in the meantime.
        if self.is_cached(&fingerprint) {
            return Ok(());
        }
        login.await?;
        let (mut expiries, now) = (self.expiries.lock(), self.clock.monotonic());
        if expiries.len() >= MAX_CACHED {
            expiries.retain(|_, expiry| now < *expiry);
        }
        if expiries.len() >= MAX_CACHED {
            expiries.clear();
        }
        expiries.insert(fingerprint, expiry);
        Ok(())
    }
}
