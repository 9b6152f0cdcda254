//! Heap accounting: a counting allocator, the net allocation of a piece of work ([`Meter`]), and returning free memory
//! to the operating system ([`purge_above`]).
//!
//! The counters are thread-local, so counting costs one addition. Nothing is counted unless the global allocator is
//! [`Metered`].
#![allow(unsafe_code, reason = "an allocator cannot be written without it")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::marker::PhantomData;

// These counters wrap around. They need no allocation and no destructor, so they are usable during a thread's whole
// life.
thread_local! {
    /// Bytes that this thread has allocated.
    static ALLOCATED: Cell<usize> = const { Cell::new(0) };
    /// Bytes that this thread has freed.
    static FREED: Cell<usize> = const { Cell::new(0) };
    /// The value of `ALLOCATED` when this thread last checked the resident size.
    static LAST_CHECKED: Cell<usize> = const { Cell::new(0) };
}

/// The allocator of the program.
#[cfg(feature = "allocator")]
pub type Allocator = Metered<Mimalloc>;

/// The value for the program's `#[global_allocator]`.
#[cfg(feature = "allocator")]
pub const ALLOCATOR: Allocator = Metered(Mimalloc);

/// The mimalloc allocator. A layout that needs no special alignment uses the faster `mi_malloc` entry point.
#[cfg(feature = "allocator")]
#[derive(Debug)]
pub struct Mimalloc;

// SAFETY: every block of mimalloc is aligned to a word, and is freed and resized in the same way regardless of the call
// that allocated it.
#[cfg(feature = "allocator")]
unsafe impl GlobalAlloc for Mimalloc {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: mimalloc has the same safety requirements as this method.
        unsafe {
            if layout.align() <= size_of::<usize>() {
                libmimalloc_sys::mi_malloc(layout.size()).cast()
            } else {
                mimalloc::MiMalloc.alloc(layout)
            }
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as above.
        unsafe { mimalloc::MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: as above.
        unsafe { mimalloc::MiMalloc.realloc(block, layout, size) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: as above.
        unsafe { mimalloc::MiMalloc.dealloc(block, layout) }
    }
}

/// Wraps an allocator, and counts the bytes that it allocates and frees.
#[derive(Debug)]
pub struct Metered<A>(pub A);

#[inline]
fn count(allocated: usize, freed: usize) {
    // This code is compiled in the crate that declares the allocator. At a low optimization level, `LocalKey::set` is
    // not inlined there, so `with` is used instead.
    ALLOCATED.with(|bytes| bytes.set(bytes.get().wrapping_add(allocated)));
    FREED.with(|bytes| bytes.set(bytes.get().wrapping_add(freed)));
}

#[inline]
fn net_bytes() -> usize {
    ALLOCATED.get().wrapping_sub(FREED.get())
}

// SAFETY: every call is forwarded with its arguments and its result unchanged. Counting neither allocates nor unwinds.
unsafe impl<A: GlobalAlloc> GlobalAlloc for Metered<A> {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size(), 0);
        // SAFETY: the inner allocator has the same safety requirements as this method.
        unsafe { self.0.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size(), 0);
        // SAFETY: as above.
        unsafe { self.0.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size, layout.size());
        // SAFETY: as above; every block came from the inner allocator.
        unsafe { self.0.realloc(block, layout, size) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count(0, layout.size());
        // SAFETY: as above.
        unsafe { self.0.dealloc(block, layout) }
    }
}

/// Measures the net allocation of the current thread. It is not `Send`, so a spawned task cannot hold it across an
/// await.
#[derive(Debug)]
pub struct Meter {
    baseline: usize,
    _not_send: PhantomData<*const ()>,
}

impl Meter {
    /// Starts measuring at 0.
    #[inline]
    pub fn start() -> Meter {
        Meter { baseline: net_bytes(), _not_send: PhantomData }
    }

    /// The bytes allocated since the start, minus the bytes freed.
    #[inline]
    pub fn net_allocated(&self) -> isize {
        net_bytes().wrapping_sub(self.baseline).cast_signed()
    }
}

/// Returns true if this thread has allocated `bytes` since its last call of [`purge_above`].
#[inline]
pub fn has_allocated(bytes: usize) -> bool {
    ALLOCATED.get().wrapping_sub(LAST_CHECKED.get()) >= bytes
}

/// If the resident size exceeds `resident_bytes`, makes the allocator return freed memory to the operating system
/// immediately. This lasts until a later call finds the resident size within the limit.
///
/// The allocator normally keeps freed memory for a second, to reuse it. Under heavy load, that can double the resident
/// size.
#[cfg_attr(not(feature = "allocator"), expect(unused_variables, reason = "only mimalloc can be told to purge"))]
pub fn purge_above(resident_bytes: usize) {
    #[cfg(feature = "allocator")]
    set_immediate_purge(crate::resident_bytes().is_some_and(|bytes| bytes > resident_bytes as u64));
    LAST_CHECKED.set(ALLOCATED.get());
}

/// `mi_option_purge_delay`, which the bindings do not export: how long free memory is kept, in milliseconds.
#[cfg(feature = "allocator")]
const PURGE_DELAY: libmimalloc_sys::mi_option_t = 15;

/// Turns immediate purging of freed memory on or off. Periodic collection is not enough: a reused block stays fully
/// resident, however little of it is used.
#[cfg(feature = "allocator")]
fn set_immediate_purge(is_enabled: bool) {
    use libmimalloc_sys::{mi_collect, mi_option_get, mi_option_set};
    /// The original purge delay, saved while the delay is 0.
    static SAVED_DELAY: parking_lot::Mutex<Option<std::ffi::c_long>> = parking_lot::Mutex::new(None);
    // If another thread is changing the option, leave it to that thread. The next check applies any change.
    let Some(mut saved_delay) = SAVED_DELAY.try_lock() else { return };
    // SAFETY: this does not run inside the allocator. The option is one word, written only under the lock. The
    // allocator rereads it for each block, and either value is valid for any block.
    unsafe {
        if is_enabled {
            // Collect first: with a delay of 0, mimalloc skips the blocks that are already scheduled for purging.
            // `true` forces the purge of blocks whose delay has not ended.
            mi_collect(true);
            // A repeated call must not save the delay of 0 that the first one has set.
            saved_delay.get_or_insert_with(|| mi_option_get(PURGE_DELAY));
            mi_option_set(PURGE_DELAY, 0);
        } else if let Some(delay) = saved_delay.take() {
            mi_option_set(PURGE_DELAY, delay);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::alloc::System;
    use std::hint::black_box;

    use super::*;

    #[global_allocator]
    static ALLOCATOR: Metered<System> = Metered(System);

    #[test]
    #[cfg(feature = "allocator")]
    fn purge_delay_is_restored_to_one_second() {
        // SAFETY: the call only reads an option.
        let delay = || unsafe { libmimalloc_sys::mi_option_get(PURGE_DELAY) };
        set_immediate_purge(true);
        assert_eq!(delay(), 0);
        set_immediate_purge(false);
        assert_eq!(delay(), 1000);
    }

    #[test]
    fn meter_reports_net_allocation() {
        let older = black_box(vec![0u8; 500]);
        let meter = Meter::start();
        let mut kept = black_box(Vec::<u8>::with_capacity(1000));
        drop(black_box(vec![0u8; 70_000]));
        assert_eq!(meter.net_allocated(), 1000);
        kept.reserve_exact(3000);
        assert_eq!(meter.net_allocated(), 3000);
        drop((black_box(kept), older));
        assert_eq!(meter.net_allocated(), -500);
    }
}
