//! Requests that wait for an offset, such as delayed produce requests for the high watermark. They are kept in the
//! order of their offsets, so a new high watermark wakes only those that it completes.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Poll, Waker};

use crate::Offset;
use crate::primitives::{AtomicBool, Mutex, Ordering, planted};

/// An empty list keeps memory for this many requests.
const RETAINED_WAITERS: usize = 8;

/// The end offset of a request's records, and a number that distinguishes the retries of one batch.
type Key = (Offset, u64);

/// The requests that wait for offsets of one partition.
///
/// They must check their condition under a lock that the other thread takes before [`OffsetWaiters::wake_up_to`].
/// Then either the check sees the change, or that call sees the request.
#[derive(Debug, Default)]
pub struct OffsetWaiters {
    /// Lets an append without waiters skip the lock. The condition's lock orders it, so `Relaxed` is enough.
    has_any: AtomicBool,
    list: Mutex<VecDeque<(Key, Waker)>>,
}

/// Keeps a request in the list.
struct Entry<'w> {
    waiters: &'w OffsetWaiters,
    key: Key,
    task: TaskId,
}

/// Detects whether a future has moved to another task, without a lock or a second clone of the waker.
#[derive(Clone, Copy, PartialEq, Eq)]
struct TaskId(usize, usize);

impl TaskId {
    #[inline]
    fn of(waker: &Waker) -> TaskId {
        TaskId(waker.data().addr(), std::ptr::from_ref(waker.vtable()).addr())
    }
}

impl OffsetWaiters {
    /// Returns once `is_decided` holds. It takes no lock of its own if that is so at once.
    pub async fn wait(&self, end: Offset, is_decided: impl Fn() -> bool) {
        if !is_decided() {
            self.wait_for(end, || is_decided().then_some(())).await;
        }
    }

    /// Waits until `check` returns `Some`, and returns that value. `check` runs at once, and then at each poll, such as
    /// after a call of `wake_up_to` with an offset of at least `end`. It must take the lock of the condition.
    pub async fn wait_for<T>(&self, end: Offset, check: impl Fn() -> Option<T>) -> T {
        let mut entry: Option<Entry<'_>> = None;
        poll_fn(|context| {
            // Enter the list at the first poll, and again if the future has moved to a task with another waker.
            let is_entered = entry.as_ref().is_some_and(|entry| entry.task == TaskId::of(context.waker()));
            if !is_entered {
                // `planted` is true only in a test that turns this deliberate bug on. The bug checks before entering
                // the list, and so misses a change in between.
                if planted("check-before-entering") && check().is_none() {
                    entry = Some(self.enter(end, context.waker()));
                    return Poll::Pending;
                }
                // The assignment drops any earlier entry, which removes the old waker from the list.
                entry = Some(self.enter(end, context.waker()));
            }
            // The check follows the entry, so a change after it finds the waker in the list.
            check().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Inserts a waker after all entries with the same or a lower offset. Dropping the result removes it.
    fn enter(&self, end: Offset, waker: &Waker) -> Entry<'_> {
        let mut list = self.list.lock();
        let index = list.partition_point(|(key, _)| key.0 <= end);
        // One more than the previous entry's number, so that the keys stay sorted and unique.
        let number = index.checked_sub(1).map_or(0, |before| list[before].0.1 + 1);
        let key = (end, number);

        list.insert(index, (key, waker.clone()));
        self.has_any.store(true, Ordering::Relaxed);
        Entry { waiters: self, key, task: TaskId::of(waker) }
    }

    /// Wakes the requests whose records end at or before this offset.
    /// They stay in the list until their futures are dropped.
    #[inline]
    pub fn wake_up_to(&self, offset: Offset) {
        if !self.has_any.load(Ordering::Relaxed) {
            return;
        }
        for (_, waker) in self.list.lock().iter().take_while(|(key, _)| key.0 <= offset) {
            waker.wake_by_ref();
        }
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        let mut list = self.waiters.list.lock();
        if let Ok(index) = list.binary_search_by_key(&self.key, |(key, _)| *key) {
            list.remove(index);
        }
        if list.is_empty() {
            list.shrink_to(RETAINED_WAITERS);
            self.waiters.has_any.store(false, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;
    use std::sync::atomic::AtomicUsize;
    use std::task::{Context, Wake};

    use shuttle::future::block_on;
    use shuttle::thread;

    use super::*;
    use crate::checker::{explore, finds};

    #[derive(Default)]
    struct Partition {
        high_watermark: Mutex<Offset>,
        waiters: OffsetWaiters,
    }

    fn producer_and_follower() {
        let partition = Arc::new(Partition::default());
        let shared = partition.clone();
        thread::spawn(move || {
            *shared.high_watermark.lock() = 1;
            shared.waiters.wake_up_to(1);
        });
        block_on(partition.waiters.wait(1, || *partition.high_watermark.lock() >= 1));
    }

    #[test]
    fn committed_request_is_always_woken() {
        explore(producer_and_follower);
    }

    #[test]
    fn checker_finds_a_request_that_enters_too_late() {
        finds("check-before-entering", "deadlock", producer_and_follower);
    }

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn high_watermark_wakes_exactly_the_requests_that_it_completes() {
        explore(|| {
            let mut seed = 1u64;
            let mut below = |limit: usize| {
                seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                (seed >> 33) as usize % limit
            };
            let waiters = OffsetWaiters::default();
            let mut live = Vec::new();
            for _ in 0..500 {
                let end = below(20) as Offset;
                let count = Arc::<Count>::default();
                live.push((waiters.enter(end, &count.clone().into()), end, count));
                if below(2) == 0 {
                    live.swap_remove(below(live.len()));
                }

                let committed = below(20) as Offset;
                waiters.wake_up_to(committed);
                for (_, end, count) in &live {
                    assert_eq!(count.0.swap(0, Ordering::Relaxed), usize::from(*end <= committed));
                }
                assert_eq!(waiters.list.lock().len(), live.len());
            }
        });
    }

    #[test]
    fn request_that_moves_to_another_task_is_woken_there() {
        explore(|| {
            let waiters = OffsetWaiters::default();
            let counts: [Arc<Count>; 2] = Default::default();
            let mut waiting = pin!(waiters.wait(1, || false));
            for count in &counts {
                let waker = count.clone().into();
                assert!(waiting.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
            }
            waiters.wake_up_to(1);
            assert_eq!(counts.map(|count| count.0.load(Ordering::Relaxed)), [0, 1]);
        });
    }
}
