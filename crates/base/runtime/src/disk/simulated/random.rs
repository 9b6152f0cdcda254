//! Seeded random decisions of the simulated disk.

use crate::Random;

#[derive(Debug)]
pub(super) struct SeededRandom(Random);

impl SeededRandom {
    pub(super) fn new(seed: u64) -> SeededRandom {
        SeededRandom(Random::seeded(seed))
    }

    /// Returns a number below `limit`, which must not be zero.
    pub(super) fn below(&self, limit: u64) -> u64 {
        self.0.next_u64() % limit
    }

    pub(super) fn one_in(&self, count: u64) -> bool {
        self.below(count) == 0
    }
}

/// How many of the unflushed changes are lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// All changes had reached the disk.
    Nothing,
    /// No change had reached the disk.
    Everything,
    /// Each change is kept or lost independently.
    Some,
}

impl Loss {
    /// Picks the outcome of a failure. A partial loss has the most variants, and gets half of the draws.
    pub(super) fn draw(random: &SeededRandom) -> Loss {
        match random.below(4) {
            0 => Loss::Nothing,
            1 => Loss::Everything,
            _ => Loss::Some,
        }
    }

    /// Decides whether a single change survives.
    pub(super) fn keeps(self, random: &SeededRandom) -> bool {
        match self {
            Loss::Nothing => true,
            Loss::Everything => false,
            Loss::Some => random.one_in(2),
        }
    }
}
