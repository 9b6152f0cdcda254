//! Caches credentials for half of their lifetime.
//!
//! MSK ends a session when its credentials expire, and a connection re-authenticates after three quarters of its session
//! or more. So each re-authentication uses new credentials, and sessions do not shrink.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use runtime::Clock;
use tokio::sync::Mutex;

use crate::{Credentials, Error};

/// How often credentials without an expiry are read again, because another program may replace a profile's keys.
const RELOAD_INTERVAL: Duration = Duration::from_secs(60);
/// How long a login waits for a renewal while the old credentials are valid.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause after a failed renewal, in which logins use the old credentials at once.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Cache {
    /// The credentials, and the monotonic time at which to renew them.
    current: Mutex<Option<(Credentials, Duration)>>,
    /// Whether the next login must renew the credentials even if they are not due.
    is_stale: AtomicBool,
}

impl Cache {
    /// Makes the next login renew the credentials, because MSK has reported that they have expired or are about to.
    pub(crate) fn mark_stale(&self) {
        self.is_stale.store(true, Ordering::Relaxed);
    }

    /// Returns the credentials for a login, which is a connection's SASL authentication. It awaits `fetch` only if they
    /// are missing, due for renewal or marked as stale.
    /// While the old credentials are valid, a failed or slow fetch returns them instead of an error.
    pub(crate) async fn get(
        &self,
        clock: &Clock,
        fetch: impl Future<Output = Result<Credentials, Error>>,
    ) -> Result<Credentials, Error> {
        // The lock is held during the renewal, so that concurrent logins share one request.
        let mut current = self.current.lock().await;
        let is_stale = self.is_stale.swap(false, Ordering::Relaxed);
        let is_valid = |credentials: &Credentials| credentials.expires_ms.is_none_or(|end| clock.now_ms() < end);

        let renewed = match current.as_mut().filter(|(old, _)| is_valid(old)) {
            // There are no valid credentials to fall back on, so the login waits for the fetch and fails with it.
            None => fetch.await?,
            Some((old, renew_at)) if clock.monotonic() < *renew_at && !is_stale => return Ok(old.clone()),
            Some((old, renew_at)) => {
                // The next attempt is scheduled before the fetch, because the caller may drop this future during it.
                *renew_at = clock.monotonic() + RETRY_INTERVAL;
                let timed_out = |_| Err(Error::retriable(format!("no response within {RENEWAL_TIMEOUT:?}")));
                match tokio::time::timeout(RENEWAL_TIMEOUT, fetch).await.unwrap_or_else(timed_out) {
                    Ok(renewed) => renewed,
                    Err(error) => {
                        tracing::warn!(%error, "cannot renew the AWS credentials; using the current ones until they expire");
                        return Ok(old.clone());
                    }
                }
            }
        };

        if !is_valid(&renewed) {
            return Err(Error::retriable("the new AWS credentials have expired already: check this machine's clock"));
        }

        let half_of_remaining_life =
            |end: i64| Duration::from_millis(end.saturating_sub(clock.now_ms()).max(0).unsigned_abs() / 2);
        *current = Some((
            renewed.clone(),
            clock.monotonic() + renewed.expires_ms.map_or(RELOAD_INTERVAL, half_of_remaining_life),
        ));
        Ok(renewed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn credentials_are_renewed_at_half_of_their_life_and_outlast_an_outage() {
        let clock = Clock::manual(0);
        let cache = Cache::default();
        // Seconds to wait, the key that the source would issue for one minute, and the key that is used.
        for (seconds, issued, expected) in [
            (0, Some("a"), Some("a")),
            (29, Some("b"), Some("a")),
            (1, Some("b"), Some("b")),
            (45, None, Some("b")),
            (1, Some("c"), Some("b")),
            (14, None, None),
            (0, Some("c"), Some("c")),
        ] {
            clock.advance(Duration::from_secs(seconds));
            let issue =
                |id| Credentials { expires_ms: Some(clock.now_ms() + 60_000), ..Credentials::new(id, "", None) };
            let used = cache.get(&clock, async { issued.map(issue).ok_or(Error::retriable("down")) }).await;
            assert_eq!(used.ok().map(|it| it.key_id).as_deref(), expected, "at {} ms", clock.now_ms());
        }
    }
}
