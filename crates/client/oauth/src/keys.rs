//! `Keys`: the signing keys of an identity provider. They are refreshed periodically, and early if a token has an
//! unknown key id.
//!
//! Validation does not wait for the provider: [`Keys::now`] returns the cached keys. After a key rotation, a token may
//! be signed with a key that is not cached yet, and [`Keys::hear_of_unknown`] then triggers a refresh. Such tokens
//! cause at most one request per [`MIN_REFRESH_INTERVAL`], and all of them wait for the same response.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use runtime::Random;
use security::jwt::{KeySet, KeyUse};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use types::Backoff;

use crate::{ReadError, Source};

/// The default minimum time between two refreshes that tokens trigger.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// How long the validation of a token waits for a refresh.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(15);
/// The minimum delay between refreshes, regardless of the configuration.
const MIN_DELAY: Duration = Duration::from_millis(100);
/// How often a key file is read again.
const FILE_CHECK: Duration = Duration::from_secs(10);

/// The refresh schedule of the keys (`sasl.oauthbearer.jwks.endpoint.*`).
#[derive(Clone, Copy, Debug)]
pub struct KeyTimes {
    /// The interval between refreshes.
    pub refresh: Duration,
    /// The delay after the first failure. It doubles with each further one.
    pub backoff: Duration,
    /// The maximum delay after a failure.
    pub backoff_max: Duration,
}

/// The keys of an identity provider.
pub struct Keys {
    source: Source,
    times: KeyTimes,
    /// The minimum interval between the refreshes that unknown keys trigger.
    least_between: Duration,
    /// Which keys of the set count as signing keys, by their `use` member.
    pub(crate) key_use: KeyUse,
    /// How long keys that cannot be refreshed remain fresh. `None` is without a limit.
    pub(crate) expiry: Option<Duration>,
    loaded_at: ArcSwap<Option<Instant>>,
    current: ArcSwap<KeySet>,
    /// Why the last attempt to read them failed.
    failure: ArcSwap<Option<String>>,
    /// Signals that a token needs an early refresh.
    wanted: Notify,
    /// The number of completed refresh attempts, successful or not.
    attempts: watch::Sender<u64>,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keys({}: {:?})", self.source, self.now())
    }
}

impl Keys {
    /// Starts without keys. [`Keys::keep_current`] loads them.
    pub fn new(source: Source, times: KeyTimes) -> Keys {
        Keys {
            source,
            times,
            least_between: MIN_REFRESH_INTERVAL,
            key_use: KeyUse::default(),
            expiry: None,
            loaded_at: ArcSwap::default(),
            current: ArcSwap::default(),
            failure: ArcSwap::default(),
            wanted: Notify::new(),
            attempts: watch::Sender::new(0),
        }
    }

    /// Sets the minimum interval between the refreshes that unknown keys trigger.
    #[must_use]
    pub fn least_between(self, least_between: Duration) -> Keys {
        Keys { least_between, ..self }
    }

    /// Where the keys are read from.
    pub fn source(&self) -> &Source {
        &self.source
    }

    /// The most recently loaded keys.
    pub fn now(&self) -> Arc<KeySet> {
        self.current.load_full()
    }

    /// Whether the keys have not been refreshed for longer than their expiry allows.
    pub fn are_stale(&self) -> bool {
        self.expiry.zip(**self.loaded_at.load()).is_some_and(|(expiry, loaded_at)| loaded_at.elapsed() >= expiry)
    }

    /// Why [`keep_current`](Keys::keep_current) could not read the keys at its last attempt.
    pub fn failure(&self) -> Option<String> {
        Option::clone(&self.failure.load())
    }

    /// Requests a refresh because a token has an unknown key id. Returns after the next attempt, or after a timeout.
    pub async fn hear_of_unknown(&self) {
        let mut attempts = self.attempts.subscribe();
        let before = *attempts.borrow();
        self.wanted.notify_one();
        // After the timeout, the caller uses the cached keys.
        let _ = timeout(REFRESH_TIMEOUT, attempts.wait_for(|count| *count > before)).await;
    }

    /// Reads the keys now. A set without a usable key is an error, but still replaces the old keys: the provider has
    /// withdrawn them.
    pub async fn read(&self) -> Result<(), String> {
        self.try_read().await.map_err(|error| error.message)
    }

    /// Like [`read`](Keys::read), with an error that says whether a retry may help.
    pub async fn try_read(&self) -> Result<(), ReadError> {
        let bytes = self.source.read().await?;
        let keys = KeySet::parse_for(&bytes, self.key_use).map_err(ReadError::rejected)?;
        self.loaded_at.store(Arc::new(Some(Instant::now())));
        if keys.is_empty() {
            self.current.store(Arc::new(keys));
            return Err(ReadError::rejected("the key set has no signing key, so all tokens are rejected"));
        }
        // Only a change is logged, and not each periodic refresh.
        if keys != **self.current.load() {
            tracing::info!(from = %self.source, keys = keys.len(), "loaded the token signing keys (JWKS)");
            self.current.store(Arc::new(keys));
        }
        Ok(())
    }

    /// Loads the keys, and refreshes them periodically, after a backoff if an attempt has failed, or early when
    /// `hear_of_unknown` requests it. Never returns. If the key set cannot be read or parsed, the old keys stay.
    pub async fn keep_current(&self) {
        let mut backoff = Backoff::new(self.times.backoff, self.times.backoff_max);
        let mut last_error = None;
        // When a token last triggered a refresh.
        let mut last_wanted: Option<Instant> = None;

        loop {
            let pause = match self.read().await {
                Ok(()) => {
                    if last_error.take().is_some() {
                        tracing::info!(from = %self.source, "the token signing keys (JWKS) can be loaded again");
                    }
                    backoff.reset();
                    self.until_next()
                }
                Err(error) => {
                    // An error that repeats is logged once.
                    if last_error.as_ref() != Some(&error) {
                        tracing::warn!(from = %self.source, %error, "cannot load the token signing keys (JWKS)");
                    }
                    last_error = Some(error);
                    // The random number adds jitter to the delay.
                    backoff.next_delay(Random::system().next_u64())
                }
            };
            self.failure.store(Arc::new(last_error.clone()));

            // This refresh also satisfies any pending request for one.
            // The select consumes the notification if there is one, and does not wait otherwise.
            tokio::select! {
                biased;
                () = self.wanted.notified() => {}
                () = std::future::ready(()) => {}
            }
            // This wakes the validations that wait in `hear_of_unknown`, even if the attempt has failed.
            self.attempts.send_modify(|count| *count += 1);

            // Tokens trigger at most one refresh per `least_between`, so that tokens with unknown key ids cannot flood
            // the provider. A request that arrives earlier stays pending until then.
            let wanted_again = async {
                if let Some(last) = last_wanted {
                    sleep_until(last + self.least_between).await;
                }
                self.wanted.notified().await;
            };
            tokio::select! {
                () = sleep(pause.max(MIN_DELAY)) => {}
                () = wanted_again => last_wanted = Some(Instant::now()),
            }
        }
    }

    /// The delay between a successful read and the next one.
    fn until_next(&self) -> Duration {
        match self.source {
            Source::File(..) => FILE_CHECK,
            Source::Endpoint(_) => self.times.refresh,
        }
    }
}
