//! Bugs that can be planted, to see that the tests find them: canaries. Without the feature `canaries`, which no release has, there are
//! none, and nothing is left of the question.
//!
//! `cli/tests/canaries.rs` lists them, each with the check that must find it.

/// Is this bug planted? It is where the environment variable `VLTAVA_CANARY` has its name.
#[cfg(feature = "canaries")]
pub fn planted(name: &str) -> bool {
    static PLANTED: std::sync::OnceLock<Option<String>> = std::sync::OnceLock::new();
    #[allow(clippy::disallowed_methods, reason = "one build serves all canaries, and processes under test inherit it")]
    let planted = PLANTED.get_or_init(|| std::env::var("VLTAVA_CANARY").ok());
    planted.as_deref() == Some(name)
}

/// Is this bug planted? Never.
#[cfg(not(feature = "canaries"))]
#[inline(always)]
pub const fn planted(_: &str) -> bool {
    false
}
