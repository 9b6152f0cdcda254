//! The profile `quick` optimizes only the broker's request paths. Other parts that handle records print a note, so that
//! users do not take their speed for that of a full build.

use crate::screen::note;

/// Whether this is a quick build. A debug build is none: its user expects no speed.
pub const IS_QUICK: bool = cfg!(all(unoptimized, not(debug_assertions)));

/// In a quick build, prints one line that names these parts and the command for a full build.
pub fn note_unoptimized(parts: &[&str]) {
    if IS_QUICK && !parts.is_empty() {
        let parts = parts.join(", ");
        note(&format!("note: this quick build runs {parts} unoptimized; for full speed, use `cargo build --release`"));
    }
}
