//! The library `object_store` renews a token some minutes before it expires, and fails the request if the renewal
//! fails. This module uses the old token meanwhile.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use object_store::CredentialProvider;
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a token may be used after the library has last returned it. The library renews Google's tokens with four
/// minutes left, and the others with five. The remaining minute is for the request itself and for clock skew.
const GRACE: Duration = Duration::from_secs(180);
/// How long a request waits for a renewal while the old token is valid.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(5);

type Provider<T> = Arc<dyn CredentialProvider<Credential = T>>;

/// A source of credentials that falls back on the last token.
struct KeepsLast<T> {
    provider: Provider<T>,
    /// The last token, and when the library last returned it.
    last: Mutex<Option<(Instant, Arc<T>)>>,
}

/// Wraps a source of credentials, so that a failed or slow renewal uses the last token for up to `GRACE`.
pub(crate) fn tolerant<T: Send + Sync + 'static>(provider: &Provider<T>) -> Provider<T> {
    Arc::new(KeepsLast { provider: provider.clone(), last: Mutex::default() })
}

/// Shows no credential.
impl<T> Debug for KeepsLast<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeepsLast").finish_non_exhaustive()
    }
}

impl<T: Send + Sync + 'static> CredentialProvider for KeepsLast<T> {
    type Credential = T;

    // The signature that `async_trait` gives the library's method.
    fn get_credential<'s, 'f>(&'s self) -> BoxFuture<'f, object_store::Result<Arc<T>>>
    where
        's: 'f,
        Self: 'f,
    {
        Box::pin(async move {
            let valid = self.last.lock().clone().filter(|(at, _)| at.elapsed() < GRACE);
            // The library returns its cached token at once unless that is due for renewal.
            let renewal = self.provider.get_credential();
            let credential = match valid {
                None => renewal.await?,
                Some((_, old)) => match tokio::time::timeout(RENEWAL_TIMEOUT, renewal).await {
                    Ok(Ok(credential)) => credential,
                    // The time is not updated, so the grace period runs out if the failures continue.
                    _ => return Ok(old),
                },
            };
            *self.last.lock() = Some((Instant::now(), credential.clone()));
            Ok(credential)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[derive(Debug)]
    struct IssuesOnce(AtomicBool);

    impl CredentialProvider for IssuesOnce {
        type Credential = u8;

        fn get_credential<'s, 'f>(&'s self) -> BoxFuture<'f, object_store::Result<Arc<u8>>>
        where
            's: 'f,
        {
            let error = object_store::Error::Generic { store: "test", source: "no token".into() };
            Box::pin(std::future::ready(if self.0.swap(true, Ordering::Relaxed) {
                Err(error)
            } else {
                Ok(Arc::new(7))
            }))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn failed_renewal_fails_no_request_while_the_token_is_valid() {
        let provider = tolerant(&(Arc::new(IssuesOnce(false.into())) as Provider<u8>));
        for _ in 0..2 {
            assert_eq!(*provider.get_credential().await.unwrap(), 7);
            tokio::time::sleep(GRACE / 2).await;
        }
        assert!(provider.get_credential().await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn token_with_four_minutes_left_is_not_used_in_its_last_minute() {
        let provider = tolerant(&(Arc::new(IssuesOnce(false.into())) as Provider<u8>));
        provider.get_credential().await.unwrap();
        tokio::time::sleep(Duration::from_secs(3 * 60)).await;
        assert!(provider.get_credential().await.is_err());
    }
}
