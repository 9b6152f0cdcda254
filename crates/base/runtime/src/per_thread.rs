//! State that is sharded by thread, so that threads do not write to the same cache line.
//!
//! A thread takes the least used shard when it first needs one, and releases it when it ends. There are twice as many
//! shards as cores. Further threads share shards, so the values must still be atomic.

use std::sync::{LazyLock, OnceLock};

use parking_lot::Mutex;

const MIN_SHARDS: usize = 8;
const MAX_SHARDS: usize = 256;

/// The number of live threads on each shard.
static THREADS: Mutex<[u32; MAX_SHARDS]> = Mutex::new([0; MAX_SHARDS]);

/// The index of a thread's shard. Dropping it at the end of the thread releases the shard.
struct ShardGuard(usize);

impl Drop for ShardGuard {
    fn drop(&mut self) {
        THREADS.lock()[self.0] -= 1;
    }
}

thread_local! {
    static SHARD: ShardGuard = ShardGuard(take_least_used(&mut THREADS.lock()[..shard_count()]));
}

/// Counts one more thread on the shard that has the fewest, and returns that shard's index.
fn take_least_used(threads: &mut [u32]) -> usize {
    let shard = (0..threads.len()).min_by_key(|&shard| threads[shard]).unwrap_or(0);
    threads[shard] += 1;
    shard
}

/// The number of shards in this process.
pub fn shard_count() -> usize {
    static COUNT: LazyLock<usize> = LazyLock::new(|| {
        (2 * std::thread::available_parallelism().map_or(1, usize::from)).clamp(MIN_SHARDS, MAX_SHARDS)
    });
    *COUNT
}

/// The shard of the calling thread, below [`shard_count`].
#[inline]
pub fn current_shard() -> usize {
    // The thread-local value can already be destroyed while the thread ends. Any shard is correct then.
    SHARD.try_with(|guard| guard.0).unwrap_or(0)
}

/// CPUs fetch cache lines in pairs.
#[derive(Debug)]
#[repr(align(128))]
struct Padded<T>(T);

/// One value for each shard, allocated at its first use.
#[derive(Debug)]
pub struct PerThread<T>(Box<[OnceLock<Box<Padded<T>>>]>);

impl<T> Default for PerThread<T> {
    fn default() -> PerThread<T> {
        PerThread((0..shard_count()).map(|_| OnceLock::new()).collect())
    }
}

impl<T> PerThread<T> {
    /// The value of the calling thread.
    #[inline]
    pub fn get_or(&self, create: impl FnOnce() -> T) -> &T {
        &self.0[current_shard()].get_or_init(|| Box::new(Padded(create()))).0
    }

    /// The values of all threads, including those that have ended.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().filter_map(|slot| slot.get().map(|padded| &padded.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_share_a_shard_only_when_none_is_free() {
        let mut threads = [0; 4];
        assert_eq!([(); 5].map(|()| take_least_used(&mut threads)), [0, 1, 2, 3, 0]);
        threads[2] -= 1;
        assert_eq!(take_least_used(&mut threads), 2);
    }
}
