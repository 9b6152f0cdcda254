//! What a request names more than once is described once: with a few bytes somebody could ask a million times for the same long answer.

use std::collections::HashSet;
use std::hash::Hash;

/// Each of these when it is named first, in their order. `name` says what makes it the same.
pub(crate) fn once<'a, T, K: Eq + Hash>(named: &'a [T], name: impl Fn(&'a T) -> K) -> Vec<&'a T> {
    let mut seen = HashSet::new();
    named.iter().filter(|&it| seen.insert(name(it))).collect()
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
