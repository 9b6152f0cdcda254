//! Runs the operations of a batched request concurrently. All start before the first is awaited, so a log commits their
//! records together instead of one at a time.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

/// The maximum number of concurrent operations. Each takes 1 to 2 KB while it waits, and a request may have hundreds of
/// thousands.
pub(crate) const AT_ONCE: usize = 1_000;

enum Begun<F: Future> {
    Waiting(Pin<Box<F>>),
    Over(F::Output),
}

/// Starts all futures before it awaits any. The results are in the order of the futures. Each future must submit its
/// work in its first poll, because it is not polled again until the earlier ones are complete. Callers pass at most
/// `AT_ONCE` futures at a time.
pub(crate) async fn together<F: Future>(each: Vec<F>) -> Vec<F::Output> {
    let mut begun = Vec::with_capacity(each.len());
    for future in each {
        let mut future = Box::pin(future);
        // Poll the future once without waiting for it, so that it submits its work.
        let first = poll_fn(|task| Poll::Ready(future.as_mut().poll(task))).await;
        begun.push(match first {
            Poll::Ready(output) => Begun::Over(output),
            Poll::Pending => Begun::Waiting(future),
        });
    }

    let mut outputs = Vec::with_capacity(begun.len());
    for work in begun {
        outputs.push(match work {
            Begun::Over(output) => output,
            Begun::Waiting(future) => future.await,
        });
    }
    outputs
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::Barrier;
    use tokio::time::timeout;

    use super::*;

    async fn meet(barrier: &Barrier, number: i32) -> i32 {
        barrier.wait().await;
        number
    }

    #[tokio::test(start_paused = true)]
    async fn all_futures_start_before_any_is_awaited() {
        let barrier = Barrier::new(3);
        let all = (1..=3).map(|number| meet(&barrier, number)).collect();
        let met = timeout(Duration::from_secs(1), together(all)).await;
        assert_eq!(met.expect("they wait for each other"), [1, 2, 3]);
        assert_eq!(together(vec![std::future::ready('a')]).await, ['a']);
    }
}
