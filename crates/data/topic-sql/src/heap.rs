//! Limits what SQLite allocates on one thread, and so for one query.
//!
//! SQLite's own limit is for the whole process, so a runaway query would fail the queries of other users. This module
//! wraps SQLite's allocator instead. A thread that has set no limit, such as one of a SQLite connector, has none.
#![allow(unsafe_code, reason = "SQLite's allocator is a table of C functions")]

use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::ptr::null_mut;
use std::sync::{LazyLock, OnceLock};

use rusqlite::ffi;

// These need no destructor, so they are usable during a thread's whole life.
thread_local! {
    /// What SQLite has allocated on this thread, minus what it has freed on it.
    static USED_BYTES: Cell<i64> = const { Cell::new(0) };
    static LIMIT_BYTES: Cell<i64> = const { Cell::new(i64::MAX) };
}

/// The functions of SQLite's default allocator.
struct Allocator {
    allocate: unsafe extern "C" fn(c_int) -> *mut c_void,
    resize: unsafe extern "C" fn(*mut c_void, c_int) -> *mut c_void,
    free: unsafe extern "C" fn(*mut c_void),
    size: unsafe extern "C" fn(*mut c_void) -> c_int,
}

static DEFAULT: OnceLock<Allocator> = OnceLock::new();
static IS_WRAPPED: LazyLock<bool> = LazyLock::new(|| wrap().is_some());

/// Makes a heap limit for each query possible. A process that also uses SQLite for something else calls this before
/// it opens a database. Otherwise its queries share one limit.
pub fn prepare_heap_limits() {
    LazyLock::force(&IS_WRAPPED);
}

/// Sets the limit of this thread. Returns false if the process has used SQLite before [`prepare_heap_limits`].
pub(crate) fn limit_thread(bytes: u64) -> bool {
    LIMIT_BYTES.set(i64::try_from(bytes).unwrap_or(i64::MAX));
    *IS_WRAPPED
}

/// Whether each query has its own limit. Otherwise all queries share one.
pub(crate) fn is_per_query() -> bool {
    *IS_WRAPPED
}

/// Memory that a function holds outside of SQLite, and that counts against the same limit until this is dropped.
#[derive(Default)]
pub(crate) struct Reservation {
    bytes: usize,
}

impl Reservation {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns false, and reserves nothing, if that would exceed the limit.
    #[must_use]
    pub(crate) fn grow(&mut self, more_bytes: usize) -> bool {
        let used_bytes = USED_BYTES.get().saturating_add(more_bytes as i64);
        if used_bytes > LIMIT_BYTES.get() {
            return false;
        }
        USED_BYTES.set(used_bytes);
        self.bytes += more_bytes;
        true
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        USED_BYTES.set(USED_BYTES.get() - self.bytes as i64);
    }
}

/// Puts the counting functions in place of SQLite's allocator, and keeps the original ones in `DEFAULT` for them to
/// call. `None` if SQLite is initialized already, or if its allocator lacks one of these functions.
fn wrap() -> Option<()> {
    // SAFETY: the struct has only optional functions and a raw pointer, for which zero is valid.
    let mut methods: ffi::sqlite3_mem_methods = unsafe { std::mem::zeroed() };
    // SAFETY: this option fills the struct. SQLite rejects it once it is initialized.
    if unsafe { ffi::sqlite3_config(ffi::SQLITE_CONFIG_GETMALLOC, &raw mut methods) } != ffi::SQLITE_OK {
        return None;
    }
    let default =
        Allocator { allocate: methods.xMalloc?, resize: methods.xRealloc?, free: methods.xFree?, size: methods.xSize? };
    DEFAULT.set(default).ok()?;

    // The other functions, such as `xSize`, stay, because the blocks still come from the original allocator.
    methods.xMalloc = Some(allocate);
    methods.xRealloc = Some(resize);
    methods.xFree = Some(free);
    // SAFETY: this option copies the struct. The new functions pass on the blocks of the old ones unchanged.
    let code = unsafe { ffi::sqlite3_config(ffi::SQLITE_CONFIG_MALLOC, &raw mut methods) };
    (code == ffi::SQLITE_OK).then_some(())
}

/// Whether this thread may allocate that much more. Shrinking a block is always allowed, even beyond the limit.
fn is_within_limit(more_bytes: c_int) -> bool {
    more_bytes <= 0 || USED_BYTES.get().saturating_add(more_bytes.into()) <= LIMIT_BYTES.get()
}

/// Adds to this thread's usage. The bytes are negative for what is freed.
fn count(bytes: c_int) {
    USED_BYTES.set(USED_BYTES.get().saturating_add(bytes.into()));
}

/// SQLite's `xMalloc`. Beyond the thread's limit it returns null, which SQLite reports as out of memory. It counts the
/// block's real size, which is also what `free` subtracts.
unsafe extern "C" fn allocate(bytes: c_int) -> *mut c_void {
    let Some(default) = DEFAULT.get().filter(|_| is_within_limit(bytes)) else { return null_mut() };
    // SAFETY: the size is SQLite's, and only a block that exists is measured.
    unsafe {
        let block = (default.allocate)(bytes);
        if !block.is_null() {
            count((default.size)(block));
        }
        block
    }
}

/// SQLite's `xRealloc`. Only the growth must fit the thread's limit.
unsafe extern "C" fn resize(block: *mut c_void, bytes: c_int) -> *mut c_void {
    let Some(default) = DEFAULT.get() else { return null_mut() };
    // SAFETY: SQLite passes a live block of the default allocator. It stays valid if the result is null.
    unsafe {
        let old_bytes = (default.size)(block);
        let resized = if is_within_limit(bytes - old_bytes) { (default.resize)(block, bytes) } else { null_mut() };
        if !resized.is_null() {
            count((default.size)(resized) - old_bytes);
        }
        resized
    }
}

unsafe extern "C" fn free(block: *mut c_void) {
    let Some(default) = DEFAULT.get() else { return };
    // SAFETY: SQLite passes a live block of the default allocator, and does not use it again.
    unsafe {
        count(-(default.size)(block));
        (default.free)(block);
    }
}

#[cfg(test)]
mod tests {
    use rusqlite::ErrorCode;

    use super::*;
    use crate::{Limits, sandbox};

    #[test]
    fn a_query_at_its_limit_fails_no_other() {
        let open = || sandbox::open(&Limits::default()).unwrap();
        let large = |connection: &rusqlite::Connection| {
            connection.query_row("SELECT length(hex(zeroblob(3000000)))", [], |row| row.get::<_, i64>(0))
        };

        let connection = open();
        assert!(limit_thread(4 << 20));
        assert_eq!(large(&connection).unwrap_err().sqlite_error_code(), Some(ErrorCode::OutOfMemory));
        std::thread::scope(|scope| assert_eq!(scope.spawn(|| large(&open()).unwrap()).join().unwrap(), 6_000_000));

        // Freed memory no longer counts.
        assert!(limit_thread(32 << 20));
        for _ in 0..10 {
            assert_eq!(large(&connection).unwrap(), 6_000_000);
        }
    }
}
