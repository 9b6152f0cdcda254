//! `Superseded`: a bit for each offset, set where a later record has the same key.
//!
//! The offset map sets the bits while it is filled. That saves a hash and a CPU cache miss per record during the copy.

use std::ops::Range;

use types::Offset;

/// Bits for a range of offsets.
pub(super) struct Superseded {
    first: Offset,
    words: Vec<u64>,
}

impl Superseded {
    /// Covers as many offsets from the start of the range as fit in `bytes`.
    pub(super) fn new(offsets: &Range<Offset>, bytes: usize) -> Superseded {
        let wanted = usize::try_from(offsets.end - offsets.start).unwrap_or(0).div_ceil(64);
        Superseded { first: offsets.start, words: vec![0; wanted.min(bytes / size_of::<u64>())] }
    }

    pub(super) fn bytes(&self) -> usize {
        size_of_val(&self.words[..])
    }

    /// The index of the offset's word and the mask of its bit, or `None` if the bitmap does not cover the offset.
    fn locate(&self, offset: Offset) -> Option<(usize, u64)> {
        let bit = usize::try_from(offset - self.first).ok()?;
        (bit / 64 < self.words.len()).then(|| (bit / 64, 1 << (bit % 64)))
    }

    pub(super) fn insert(&mut self, offset: Offset) {
        if let Some((word, bit)) = self.locate(offset) {
            self.words[word] |= bit;
        }
    }

    /// Returns true if the bitmap covers this offset.
    pub(super) fn covers(&self, offset: Offset) -> bool {
        self.locate(offset).is_some()
    }

    pub(super) fn contains(&self, offset: Offset) -> bool {
        self.locate(offset).is_some_and(|(word, bit)| self.words[word] & bit != 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_beyond_the_memory_limit_are_not_covered() {
        let mut superseded = Superseded::new(&(100..1_000), 16);
        [99, 100, 164, 227, 228].into_iter().for_each(|offset| superseded.insert(offset));
        assert!((0..1_000).filter(|&offset| superseded.contains(offset)).eq([100, 164, 227]));
        assert!((0..1_000).filter(|&offset| superseded.covers(offset)).eq(100..228));
    }
}
