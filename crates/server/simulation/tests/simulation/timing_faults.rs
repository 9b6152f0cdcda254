//! Faults of time: pauses and cuts that last about as long as the failure detection timeout, and steps of a wall clock.
//!
//! They have random numbers of their own, so that a seed's other faults do not depend on them.

use runtime::Random;

use super::script::{Cut, Deed, Step};

pub(super) struct TimingFaults(Random);

impl TimingFaults {
    pub(super) fn new(seed: u64) -> TimingFaults {
        TimingFaults(Random::seeded(seed ^ 0x71e5))
    }

    fn below(&self, limit: u64) -> u64 {
        self.0.next_u64() % limit
    }

    /// Returns a fault once in `one_in` calls.
    pub(super) fn draw(&self, one_in: u64) -> Option<Step> {
        let ms = 600 + self.below(600);
        // A larger step back would make the broker reject the producers' timestamps.
        let by_ms = [ms, 12_000, 300_000][self.below(3) as usize] as i64;
        let deed = match self.below(6) {
            0..=2 => Deed::Pause { ms },
            3 => Deed::Partition { kind: [Cut::Isolate, Cut::Outgoing, Cut::Incoming][self.below(3) as usize], ms },
            4 => Deed::SetClock { by_ms },
            _ => Deed::SetClock { by_ms: -by_ms },
        };
        (self.below(one_in) == 0).then(|| Step { pause_ms: 0, seed: self.0.next_u64(), deed })
    }

    /// Inserts a few faults into a script.
    pub(super) fn add_to(&self, steps: Vec<Step>) -> Vec<Step> {
        steps.into_iter().flat_map(|step| self.draw(20).into_iter().chain([step])).collect()
    }
}
