//! Collects pairs into a `BTreeMap` with little generated code.
//!
//! `Iterator::collect` sorts the pairs first, and the compiler generates that sort again for every iterator type. The
//! admin methods are generic, so each crate that calls them would compile dozens of sorts.

use std::collections::BTreeMap;

/// Adds `collect_map` to iterators of pairs.
pub(crate) trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// Inserts the pairs one at a time. For a duplicate key, the last value wins, as with `collect`.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        for (key, value) in self {
            map.insert(key, value);
        }
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}
