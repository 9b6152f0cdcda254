//! Waiting for what cannot be heard of otherwise.

use std::time::Duration;

/// Longer than anything takes on a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);
const FIRST_PAUSE: Duration = Duration::from_millis(5);
/// The pause grows, because an attempt often costs a request to an unoptimized broker.
const MAX_PAUSE: Duration = Duration::from_millis(25);

/// Asks again and again until it holds.
///
/// # Panics
///
/// When it does not within two minutes.
pub async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let reached = tokio::time::timeout(PATIENCE, async {
        let mut pause = FIRST_PAUSE;
        while !holds().await {
            tokio::time::sleep(pause).await;
            pause = MAX_PAUSE.min(pause + pause / 8);
        }
    });
    assert!(reached.await.is_ok(), "{what}: not within {PATIENCE:?}");
}
