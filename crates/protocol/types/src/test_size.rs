//! For the workspace's tests only: whether to run in the short form, which `./test` selects with `VLTAVA_SHORT=true`.
//! Plain `cargo test`, `./test --long` and the canaries run the full form.

use std::ops::Range;

/// Whether a test should omit repetition. It must still run each kind of check.
pub fn is_short() -> bool {
    std::env::var_os("VLTAVA_SHORT").is_some_and(|value| value == "true")
}

/// All these seeds, or in the short form the first quarter, rounded up.
pub fn seeds(all: Range<u64>) -> Range<u64> {
    if is_short() { all.start..all.start + all.end.saturating_sub(all.start).div_ceil(4) } else { all }
}
