//! The free space at which eviction starts, prefers large segments, and ends.
//!
//! Eviction frees a full disk by removing local segments that the object store has.

use config::{Settings, key};

/// The most that eviction keeps free. The alert fires at 10 percent, and writes stop at 5 or less.
const MAX_START_PERCENT: u64 = 12;

/// In bytes of free space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Thresholds {
    /// Below this, speed counts more than the age of the segments.
    pub(super) urgent: u64,
    /// Below this, an eviction starts.
    pub(super) start: u64,
    /// An eviction frees this much, so that it is not needed for every new segment.
    pub(super) goal: u64,
}

impl Thresholds {
    pub(super) fn of(settings: &Settings, disk_bytes: u64) -> Thresholds {
        let bytes = |key| settings.get_long(key).unsigned_abs();
        let warn_or_reject =
            bytes(key!("vltava.disk.warn.bytes")).max(bytes(key!("vltava.disk.refuse.producers.bytes")));
        Thresholds::new(bytes(key!("vltava.disk.eviction.bytes")), warn_or_reject, disk_bytes)
    }

    /// Eviction always starts well before the broker warns or rejects writes.
    /// Only the cap relative to the disk's size can lower that. The other two thresholds lie a sixth below and above
    /// the start.
    fn new(configured: u64, warn_or_reject: u64, disk_bytes: u64) -> Thresholds {
        let start = configured.max(warn_or_reject.saturating_mul(2)).min(disk_bytes / 100 * MAX_START_PERCENT);
        Thresholds { urgent: start - start / 6, start, goal: start + start / 6 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn start_is_a_fraction_of_a_small_disk_and_a_number_of_bytes_on_a_large_one() {
        let defaults = Settings::from_properties(&Settings::zero_configuration_properties()).unwrap().0;
        assert_eq!(Thresholds::of(&defaults, 1_000), Thresholds { urgent: 100, start: 120, goal: 140 });
        assert_eq!(Thresholds::of(&defaults, 2_000 * GIB).start, 64 * GIB);
        assert_eq!(Thresholds::new(64 * GIB, 100 * GIB, 2_000 * GIB).start, 200 * GIB);
    }
}
