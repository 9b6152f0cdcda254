//! Remembers verified credentials for a short time, and limits concurrent verifications.

use std::collections::HashMap;
use std::time::Duration;

use crate::HttpError;
use aws_lc_rs::hmac;
use parking_lot::Mutex;
use runtime::Clock;
use security::Principal;
use tokio::sync::Semaphore;

use crate::access::login::Login;

/// Remembered credentials. When the cache is full of live entries, it is emptied.
const MAX_CACHED: usize = 10_000;
/// The same limit for the memory of the principals and groups that brokers have reported.
const MAX_CACHED_BYTES: usize = 16 << 20;
const MAX_CONCURRENT_LOGINS: usize = 16;
/// How long a request waits for its turn to be verified.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

/// An HMAC of the credentials under a random key. The cache holds no password.
type Fingerprint = [u8; 32];

/// Credentials that the cluster has accepted.
struct Verified {
    expiry: Duration,
    /// The principal, if the broker has reported it.
    principal: Option<Principal>,
    /// About how much memory the principal takes.
    bytes: usize,
}

#[derive(Default)]
struct Cache {
    entries: HashMap<Fingerprint, Verified>,
    /// At least the sum of the entries' bytes.
    bytes: usize,
}

impl Cache {
    /// Adds an entry. A full cache first drops its expired entries, and all entries if it is still full.
    fn insert(&mut self, fingerprint: Fingerprint, verified: Verified, now: Duration) {
        if self.is_full() {
            self.entries.retain(|_, known| now < known.expiry);
            self.bytes = self.entries.values().map(|known| known.bytes).sum();
        }
        if self.is_full() {
            *self = Cache::default();
        }
        self.bytes += verified.bytes;
        self.entries.insert(fingerprint, verified);
    }

    fn is_full(&self) -> bool {
        self.entries.len() >= MAX_CACHED || self.bytes >= MAX_CACHED_BYTES
    }
}

pub(crate) struct Verifier {
    /// The broker's SASL listener that checks credentials. `None` if only client certificates are accepted.
    login: Option<Login>,
    /// How long verified credentials are remembered.
    lifetime: Duration,
    key: hmac::Key,
    clock: Clock,
    cache: Mutex<Cache>,
    logins: Semaphore,
}

impl Verifier {
    pub(crate) fn new(login: Option<Login>, lifetime: Duration) -> Verifier {
        Verifier {
            login,
            lifetime,
            key: hmac::Key::new(hmac::HMAC_SHA256, &runtime::random_bytes::<32>()),
            clock: Clock::system(),
            cache: Mutex::default(),
            logins: Semaphore::new(MAX_CONCURRENT_LOGINS),
        }
    }

    /// Verifies a user's password, from the cache or by a SASL login at a broker.
    pub(crate) async fn password(&self, user: &str, password: &str) -> Result<Principal, HttpError> {
        let fingerprint = self.fingerprint(&["password", user, password]);
        if self.cached(&fingerprint).is_none() {
            // The principal follows from the user name, so only the success of the login matters.
            self.verify(fingerprint, self.lifetime, Box::pin(self.login()?.with_password(user, password))).await?;
        }
        Ok(Principal::user(user))
    }

    /// Verifies a token. Returns its principal if the broker has reported it.
    pub(crate) async fn token(&self, token: &str) -> Result<Option<Principal>, HttpError> {
        let fingerprint = self.fingerprint(&["token", token]);
        if let Some(principal) = self.cached(&fingerprint) {
            return Ok(principal);
        }
        let expires_at_ms = security::jwt::expires_at_ms(token);
        let expires_at_ms = expires_at_ms.map_err(|error| HttpError::new(401, format!("invalid token: {error}")))?;
        // The cache must not accept the token after it has expired.
        let left = Duration::from_millis(expires_at_ms.saturating_sub(self.clock.now_ms()).max(0) as u64);
        self.verify(fingerprint, self.lifetime.min(left), Box::pin(self.login()?.with_token(token))).await
    }

    fn login(&self) -> Result<&Login, HttpError> {
        self.login.as_ref().ok_or_else(|| HttpError::new(401, "only client certificates are accepted"))
    }

    fn fingerprint(&self, parts: &[&str]) -> Fingerprint {
        let mut context = hmac::Context::with_key(&self.key);
        for part in parts {
            // The length keeps the parts apart, so that `ab`, `c` and `a`, `bc` get different fingerprints.
            context.update(&part.len().to_be_bytes());
            context.update(part.as_bytes());
        }
        let mut fingerprint = Fingerprint::default();
        fingerprint.copy_from_slice(context.sign().as_ref());
        fingerprint
    }

    /// `None` unless the credentials have a live entry. The inner option is the principal, if the broker has reported
    /// it.
    fn cached(&self, fingerprint: &Fingerprint) -> Option<Option<Principal>> {
        let cache = self.cache.lock();
        let verified = cache.entries.get(fingerprint).filter(|known| self.clock.monotonic() < known.expiry)?;
        Some(verified.principal.clone())
    }

    /// Runs `login` within the limit on concurrent logins, and remembers a success for `lifetime`. A failure is not
    /// remembered. Returns the principal if the broker has reported it.
    async fn verify(
        &self,
        fingerprint: Fingerprint,
        lifetime: Duration,
        login: impl Future<Output = Result<Option<Principal>, HttpError>>,
    ) -> Result<Option<Principal>, HttpError> {
        // The lifetime can be what remains of a token's, so it must count from before the wait and the login.
        let expiry = self.clock.monotonic() + lifetime;
        let permit = tokio::time::timeout(QUEUE_TIMEOUT, self.logins.acquire()).await;
        let _permit = permit.map_err(|_| HttpError::new(503, "too many callers are authenticating; retry later"))?;
        // Another request may have verified the same credentials in the meantime.
        if let Some(principal) = self.cached(&fingerprint) {
            return Ok(principal);
        }

        let principal = login.await?;
        // The entry's memory is estimated from the principal and its groups, each of which is a `Principal` too.
        let names = principal.iter().flat_map(|principal| principal.groups().iter().chain([principal]));
        let bytes = names.map(|name| size_of::<Principal>() + name.name().len()).sum();
        let verified = Verified { expiry, principal: principal.clone(), bytes };
        self.cache.lock().insert(fingerprint, verified, self.clock.monotonic());
        Ok(principal)
    }
}
