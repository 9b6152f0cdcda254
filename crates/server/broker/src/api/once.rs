//! Removes duplicates from a request. Otherwise a client could request the same long description a million times, at a
//! few bytes each.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;

/// Yields the first occurrence of each item, in order. Items are equal if `name` returns the same key.
pub(crate) fn once<'a, T, K: Eq + Hash>(named: &'a [T], name: impl Fn(&'a T) -> K) -> Vec<&'a T> {
    let mut seen = HashSet::new();
    named.iter().filter(|&item| seen.insert(name(item))).collect()
}

/// The partitions that a request has named so far. They are grouped by topic, because a name can have 32 KB and must
/// not be looked up for each partition.
#[derive(Default)]
pub(crate) struct Seen<T>(HashMap<T, HashSet<i32>>);

impl<T: Eq + Hash> Seen<T> {
    /// The partitions of this topic that were named so far. Inserting one returns false if it is a duplicate.
    pub(crate) fn of(&mut self, topic: T) -> &mut HashSet<i32> {
        self.0.entry(topic).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_occurrence_keeps_its_position() {
        assert_eq!(once(&["b", "a", "b", "c", "a"], |name| *name), [&"b", &"a", &"c"]);
        assert!(once(&[0; 0], |number| *number).is_empty());
    }
}
