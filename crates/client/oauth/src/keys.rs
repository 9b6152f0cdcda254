//! `Keys`: the keys of an identity provider, read again from time to time, and earlier when a token names one that is not there.
//!
//! Nobody who checks a token waits for the provider: [`Keys::now`] is what was read last. A provider that changes its keys may sign with a new one before
//! it was read here; [`Keys::hear_of_unknown`] has them read again for that. However many such tokens come, the provider is asked once in
//! [`LEAST_BETWEEN`]: all of them wait for the same answer.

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

/// The shortest time from one reading to the next that a token brings about.
const LEAST_BETWEEN: Duration = Duration::from_secs(10);
/// How long a token waits for keys to be read.
const PATIENCE: Duration = Duration::from_secs(15);
/// The shortest pause, whatever is configured.
const LEAST_PAUSE: Duration = Duration::from_millis(100);
/// How often a file is looked at.
const FILE_CHECK: Duration = Duration::from_secs(10);

/// When keys are read again (`sasl.oauthbearer.jwks.endpoint.*`).
#[derive(Clone, Copy, Debug)]
pub struct KeyTimes {
    /// From one reading to the next.
    pub refresh: Duration,
    /// After the first failure; doubles with each further one.
    pub backoff: Duration,
    /// The longest pause after a failure.
    pub backoff_max: Duration,
}

/// The keys of an identity provider.
pub struct Keys {
    source: Source,
    times: KeyTimes,
    least_between: Duration,
    pub(crate) key_use: KeyUse,
    /// How long keys that cannot be refreshed remain fresh. `None` is without a limit.
    pub(crate) expiry: Option<Duration>,
    loaded_at: ArcSwap<Option<Instant>>,
    current: ArcSwap<KeySet>,
    /// Why the last attempt to read them failed.
    failure: ArcSwap<Option<String>>,
    /// Somebody wants them read before their time.
    wanted: Notify,
    /// How often they were read, or could not be.
    readings: watch::Sender<u64>,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keys({}: {:?})", self.source, self.now())
    }
}

impl Keys {
    /// None yet: [`Keys::keep_current`] reads them.
    pub fn new(source: Source, times: KeyTimes) -> Keys {
        Keys {
            source,
            times,
            least_between: LEAST_BETWEEN,
            key_use: KeyUse::default(),
            expiry: None,
            loaded_at: ArcSwap::default(),
            current: ArcSwap::default(),
            failure: ArcSwap::default(),
            wanted: Notify::new(),
            readings: watch::Sender::new(0),
        }
    }

    /// The same, reading at most once in this time for unknown keys.
    #[must_use]
    pub fn least_between(self, least_between: Duration) -> Keys {
        Keys { least_between, ..self }
    }

    /// Where the keys are read from.
    pub fn source(&self) -> &Source {
        &self.source
    }

    /// The keys as they were read last.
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

    /// A token names a key that is not there. Returns when they have been read once more, or could not be.
    pub async fn hear_of_unknown(&self) {
        let mut readings = self.readings.subscribe();
        let before = *readings.borrow();
        self.wanted.notify_one();
        // Whoever has waited long enough makes do with the keys there are.
        let _ = timeout(PATIENCE, readings.wait_for(|count| *count > before)).await;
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
        if keys != **self.current.load() {
            tracing::info!(from = %self.source, keys = keys.len(), "loaded the token signing keys (JWKS)");
            self.current.store(Arc::new(keys));
        }
        Ok(())
    }

    /// Reads the keys, and again when it is time; never returns. What cannot be read changes nothing.
    pub async fn keep_current(&self) {
        let mut backoff = Backoff::new(self.times.backoff, self.times.backoff_max);
        let mut last_error = None;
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
                    if last_error.as_ref() != Some(&error) {
                        tracing::warn!(from = %self.source, %error, "cannot load the token signing keys (JWKS)");
                    }
                    last_error = Some(error);
                    backoff.next_delay(Random::system().next_u64())
                }
            };
            self.failure.store(Arc::new(last_error.clone()));
            // This reading is the one that was wanted until now.
            tokio::select! {
                biased;
                () = self.wanted.notified() => {}
                () = std::future::ready(()) => {}
            }
            self.readings.send_modify(|count| *count += 1);
            let wanted_again = async {
                if let Some(last) = last_wanted {
                    sleep_until(last + self.least_between).await;
                }
                self.wanted.notified().await;
            };
            tokio::select! {
                () = sleep(pause.max(LEAST_PAUSE)) => {}
                () = wanted_again => last_wanted = Some(Instant::now()),
            }
        }
    }

    fn until_next(&self) -> Duration {
        match self.source {
            Source::File(..) => FILE_CHECK,
            Source::Endpoint(_) => self.times.refresh,
        }
    }
}
