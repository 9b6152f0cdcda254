//! A sort whose code is compiled once.
//!
//! The standard library generates a whole sort for each closure that is passed to it. These methods sort indices
//! through a trait object, and then move the elements. They are stable, but slower, and they allocate.
//! So use the standard sorts for work that is done for each request or record.

use std::cmp::Ordering;

/// Adds the shared sort to slices.
pub trait SharedSort<T> {
    /// Does what `sort_by` does.
    fn shared_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Does what `sort_by_key` does.
    fn shared_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.shared_sort_by(|a, b| key(a).cmp(&key(b)));
    }
}

impl<T> SharedSort<T> for [T] {
    fn shared_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let order = sorted_indices(self.len(), &mut |a, b| compare(&self[a], &self[b]));
        permute(order, &mut |a, b| self.swap(a, b));
    }
}

fn sorted_indices(length: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut order: Vec<usize> = (0..length).collect();
    order.sort_by(|a, b| compare(*a, *b));
    order
}

/// Moves the element at `order[index]` to `index`, one cycle of the permutation at a time.
fn permute(mut order: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..order.len() {
        let mut index = start;
        loop {
            // An index that maps to itself already has its final element.
            let source = std::mem::replace(&mut order[index], index);
            // The cycle is complete. The swaps have carried the element from `start` to this index.
            if source == start {
                break;
            }
            swap(index, source);
            index = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_short_list_is_sorted_as_by_the_standard_stable_sort() {
        const KEYS: usize = 4;
        for length in 0..=7 {
            for number in 0..KEYS.pow(length) {
                let mut shared: Vec<_> = (0..length).map(|index| (number / KEYS.pow(index) % KEYS, index)).collect();
                let mut standard = shared.clone();

                shared.shared_sort_by_key(|(key, _)| *key);
                standard.sort_by_key(|(key, _)| *key);
                assert_eq!(shared, standard);
            }
        }
    }
}
