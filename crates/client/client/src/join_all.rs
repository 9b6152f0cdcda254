//! Runs a few futures concurrently on the caller's task, such as requests to several brokers.

use std::pin::Pin;
use std::task::Poll;

/// A boxed future.
pub(crate) type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Waits for all futures and returns their outputs in the same order.
pub(crate) async fn join_all<T>(futures: Vec<Boxed<'_, T>>) -> Vec<T> {
    // A slot is `Err` with the future while that runs, and `Ok` with its output afterwards. Neither means a failure.
    let mut running: Vec<Result<T, Boxed<'_, T>>> = futures.into_iter().map(Err).collect();
    std::future::poll_fn(|context| {
        let mut all_done = true;
        for slot in &mut running {
            if let Err(future) = slot {
                match future.as_mut().poll(context) {
                    Poll::Ready(outcome) => *slot = Ok(outcome),
                    Poll::Pending => all_done = false,
                }
            }
        }
        if all_done { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    running.into_iter().filter_map(Result::ok).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::time::{Instant, sleep};

    #[tokio::test(start_paused = true)]
    async fn waits_overlap_and_outcomes_keep_their_order() {
        let start = Instant::now();
        let after = |seconds| -> Boxed<'_, u64> {
            Box::pin(async move {
                sleep(Duration::from_secs(seconds)).await;
                seconds
            })
        };
        assert_eq!(join_all(vec![after(3), after(1), after(2)]).await, [3, 1, 2]);
        assert_eq!(start.elapsed().as_secs(), 3);
    }
}
