//! `Counter`: each thread adds to its own cache line, and a read sums them.
//!
//! Sixteen counters share a table with one row per shard, so a counter takes eight bytes per shard. It gets its column
//! at the first addition.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use runtime::per_thread::{current_shard, shard_count};

const COLUMNS: usize = 16;

/// One shard's values. A shard is a slot that a thread takes for its lifetime, and that is shared only if there are
/// many threads. The alignment keeps each row on its own cache lines.
#[derive(Default)]
#[repr(align(128))]
struct Row([AtomicU64; COLUMNS]);

/// One counter's place: a table, and its index in each row.
struct Column {
    rows: Arc<[Row]>,
    index: usize,
}

impl Column {
    /// Takes the next free column of the current table, or the first of a new table. Columns are never reused.
    fn allocate() -> Column {
        // `None` if there is no table yet, or the current one is full.
        static NEXT: Mutex<Option<Column>> = Mutex::new(None);
        let new_table = || Column { rows: (0..shard_count()).map(|_| Row::default()).collect(), index: 0 };
        let mut next = NEXT.lock();
        let column = next.take().unwrap_or_else(new_table);
        *next = (column.index + 1 < COLUMNS).then(|| Column { rows: column.rows.clone(), index: column.index + 1 });
        column
    }
}

/// A monotonically increasing counter.
#[derive(Default)]
pub struct Counter(OnceLock<Column>);

impl Counter {
    /// Adds `amount`.
    #[inline]
    pub fn add(&self, amount: u64) {
        if amount > 0 {
            let column = self.0.get_or_init(Column::allocate);
            column.rows[current_shard()].0[column.index].fetch_add(amount, Ordering::Relaxed);
        }
    }

    /// The sum so far.
    pub fn value(&self) -> u64 {
        self.shards().fold(0, u64::wrapping_add)
    }

    /// The counter's value in each shard. There are none before the first addition.
    fn shards(&self) -> impl Iterator<Item = u64> {
        let column = self.0.get().into_iter();
        column.flat_map(|column| column.rows.iter().map(move |row| row.0[column.index].load(Ordering::Relaxed)))
    }
}

impl std::fmt::Debug for Counter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Counter").field(&self.value()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;
    use crate::Summary;

    #[test]
    fn each_thread_writes_only_its_own_shard_and_nothing_is_lost() {
        let counters: Vec<Counter> = (0..40).map(|_| Counter::default()).collect();
        let (summary, all_alive) = (Summary::default(), Barrier::new(32));
        let threads_by_shard = Mutex::new(vec![0u64; shard_count()]);
        std::thread::scope(|scope| {
            for _ in 0..32 {
                scope.spawn(|| {
                    threads_by_shard.lock()[current_shard()] += 1;
                    all_alive.wait();
                    counters.iter().zip(1..).for_each(|(counter, amount)| counter.add(amount));
                    summary.record(3);
                });
            }
        });
        let threads = threads_by_shard.into_inner();
        assert!(threads.iter().filter(|&&count| count > 0).count() >= 4, "{threads:?}");
        for (counter, amount) in counters.iter().zip(1u64..) {
            assert!(counter.shards().eq(threads.iter().map(|count| count * amount)));
            assert_eq!(counter.value(), 32 * amount);
        }
        assert_eq!((summary.count(), summary.sum(), summary.quantile(1.0)), (32, 96, 3));
    }
}
