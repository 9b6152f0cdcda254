//! Canaries: deliberate bugs that can be enabled to check that the tests detect them. Without the feature `canaries`,
//! which no release has, they are compiled out.
//!
//! `cli/tests/canaries.rs` lists them, each with the check that must find it.

/// Whether this bug is enabled, which it is if the environment variable `VLTAVA_CANARY` has its name.
#[cfg(feature = "canaries")]
pub fn planted(name: &str) -> bool {
    static PLANTED: std::sync::OnceLock<Option<String>> = std::sync::OnceLock::new();
    #[allow(clippy::disallowed_methods, reason = "one build serves all canaries, and processes under test inherit it")]
    let planted = PLANTED.get_or_init(|| std::env::var("VLTAVA_CANARY").ok());
    planted.as_deref() == Some(name)
}

/// Always false without the feature `canaries`.
#[cfg(not(feature = "canaries"))]
#[inline(always)]
pub const fn planted(_: &str) -> bool {
    false
}
