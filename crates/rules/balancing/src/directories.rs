//! How a broker uses its own log directories. It relieves a full one with the others before replicas leave it.

use crate::space::{Disk, FULL_PERCENT, RELIEVED_PERCENT};

/// A replica is not worth its move if it is smaller than this fraction of what its directory must lose.
const MIN_SIZE_DIVISOR: u64 = 1_000;

/// An online log directory.
#[derive(Clone, Debug, Default)]
pub struct Directory {
    /// Its file system.
    pub disk: Disk,
    /// Whether it takes no new replicas.
    pub is_cordoned: bool,
    /// The sizes of the replicas that may leave it.
    pub sizes: Vec<u64>,
}

/// One replica's move between two directories. All three are indices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Relocation {
    /// The full directory.
    pub from: usize,
    /// The replica among its `sizes`.
    pub replica: usize,
    /// The emptiest directory.
    pub to: usize,
}

/// The next move out of a directory that is at least `FULL_PERCENT` (80 %) full. The aim is `RELIEVED_PERCENT` (75 %),
/// and the move fills no other directory above that. `None` if no directory is full, or no replica is suitable.
pub fn relieve(directories: &[Directory]) -> Option<Relocation> {
    // The target is the uncordoned directory that can take the most bytes before it reaches `RELIEVED_PERCENT`.
    let open = directories.iter().enumerate().filter(|(_, directory)| !directory.is_cordoned);
    let (to, free_capacity) = open
        .map(|(to, directory)| (to, directory.disk.free_up_to(RELIEVED_PERCENT)))
        .max_by_key(|(_, free_capacity)| *free_capacity)?;

    let mut full =
        directories.iter().enumerate().filter(|(_, directory)| directory.disk.used_percent() >= FULL_PERCENT);
    full.find_map(|(from, directory)| {
        let excess = directory.disk.used_above(RELIEVED_PERCENT);
        // The replica must be worth its move, and fit into the target. A full directory has no free capacity, so it is
        // never its own target.
        let fitting = directory
            .sizes
            .iter()
            .enumerate()
            .filter(|(_, size)| (excess / MIN_SIZE_DIVISOR + 1..free_capacity).contains(*size));
        // The best one is closest in size to what the directory must lose.
        let (replica, _) = fitting.min_by_key(|(_, size)| size.abs_diff(excess))?;
        Some(Relocation { from, replica, to })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn directory(used: u64, sizes: &[u64]) -> Directory {
        let disk = Disk { total_bytes: 100, free_bytes: 100 - used, ..Disk::default() };
        Directory { disk, is_cordoned: false, sizes: sizes.to_vec() }
    }

    #[test]
    fn full_directory_gives_the_replica_that_suffices_to_the_emptiest() {
        let mut all = [directory(60, &[60]), directory(85, &[1, 12, 72]), directory(10, &[10])];
        assert_eq!(relieve(&all), Some(Relocation { from: 1, replica: 1, to: 2 }));
        all[2].is_cordoned = true;
        assert_eq!(relieve(&all), Some(Relocation { from: 1, replica: 1, to: 0 }));
        all[1].disk.evictable_bytes = 6;
        assert_eq!(relieve(&all), None);
    }

    #[test]
    fn directories_on_one_full_disk_stay_as_they_are() {
        assert_eq!(relieve(&[directory(85, &[5, 40]), directory(85, &[40])]), None);
    }
}
