//! Waits for events, with one deadline for all tests.

use std::fmt::Debug;
use std::time::Duration;

/// Longer than anything takes on a busy machine. A test that passes never waits this long.
pub const DEADLINE: Duration = Duration::from_secs(120);
const FIRST_PAUSE: Duration = Duration::from_millis(5);
/// The pause grows, because an attempt often costs a request to an unoptimized broker.
const MAX_PAUSE: Duration = Duration::from_millis(25);

/// Waits for a future.
///
/// # Panics
///
/// At the [`DEADLINE`].
pub async fn in_time<T>(what: &str, work: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, work).await.unwrap_or_else(|_| panic!("{what}: not within {DEADLINE:?}"))
}

/// Repeats a query until its result passes the test, and returns that result.
///
/// # Panics
///
/// At the [`DEADLINE`], with the last result.
pub async fn wait_until<T: Debug>(what: &str, mut query: impl AsyncFnMut() -> T, holds: impl Fn(&T) -> bool) -> T {
    let mut last = None;
    let reached = tokio::time::timeout(DEADLINE, async {
        let mut pause = FIRST_PAUSE;
        loop {
            let result = query().await;
            if holds(&result) {
                return result;
            }
            last = Some(result);
            tokio::time::sleep(pause).await;
            pause = MAX_PAUSE.min(pause + pause / 8);
        }
    });
    let reached = reached.await;
    reached.unwrap_or_else(|_| match last {
        Some(last) => panic!("{what}: not within {DEADLINE:?}; the last result was {last:?}"),
        None => panic!("{what}: the first query did not end within {DEADLINE:?}"),
    })
}

/// Repeats a query until its result equals `expected`.
///
/// # Panics
///
/// At the [`DEADLINE`], with the last result.
pub async fn eventually_eq<T: Debug + PartialEq<U>, U: Debug>(what: &str, query: impl AsyncFnMut() -> T, expected: U) {
    let what = format!("{what} (expected {expected:?})");
    wait_until(&what, query, |result| *result == expected).await;
}

/// Repeats a check until it holds. If the check looks at a value, use [`eventually_eq`] or [`wait_until`], which print it.
///
/// # Panics
///
/// At the [`DEADLINE`].
pub async fn eventually(what: &str, holds: impl AsyncFnMut() -> bool) {
    wait_until(what, holds, |holds| *holds).await;
}
