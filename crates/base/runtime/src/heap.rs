//! The program's memory: an allocator that counts, how much a piece of work leaves behind ([`Meter`]), and giving back what is free ([`Ceiling`]).
//!
//! Each thread counts by itself, which costs an addition. In a program whose allocator is not [`Metered`] nothing is counted.
#![allow(unsafe_code, reason = "an allocator cannot be written without it")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::marker::PhantomData;

// These wrap around. They need neither memory nor a destructor, and so can be used at any moment of a thread's life.
thread_local! {
    /// Bytes that this thread has allocated.
    static ALLOCATED: Cell<usize> = const { Cell::new(0) };
    /// Bytes that it has freed.
    static FREED: Cell<usize> = const { Cell::new(0) };
    /// How many were allocated when it last looked at the [`Ceiling`].
    static LOOKED_AT: Cell<usize> = const { Cell::new(0) };
}

/// The allocator of the program.
#[cfg(feature = "allocator")]
pub type Allocator = Metered<Mimalloc>;

/// What the program names as its global allocator.
#[cfg(feature = "allocator")]
pub const ALLOCATOR: Allocator = Metered(Mimalloc);

/// mimalloc, through its faster entry point where a layout needs no special alignment.
#[cfg(feature = "allocator")]
#[derive(Debug)]
pub struct Mimalloc;

// SAFETY: every block of mimalloc is aligned to a word, and is freed and resized alike whichever call returned it.
#[cfg(feature = "allocator")]
unsafe impl GlobalAlloc for Mimalloc {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promises are those that mimalloc needs.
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

/// An allocator that counts what another one hands out.
#[derive(Debug)]
pub struct Metered<A>(pub A);

#[inline]
fn count(taken: usize, given_back: usize) {
    // This code is compiled in the crate that names the allocator. At a low level, `LocalKey::set` is not inlined there.
    ALLOCATED.with(|bytes| bytes.set(bytes.get().wrapping_add(taken)));
    FREED.with(|bytes| bytes.set(bytes.get().wrapping_add(given_back)));
}

#[inline]
fn held() -> usize {
    ALLOCATED.get().wrapping_sub(FREED.get())
}

// SAFETY: every call is passed on with its arguments, and its result is returned as it is. Counting neither allocates nor unwinds.
unsafe impl<A: GlobalAlloc> GlobalAlloc for Metered<A> {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size(), 0);
        // SAFETY: the caller's promises are those that the inner allocator needs.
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

/// Measures what this thread takes from now on. It cannot leave its thread, and so cannot be held across a wait.
#[derive(Debug)]
pub struct Meter {
    began: usize,
    _of_this_thread: PhantomData<*const ()>,
}

impl Meter {
    /// Begins at 0.
    #[inline]
    pub fn start() -> Meter {
        Meter { began: held(), _of_this_thread: PhantomData }
    }

    /// Bytes that were allocated since, less those that were freed.
    #[inline]
    pub fn taken(&self) -> isize {
        held().wrapping_sub(self.began).cast_signed()
    }
}

/// Keeps what is free from counting against a budget. The allocator holds on to it for a second, since it is likely to be wanted again; under
/// a flood that is as much again as is in use.
#[derive(Clone, Copy, Debug)]
pub struct Ceiling {
    /// While the process has more bytes in RAM, what is free goes back to the system.
    pub resident: u64,
    /// A thread looks each time that it has allocated so many bytes.
    pub stride: usize,
}

impl Ceiling {
    /// To be called often by threads that work for clients; mostly it is one comparison.
    #[inline]
    pub fn keep(&self) {
        if ALLOCATED.get().wrapping_sub(LOOKED_AT.get()) < self.stride {
            return;
        }
        #[cfg(feature = "allocator")]
        give_back_at_once(crate::resident_bytes().is_some_and(|bytes| bytes > self.resident));
        LOOKED_AT.set(ALLOCATED.get());
    }
}

/// `mi_option_purge_delay`, for which the bindings have no name: for how many milliseconds free memory is kept.
#[cfg(feature = "allocator")]
const PURGE_DELAY: libmimalloc_sys::mi_option_t = 15;

/// Begins or ends giving back what is freed. Collecting now and then would not do: a block that is handed out again is in RAM as a whole,
/// however little of it is used.
#[cfg(feature = "allocator")]
fn give_back_at_once(is_wanted: bool) {
    use libmimalloc_sys::{mi_collect, mi_option_get, mi_option_set};
    /// The delay that was in force, while there is none.
    static USUAL: parking_lot::Mutex<Option<std::ffi::c_long>> = parking_lot::Mutex::new(None);
    let Some(mut usual) = USUAL.try_lock() else { return };
    // SAFETY: this is not inside the allocator. The option is one word, written under the lock only; the allocator reads it anew for each
    // block, and either value is right for any of them.
    unsafe {
        if is_wanted {
            // First: without a delay it does not look for blocks that wait for the end of theirs.
            mi_collect(true);
            usual.get_or_insert_with(|| mi_option_get(PURGE_DELAY));
            mi_option_set(PURGE_DELAY, 0);
        } else if let Some(delay) = usual.take() {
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
    fn the_option_is_the_delay_of_a_second() {
        // SAFETY: it only reads.
        let delay = || unsafe { libmimalloc_sys::mi_option_get(PURGE_DELAY) };
        give_back_at_once(true);
        assert_eq!(delay(), 0);
        give_back_at_once(false);
        assert_eq!(delay(), 1000);
    }

    #[test]
    fn what_is_kept_counts_and_what_is_freed_does_not() {
        let older = black_box(vec![0u8; 500]);
        let meter = Meter::start();
        let mut kept = black_box(Vec::<u8>::with_capacity(1000));
        drop(black_box(vec![0u8; 70_000]));
        assert_eq!(meter.taken(), 1000);
        kept.reserve_exact(3000);
        assert_eq!(meter.taken(), 3000);
        drop((black_box(kept), older));
        assert_eq!(meter.taken(), -500);
    }
}
