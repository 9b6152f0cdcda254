//! Suggests a key for a misspelt name: the one with the smallest edit distance, if that is small.

use crate::key::Scope;
use crate::table::keys;

/// The maximum edit distance between a name and the suggested key.
const MAX_DISTANCE: usize = 3;

/// The key of this scope whose name is nearest to `name`, if three edits or fewer lead to it.
pub fn nearest(scope: Scope, name: &str) -> Option<&'static str> {
    nearest_of(keys(scope).map(|key| key.name), name)
}

/// The one of these names that is nearest to `name`, if three edits or fewer lead to it and leave half of it.
pub fn nearest_of<'a>(names: impl Iterator<Item = &'a str>, name: &str) -> Option<&'a str> {
    names
        .filter_map(|known| Some((distance(name.as_bytes(), known.as_bytes())?, known)))
        // Three edits would turn any short name into another, so at most half of the longer name may change.
        .filter(|(distance, known)| 2 * distance <= name.len().max(known.len()))
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, known)| known)
}

/// The edit distance in bytes. `None` if it exceeds the limit.
fn distance(a: &[u8], b: &[u8]) -> Option<usize> {
    // Most names are far apart, and one test at the limit rejects them.
    if !is_within(MAX_DISTANCE, a, b) {
        return None;
    }
    (0..=MAX_DISTANCE).find(|&edits| is_within(edits, a, b))
}

/// Whether the edit distance is at most `edits`. It tries each kind of edit at the first difference. For three edits,
/// that is cheaper than a table of all prefixes, which matters because one request can name many unknown keys.
fn is_within(edits: usize, a: &[u8], b: &[u8]) -> bool {
    if a.len().abs_diff(b.len()) > edits {
        return false;
    }
    let common_prefix = a.iter().zip(b).take_while(|(left, right)| left == right).count();
    let a = &a[common_prefix..];
    let b = &b[common_prefix..];
    // If one text has ended, the distance is the difference in length, which was checked above.
    let ([_, rest_of_a @ ..], [_, rest_of_b @ ..]) = (a, b) else { return true };
    // The three edits replace the first byte of `a`, delete it, or insert the first byte of `b`.
    let edited = [(rest_of_a, rest_of_b), (rest_of_a, b), (a, rest_of_b)];
    edits > 0 && edited.into_iter().any(|(a, b)| is_within(edits - 1, a, b))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelt_key_gets_a_suggestion() {
        assert_eq!(nearest(Scope::Broker, "log.retension.hours"), Some("log.retention.hours"));
        assert_eq!(nearest(Scope::Broker, "listener"), Some("listeners"));
        assert_eq!(nearest(Scope::Topic, "cleanup.polcy"), Some("cleanup.policy"));
    }

    #[test]
    fn unrelated_name_gets_no_suggestion() {
        assert_eq!(nearest(Scope::Broker, "my.very.own.plugin.key"), None);
        assert_eq!(nearest(Scope::Broker, ""), None);
        assert_eq!(nearest_of(["key", "value"].into_iter(), "id"), None);
    }

    #[test]
    fn the_distance_counts_edits_up_to_the_limit() {
        assert_eq!(distance(b"abc", b"abc"), Some(0));
        assert_eq!(distance(b"abc", b"abd"), Some(1));
        assert_eq!(distance(b"abcdef", b"abc"), Some(3));
        assert_eq!(distance(b"abcd", b"wxyz"), None);
        assert_eq!(distance(b"kitten", b"sitting"), Some(3));
        assert_eq!(distance(b"xabcdef", b"abcdefx"), Some(2));
        assert_eq!(distance(b"", b"abc"), Some(3));
    }
}
