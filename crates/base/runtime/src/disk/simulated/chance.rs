//! Seeded random decisions of the simulated disk.

use crate::Random;

#[derive(Debug)]
pub(super) struct Chance(Random);

impl Chance {
    pub(super) fn new(seed: u64) -> Chance {
        Chance(Random::seeded(seed))
    }

    /// A number below `limit`, which is not zero.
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
    pub(super) fn draw(chance: &Chance) -> Loss {
        match chance.below(4) {
            0 => Loss::Nothing,
            1 => Loss::Everything,
            _ => Loss::Some,
        }
    }

    /// Does this one change survive?
    pub(super) fn keeps(self, chance: &Chance) -> bool {
        match self {
            Loss::Nothing => true,
            Loss::Everything => false,
            Loss::Some => chance.one_in(2),
        }
    }
}
