//! What a request names more than once is described once: with a few bytes somebody could ask a million times for the same long answer.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;

/// Each of these when it is named first, in their order. `name` says what makes it the same.
pub(crate) fn once<'a, T, K: Eq + Hash>(named: &'a [T], name: impl Fn(&'a T) -> K) -> Vec<&'a T> {
    let mut seen = HashSet::new();
    named.iter().filter(|&it| seen.insert(name(it))).collect()
}

/// The partitions that a request has named so far, by topic: a name may be 32 KB long, and is not to be looked up for each of them.
#[derive(Default)]
pub(crate) struct Seen<T>(HashMap<T, HashSet<i32>>);

impl<T: Eq + Hash> Seen<T> {
    pub(crate) fn of(&mut self, topic: T) -> &mut HashSet<i32> {
        self.0.entry(topic).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_of_a_name_stays_where_it_is() {
        assert_eq!(once(&["b", "a", "b", "c", "a"], |name| *name), [&"b", &"a", &"c"]);
        assert!(once(&[0; 0], |number| *number).is_empty());
    }
}
