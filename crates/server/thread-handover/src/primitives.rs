//! The locks and atomics of this crate: the real ones in the product, and the model checker's in its tests.

#[cfg(not(test))]
pub(crate) use std::sync::OnceLock;
pub(crate) use std::sync::atomic::Ordering;
#[cfg(not(test))]
pub(crate) use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize};

#[cfg(not(test))]
pub(crate) use parking_lot::{Mutex, RwLock};
#[cfg(test)]
pub(crate) use shuttle::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize};

#[cfg(test)]
pub(crate) use crate::checker::{Mutex, OnceLock, RwLock, planted};

/// Is this bug planted? Only this crate's tests plant any.
#[cfg(not(test))]
#[inline(always)]
pub(crate) fn planted(_bug: &str) -> bool {
    false
}
