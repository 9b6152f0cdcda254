//! Clock skew for tests, which cannot set the system clock for a single process.
//!
//! The environment variable `VLTAVA_CLOCK` names a file with the skew in milliseconds, which may change at any time.
//! Without the feature `skewed-clock`, which no release enables, the skew is 0 and this code is compiled out.

/// The milliseconds by which this process is ahead of the system clock. Negative if it is behind.
#[cfg(feature = "skewed-clock")]
pub(super) fn now_ms() -> i64 {
    static FILE: std::sync::OnceLock<Option<std::ffi::OsString>> = std::sync::OnceLock::new();
    let file = FILE.get_or_init(|| std::env::var_os("VLTAVA_CLOCK"));
    let text = file.as_ref().and_then(|file| std::fs::read_to_string(file).ok());
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Always 0.
#[cfg(not(feature = "skewed-clock"))]
#[inline(always)]
pub(super) const fn now_ms() -> i64 {
    0
}
