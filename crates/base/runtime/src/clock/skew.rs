//! By how much a process's clock differs from the machine's: tests cannot set the clock of one process, so they set this. It stands in the file
//! that the environment variable `VLTAVA_CLOCK` names, in milliseconds, and may change at any time. Without the feature `skewed-clock`, which no
//! release has, there is no such difference, and nothing is left of the question.

/// Milliseconds that the clock is ahead of the machine's; below zero where it is behind.
#[cfg(feature = "skewed-clock")]
pub(super) fn now_ms() -> i64 {
    static FILE: std::sync::OnceLock<Option<std::ffi::OsString>> = std::sync::OnceLock::new();
    let file = FILE.get_or_init(|| std::env::var_os("VLTAVA_CLOCK"));
    let said = file.as_ref().and_then(|file| std::fs::read_to_string(file).ok());
    said.and_then(|said| said.parse().ok()).unwrap_or(0)
}

/// None.
#[cfg(not(feature = "skewed-clock"))]
#[inline(always)]
pub(super) const fn now_ms() -> i64 {
    0
}
