//! Notices operations that make no progress: one that does not return, and one that keeps failing.
//!
//! They raise a condition: a problem that the cluster's health reports until its `Raiser` is dropped.
//! Neither raises anything while the operation works, so the record path takes no lock for them.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use conditions::{Condition, Conditions, Raiser};
use tokio::time::{Instant, sleep, timeout};
use vltava_client::environment::{clock, random};

/// A request to Kafka that takes longer is stalled. A change of the leader takes less.
pub(crate) const KAFKA_STALL_TIMEOUT: Duration = Duration::from_secs(7);
/// An operation is stalled when it fails this long after its first failure.
const RETRY_STALL_TIMEOUT: Duration = Duration::from_secs(4);

/// Awaits `work`. If that takes longer than `stall_timeout`, it raises a condition until `work` returns.
pub(crate) async fn watch<T>(
    conditions: &Conditions,
    stall_timeout: Duration,
    condition: impl FnOnce() -> Condition,
    work: impl Future<Output = T>,
) -> T {
    let mut work = pin!(work);
    if let Ok(outcome) = timeout(stall_timeout, &mut work).await {
        return outcome;
    }
    let raiser = conditions.raiser();
    raiser.raise_now(condition().since(ms_before_now(stall_timeout)));
    work.await
}

/// Watches a call, such as a source's `poll`, that may wait for data without a limit, so that a plain timeout cannot
/// tell a hang from an idle source. Raises a condition while the call has not been idle for `stall_timeout`.
///
/// `was_idle` returns whether the call has waited for data since the last check. This future never completes: the
/// caller polls it beside the call, and drops it afterwards, which clears the condition.
pub(crate) async fn watch_unless_idle(
    conditions: &Conditions,
    stall_timeout: Duration,
    condition: impl Fn() -> Condition,
    was_idle: impl Fn() -> bool,
) -> Infallible {
    let mut idle_at = Instant::now();
    let mut raiser = None;
    loop {
        // `was_idle` is only sampled, so the condition starts and ends up to one such interval late.
        sleep(stall_timeout / 4).await;
        if was_idle() {
            idle_at = Instant::now();
            // Dropping the raiser clears the condition.
            raiser = None;
        } else if raiser.is_none() && idle_at.elapsed() >= stall_timeout {
            // `raise_now` announces the condition without a delay, and `since` dates it back to the last idle check.
            raiser.insert(conditions.raiser()).raise_now(condition().since(ms_before_now(idle_at.elapsed())));
        }
    }
}

/// The failures of one operation since its last success. Dropping it clears the condition.
///
/// Only a further failure raises the condition, not a timer, because an idle task may have no success to report.
#[derive(Default)]
pub(crate) struct Stall(Option<Series>);

struct Series {
    first: Instant,
    first_ms: i64,
    raiser: Raiser,
}

impl Stall {
    /// Counts a failure. Returns whether the condition is raised.
    pub fn failed(&mut self, conditions: &Conditions, condition: impl FnOnce() -> Condition) -> bool {
        let begin = || Series { first: Instant::now(), first_ms: clock().now_ms(), raiser: conditions.raiser() };
        let series = self.0.get_or_insert_with(begin);
        let is_stalled = series.first.elapsed() >= RETRY_STALL_TIMEOUT;
        if is_stalled {
            series.raiser.raise_now(condition().since(series.first_ms));
        }
        is_stalled
    }

    pub fn succeeded(&mut self) {
        self.0 = None;
    }

    pub fn is_failing(&self) -> bool {
        self.0.is_some()
    }
}

fn ms_before_now(time: Duration) -> i64 {
    clock().now_ms() - time.as_millis() as i64
}

/// The conditions of a worker.
pub(crate) fn new_conditions(url: &str) -> Conditions {
    let conditions = Conditions::new(&format!("Connect worker {url}"), clock(), random());
    // The messages of conditions can use the placeholder `{url}`.
    conditions.set_value("url", url);
    conditions
}

#[cfg(test)]
mod tests {
    use conditions::table::services::TASK_STALLED;

    use super::*;

    fn stalled() -> Condition {
        TASK_STALLED.because("a cause").connector("c").task(0)
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_later_failure_raises_the_condition() {
        let conditions = new_conditions("http://worker");
        let mut stall = Stall::default();
        assert!(!stall.failed(&conditions, stalled));
        tokio::time::advance(RETRY_STALL_TIMEOUT).await;
        assert_eq!(conditions.count(), 0);
        assert!(stall.failed(&conditions, stalled));
        assert_eq!(conditions.list().conditions.len(), 1);
        stall.succeeded();
        assert_eq!(conditions.count(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn call_that_waits_for_data_is_not_stalled_but_one_that_hangs_is() {
        let conditions = new_conditions("http://worker");
        let is_idle = std::cell::Cell::new(true);
        let steps = async {
            for (idle, expected) in [(true, 0), (false, 1), (true, 0), (false, 1)] {
                is_idle.set(idle);
                sleep(KAFKA_STALL_TIMEOUT * 2).await;
                assert_eq!(conditions.list().conditions.len(), expected);
            }
        };
        tokio::select! {
            () = steps => {}
            never = watch_unless_idle(&conditions, KAFKA_STALL_TIMEOUT, stalled, || is_idle.get()) => match never {},
        }
        assert_eq!(conditions.count(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_call_holds_the_condition_until_it_returns() {
        let conditions = new_conditions("http://worker");
        for (time, expected) in [(KAFKA_STALL_TIMEOUT / 2, 0), (KAFKA_STALL_TIMEOUT * 2, 1)] {
            let work = async {
                sleep(time).await;
                conditions.list().conditions.len()
            };
            assert_eq!(watch(&conditions, KAFKA_STALL_TIMEOUT, stalled, work).await, expected);
            assert_eq!(conditions.count(), 0);
        }
    }
}
