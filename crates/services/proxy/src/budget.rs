//! The memory budget for request bodies, records on their way to the brokers, fetched records and unsent responses.
//!
//! Large requests can fill three quarters of it. The rest is kept for small ones, so slow uploads and slow readers do
//! not stop other clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;

use crate::error::{Code, Result};
use crate::monitor::Monitor;

/// With the default limits, every connection can hold this much of the last quarter.
const SMALL_BYTES: usize = 16 << 10;
/// How often a stream tries again while the budget is full.
pub(crate) const BUDGET_RETRY_PAUSE: Duration = Duration::from_millis(20);

pub(crate) struct Budget {
    limit: usize,
    used: AtomicUsize,
    /// The part of `used` that holds prefetched records.
    prefetched: AtomicUsize,
    monitor: Arc<Monitor>,
}

impl Budget {
    pub(crate) fn new(limit: usize, monitor: Arc<Monitor>) -> Budget {
        Budget { limit, used: AtomicUsize::new(0), prefetched: AtomicUsize::new(0), monitor }
    }

    /// An empty charge.
    pub(crate) fn charge(self: &Arc<Budget>) -> Charge {
        Charge { budget: self.clone(), bytes: 0 }
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// The size at which a response takes no more records.
    pub(crate) fn max_response_bytes(&self) -> usize {
        self.limit / 8
    }

    /// Fails with 429 unless a large request could start now.
    pub(crate) fn check(&self) -> Result<()> {
        if self.used() < self.large_limit() { Ok(()) } else { Err(self.monitor.at_limit("memory.bytes")) }
    }

    /// Changes one reader's charge for prefetched records from `old` to `new`, and returns what it has then: `new`, or
    /// else 0. One reader may have an eighth of the budget, and all together a quarter.
    pub(crate) fn charge_prefetched(&self, old: usize, new: usize) -> usize {
        let added = new.saturating_sub(old);
        let add = |all| Some(all + added).filter(|all| *all <= self.limit / 4);
        let may_grow = new <= self.limit / 8 && self.used() + added <= self.large_limit();
        let fits =
            added == 0 || (may_grow && self.prefetched.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok());
        let charged = if fits { new } else { 0 };
        self.prefetched.fetch_sub(old.saturating_sub(charged), Ordering::Relaxed);
        self.used.fetch_add(charged.wrapping_sub(old), Ordering::Relaxed);
        charged
    }

    fn large_limit(&self) -> usize {
        self.limit - self.limit / 4
    }
}

/// The part of the budget that one request holds, until this is dropped.
pub(crate) struct Charge {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Charge {
    /// Fails with 429 if the budget is full, and with 413 if it could never hold the request.
    pub(crate) fn grow(&mut self, bytes: usize) -> Result<()> {
        let budget = &self.budget;
        let total = self.bytes + bytes;
        let limit = if total <= SMALL_BYTES { budget.limit } else { budget.large_limit() };
        if total > limit {
            return Err(Code::TooLarge.with(format_args!("the request needs more than {limit} bytes (memory.bytes)")));
        }
        let add = |used| Some(used + bytes).filter(|used| *used <= limit);
        if budget.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).is_err() {
            return Err(budget.monitor.at_limit("memory.bytes"));
        }
        self.bytes = total;
        Ok(())
    }

    /// Sets the size whatever the limit is, for memory that is in use already.
    pub(crate) fn set(&mut self, bytes: usize) {
        self.budget.used.fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
        self.bytes = bytes;
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Moves the charge out, and leaves an empty one.
    pub(crate) fn take(&mut self) -> Charge {
        Charge { budget: self.budget.clone(), bytes: std::mem::take(&mut self.bytes) }
    }

    /// Charges a response until the server has written it.
    pub(crate) fn hold(mut self, bytes: Vec<u8>) -> Bytes {
        self.set(bytes.len());
        Bytes::from_owner(Held { bytes, _charge: self })
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.budget.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

struct Held {
    bytes: Vec<u8>,
    _charge: Charge,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
