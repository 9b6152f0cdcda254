//! An ordered map whose clones share their entries.
//!
//! It is a B-tree with two levels: a list of sorted leaves. The first change after a clone copies that list and one
//! leaf, and further changes are made in place. A registry inserts its whole topic at the start and little afterwards.
//! For that, this map is several times faster and smaller than a persistent tree with one node for each entry.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::sync::Arc;

const MAX_LEAF_ENTRIES: usize = 64;

#[derive(Clone, Debug)]
pub(crate) struct SortedMap<K, V> {
    /// No leaf is empty.
    leaves: Arc<Vec<Leaf<K, V>>>,
}

#[derive(Clone, Debug)]
struct Leaf<K, V> {
    /// Above all keys of earlier leaves, and not above any of its own. The first leaf's is not used.
    start: K,
    entries: Arc<Vec<(K, V)>>,
}

/// A leaf, and the index in it that a key has (`Ok`) or would get (`Err`).
type Position = (usize, Result<usize, usize>);

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        SortedMap { leaves: Arc::default() }
    }
}

impl<K: Ord + Clone, V: Clone> SortedMap<K, V> {
    pub(crate) fn is_empty(&self) -> bool {
        self.leaves.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.leaves.iter().flat_map(|leaf| leaf.entries.iter())
    }

    /// The entries from a key on, which need not be in the map. `order` compares a key of the map with that key.
    pub(crate) fn iter_from<F: Fn(&K) -> Ordering>(&self, order: F) -> Entries<'_, K, V> {
        let (leaf, Ok(index) | Err(index)) = self.search(order);
        let mut leaves = self.leaves[leaf..].iter();
        Entries { entries: leaves.next().map_or(&[][..], |first| &first.entries[index..]).iter(), leaves }
    }

    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (leaf, index) = self.search(|other| other.borrow().cmp(key));
        index.ok().map(|index| &self.leaves[leaf].entries[index].1)
    }

    /// The value of a key, which is inserted with the default value if it is missing.
    pub(crate) fn get_or_default<Q: Ord + ToOwned<Owned = K> + ?Sized>(&mut self, key: &Q) -> &mut V
    where
        K: Borrow<Q>,
        V: Default,
    {
        let (leaf, index) = match self.search(|other| other.borrow().cmp(key)) {
            (leaf, Ok(index)) => (leaf, index),
            (leaf, Err(index)) => self.insert_at(leaf, index, (key.to_owned(), V::default())),
        };
        &mut self.entries_mut(leaf)[index].1
    }

    /// Returns the previous value.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.search(|other| other.cmp(&key)) {
            (leaf, Ok(index)) => Some(std::mem::replace(&mut self.entries_mut(leaf)[index].1, value)),
            (leaf, Err(index)) => {
                self.insert_at(leaf, index, (key, value));
                None
            }
        }
    }

    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (leaf, Ok(index)) = self.search(|other| other.borrow().cmp(key)) else { return None };
        let entries = self.entries_mut(leaf);
        let (_, value) = entries.remove(index);
        if entries.is_empty() {
            Arc::make_mut(&mut self.leaves).remove(leaf);
        }
        Some(value)
    }

    /// Finds the position of a key. `order` compares a key of the map with that key. An empty map gives leaf 0, which
    /// does not exist.
    fn search(&self, order: impl Fn(&K) -> Ordering) -> Position {
        let Some((_, later)) = self.leaves.split_first() else { return (0, Err(0)) };
        // The number of later leaves that start at or before the key is the index of its leaf.
        let leaf = later.partition_point(|leaf| order(&leaf.start).is_le());
        (leaf, self.leaves[leaf].entries.binary_search_by(|(key, _)| order(key)))
    }

    /// The entries of a leaf. The list of leaves and the leaf are copied first if a clone shares them.
    fn entries_mut(&mut self, leaf: usize) -> &mut Vec<(K, V)> {
        Arc::make_mut(&mut Arc::make_mut(&mut self.leaves)[leaf].entries)
    }

    /// Inserts an entry at the position that `search` has found for its key. Returns the leaf and the index that the
    /// entry has got, which differ from that position if it goes to the new leaf of a split.
    fn insert_at(&mut self, leaf: usize, index: usize, entry: (K, V)) -> (usize, usize) {
        let leaves = Arc::make_mut(&mut self.leaves);
        let is_last = leaf + 1 == leaves.len();
        // The leaf is missing only in an empty map.
        let Some(Leaf { entries, .. }) = leaves.get_mut(leaf) else {
            leaves.push(Leaf { start: entry.0.clone(), entries: Arc::new(vec![entry]) });
            return (0, 0);
        };
        let lower = Arc::make_mut(entries);
        if lower.len() < MAX_LEAF_ENTRIES {
            lower.insert(index, entry);
            return (leaf, index);
        }

        // Split the full leaf in half. An append to the last leaf starts a new one instead, so that ascending keys,
        // such as ids, leave full leaves behind.
        let middle = if is_last && index == lower.len() { index } else { lower.len() / 2 };
        let mut upper = lower.split_off(middle);
        let position = if index < middle {
            lower.insert(index, entry);
            (leaf, index)
        } else {
            // Reserve a full leaf, because doubling the capacity could exceed that.
            upper.reserve_exact(MAX_LEAF_ENTRIES - upper.len());
            upper.insert(index - middle, entry);
            (leaf + 1, index - middle)
        };
        leaves.insert(leaf + 1, Leaf { start: upper[0].0.clone(), entries: Arc::new(upper) });
        position
    }
}

pub(crate) struct Entries<'a, K, V> {
    entries: std::slice::Iter<'a, (K, V)>,
    leaves: std::slice::Iter<'a, Leaf<K, V>>,
}

impl<'a, K, V> Iterator for Entries<'a, K, V> {
    type Item = &'a (K, V);

    fn next(&mut self) -> Option<Self::Item> {
        self.entries.next().or_else(|| {
            self.entries = self.leaves.next()?.entries.iter();
            self.entries.next()
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use runtime::Random;

    use super::*;

    #[test]
    fn a_map_and_its_clones_behave_like_btree_maps() {
        let (random, mut clones) = (Random::seeded(1), Vec::new());
        let (mut map, mut model) = (SortedMap::<u64, u64>::default(), BTreeMap::new());
        for step in 0..20_000 {
            // The keys ascend at first, then they are random, and at last they are all removed.
            let (key, action) = match step {
                0..500 => (1000 + step, 0),
                500..18_000 => (random.next_u64() % 2000, random.next_u64() % 3),
                _ => (step * 7 % 2000, 2),
            };
            match action {
                0 => assert_eq!(map.insert(key, step), model.insert(key, step)),
                1 => {
                    *map.get_or_default(&key) += 1;
                    *model.entry(key).or_default() += 1;
                }
                _ => assert_eq!(map.remove(&key), model.remove(&key)),
            }
            let probe = random.next_u64() % 2000;
            assert_eq!(map.get(&probe), model.get(&probe));
            let found = map.iter_from(|it| it.cmp(&probe)).map(|(key, value)| (key, value));
            assert!(found.take(3).eq(model.range(probe..).take(3)), "step {step}");
            clones.extend((step % 499 == 0).then(|| (map.clone(), model.clone())));
        }
        assert!(map.is_empty());
        assert!(clones.into_iter().all(|(map, model)| map.iter().copied().eq(model)));
    }
}
