//! Removes deep nesting from JSON text. The API server accepts far more levels than the 128 of `serde_json`, and one
//! such resource must not make a whole listing unreadable.

use data::json::Nesting;
use serde_json::Value;

const MAX_DEPTH: usize = 64;
/// The JSON string that stands for an array or an object that is nested more deeply.
const MARKER: &str = r#""\u0000nested too deeply""#;

/// Replaces each array and object that is nested in [`MAX_DEPTH`] others with a marker.
pub(super) fn truncate(json: &[u8]) -> Vec<u8> {
    let mut kept = Vec::with_capacity(json.len());
    // It counts the open arrays and objects, and ignores brackets in strings.
    let mut nesting = Nesting::default();
    for &byte in json {
        let was_kept = nesting.depth() <= MAX_DEPTH;
        nesting.advance(byte);
        match (was_kept, nesting.depth() <= MAX_DEPTH) {
            (true, true) => kept.push(byte),
            // This bracket opens a value that is too deep.
            (true, false) => kept.extend_from_slice(MARKER.as_bytes()),
            // The byte is inside such a value, or closes it.
            (false, _) => {}
        }
    }
    kept
}

/// Whether a part of the value was removed.
pub(crate) fn is_truncated(value: &Value) -> bool {
    value.to_string().contains(MARKER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_deep_item_of_a_list_is_truncated() {
        let text = r#""]}\"[{\\""#;
        for depth in 0..300 {
            let json = format!("[{}{text}{},{text}]", r#"{"[":"#.repeat(depth), "}".repeat(depth));
            let list = crate::kubernetes::parse(json.as_bytes()).unwrap();
            assert_eq!(is_truncated(&list[0]), depth >= MAX_DEPTH, "{depth}");
            assert_eq!(list[1].to_string(), text);
        }
    }
}
