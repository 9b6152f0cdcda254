//! The memory budget for request bodies, records on their way to the brokers, fetched records and unsent responses.
//!
//! Large requests can fill three quarters of it. The rest is kept for small ones, so slow uploads do not stop other
//! clients. Readers can fill half of it, and their pages shrink before they reach that limit. The check for a writer
//! ignores the readers' memory, because a slow reader holds it for minutes. So writers can delay readers, but not the
//! reverse.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;

use crate::error::{Code, Result};
use crate::monitor::Monitor;

/// A request of at most this size is small. With the default limits, every connection can hold this much of the last
/// quarter.
const SMALL_BYTES: usize = 16 << 10;
/// How often a stream tries again while the budget is full.
pub(crate) const BUDGET_RETRY_PAUSE: Duration = Duration::from_millis(20);

pub(crate) struct Budget {
    limit: usize,
    /// Request bodies, records on their way to the brokers, and their results.
    writing: AtomicUsize,
    /// All other responses.
    reading: AtomicUsize,
    /// Records that readers have fetched before their callers take them.
    prefetched: AtomicUsize,
    /// Reports to the operator that the limit is reached.
    monitor: Arc<Monitor>,
}

impl Budget {
    pub(crate) fn new(limit: usize, monitor: Arc<Monitor>) -> Budget {
        Budget { limit, writing: 0.into(), reading: 0.into(), prefetched: 0.into(), monitor }
    }

    /// An empty charge for a request body or a write.
    pub(crate) fn charge(self: &Arc<Budget>) -> Charge {
        Charge { budget: self.clone(), bytes: 0, is_reader: false }
    }

    /// An empty charge for the response to a read.
    pub(crate) fn reader_charge(self: &Arc<Budget>) -> Charge {
        Charge { budget: self.clone(), bytes: 0, is_reader: true }
    }

    pub(crate) fn used(&self) -> usize {
        self.writing.load(Ordering::Relaxed) + self.held_by_readers()
    }

    fn held_by_readers(&self) -> usize {
        self.reading.load(Ordering::Relaxed) + self.prefetched.load(Ordering::Relaxed)
    }

    /// The most that one stream of writes or one reader may hold.
    pub(crate) fn share_bytes(&self) -> usize {
        self.limit / 8
    }

    /// The size at which a response that starts now takes no more records. Unsent pages approach a quarter of the budget.
    pub(crate) fn page_bytes(&self) -> usize {
        // Each page takes half of what is left of that quarter, so the next reader still gets one.
        let free = (self.limit / 4).saturating_sub(self.reading.load(Ordering::Relaxed));
        (free / 2).max(SMALL_BYTES)
    }

    /// Fails with 429 unless a large response could start now.
    pub(crate) fn check(&self) -> Result<()> {
        let has_room = self.used() < self.large_limit() && self.held_by_readers() < self.limit / 2;
        // `at_limit` returns the 429, and raises the condition that names this key.
        if has_room { Ok(()) } else { Err(self.monitor.at_limit("memory.bytes")) }
    }

    /// Changes one reader's charge for prefetched records from `old` to `new`, and returns what it has then: `new`, or
    /// else 0. One reader may have its share, and all together a quarter of the budget.
    pub(crate) fn charge_prefetched(&self, old: usize, new: usize) -> usize {
        let added = new.saturating_sub(old);
        let add = |all| Some(all + added).filter(|all| *all <= self.limit / 4);
        let may_grow = new <= self.share_bytes() && self.used() + added <= self.large_limit();
        let fits =
            added == 0 || (may_grow && self.prefetched.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok());
        let charged = if fits { new } else { 0 };
        // This returns the difference after a decrease, and the whole old charge if `new` does not fit.
        self.prefetched.fetch_sub(old.saturating_sub(charged), Ordering::Relaxed);
        charged
    }

    /// The three quarters of the budget that requests above `SMALL_BYTES` may fill.
    fn large_limit(&self) -> usize {
        self.limit - self.limit / 4
    }
}

/// The part of the budget that one request holds, until this is dropped.
pub(crate) struct Charge {
    budget: Arc<Budget>,
    bytes: usize,
    is_reader: bool,
}

impl Charge {
    fn counter(&self) -> &AtomicUsize {
        if self.is_reader { &self.budget.reading } else { &self.budget.writing }
    }

    /// Adds `bytes` to the charge. Fails with HTTP status 429 if the budget is full, and with 413 if it could never
    /// hold the request.
    pub(crate) fn grow(&mut self, bytes: usize) -> Result<()> {
        let budget = &self.budget;
        let total = self.bytes + bytes;
        let limit = if total <= SMALL_BYTES { budget.limit } else { budget.large_limit() };
        if total > limit {
            return Err(Code::TooLarge.with(format_args!("the request needs more than {limit} bytes (memory.bytes)")));
        }

        // `own_kind` is the present value of this charge's counter, `reading` or `writing`, which includes this charge.
        let fits = |own_kind: usize| match self.is_reader {
            // A reader's own charge does not count against the half, so that a record of any size can be read.
            true => {
                budget.used() + bytes <= limit && (total <= SMALL_BYTES || own_kind - self.bytes < budget.limit / 2)
            }
            false => own_kind + bytes <= limit,
        };
        let add = |own_kind| fits(own_kind).then_some(own_kind + bytes);
        if self.counter().fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).is_err() {
            return Err(budget.monitor.at_limit("memory.bytes"));
        }
        self.bytes = total;
        Ok(())
    }

    /// Sets the size whatever the limit is, for memory that is in use already.
    pub(crate) fn set(&mut self, bytes: usize) {
        // For a smaller size the difference wraps around, and the wrapping addition then subtracts.
        self.counter().fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
        self.bytes = bytes;
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Moves the charge out, and leaves an empty one.
    pub(crate) fn take(&mut self) -> Charge {
        Charge { budget: self.budget.clone(), bytes: std::mem::take(&mut self.bytes), is_reader: self.is_reader }
    }

    /// Charges a response until the server has written it.
    pub(crate) fn hold(mut self, bytes: Vec<u8>) -> Bytes {
        self.set(bytes.len());
        Bytes::from_owner(Held { bytes, _charge: self })
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.counter().fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The bytes of a response, which return their charge when they are dropped.
struct Held {
    bytes: Vec<u8>,
    _charge: Charge,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use runtime::Random;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::ProxyConfig;

    #[tokio::test]
    async fn memory_of_readers_blocks_neither_a_writer_nor_a_page() {
        const LIMIT: usize = 64 << 20;
        let (config, _) = ProxyConfig::from_properties([("client.id", "test")]).unwrap();
        // The monitor must not report to a cluster.
        let ended = CancellationToken::new();
        ended.cancel();
        let budget = Arc::new(Budget::new(LIMIT, Arc::new(Monitor::new("", &config, ended))));

        let random = Random::seeded(1);
        let mut pages = Vec::new();
        for _ in 0..2000 {
            if random.next_u64().is_multiple_of(3) && !pages.is_empty() {
                pages.swap_remove(random.next_u64() as usize % pages.len());
            } else {
                let mut page = budget.reader_charge();
                page.grow(budget.page_bytes()).unwrap();
                pages.push(page);
            }
            assert!(budget.used() <= LIMIT / 2);
            budget.charge().grow(budget.large_limit()).unwrap();
        }
    }
}
