//! The writes that wait for the high watermark, in the order of their offsets. A new high watermark wakes only
//! those that it completes.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Poll, Waker};

use parking_lot::Mutex;
use types::Offset;

/// The end offset of a request's records, and a number that tells retries of one batch apart.
type Key = (Offset, u64);

#[derive(Debug, Default)]
pub(super) struct CommitWaiters(Mutex<VecDeque<(Key, Waker)>>);

struct Entered<'w>(&'w CommitWaiters, Key);

impl CommitWaiters {
    /// Returns once `is_decided` holds. The future must stay in one task.
    pub(super) async fn wait(&self, end: Offset, is_decided: impl Fn() -> bool) {
        let mut entered = None;
        poll_fn(|context| {
            if entered.is_none() {
                if is_decided() {
                    return Poll::Ready(());
                }
                entered = Some(self.enter(end, context.waker()));
            }
            if is_decided() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    fn enter(&self, end: Offset, waker: &Waker) -> Entered<'_> {
        let mut list = self.0.lock();
        let index = list.partition_point(|(key, _)| key.0 <= end);
        let key = (end, index.checked_sub(1).map_or(0, |before| list[before].0.1 + 1));
        list.insert(index, (key, waker.clone()));
        Entered(self, key)
    }

    pub(super) fn wake_up_to(&self, offset: Offset) {
        self.0.lock().iter().take_while(|(key, _)| key.0 <= offset).for_each(|(_, waker)| waker.wake_by_ref());
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        let mut list = self.0.0.lock();
        if let Ok(index) = list.binary_search_by_key(&self.1, |(key, _)| *key) {
            list.remove(index);
        }
        if list.is_empty() {
            list.shrink_to(8);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_high_watermark_wakes_exactly_the_requests_that_it_completes() {
        let (waiters, random) = (CommitWaiters::default(), runtime::Random::seeded(1));
        let (mut live, below) = (Vec::new(), |limit: usize| random.next_u64() as usize % limit);
        for _ in 0..500 {
            let (end, count) = (below(20) as Offset, Arc::<Count>::default());
            live.push((waiters.enter(end, &count.clone().into()), end, count));
            if below(2) == 0 {
                live.swap_remove(below(live.len()));
            }
            let committed = below(20) as Offset;
            waiters.wake_up_to(committed);
            for (_, end, count) in &live {
                assert_eq!(count.0.swap(0, Ordering::Relaxed), usize::from(*end <= committed));
            }
            assert_eq!(waiters.0.lock().len(), live.len());
        }
    }
}
