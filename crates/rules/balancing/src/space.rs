//! The disk space of a broker, and the limits to which moves fill it.

/// A broker whose disks are this full gives replicas away.
pub const FULL_PERCENT: u64 = 80;
/// It does so until they are this full. A move that only evens out the load fills a disk no further.
pub const RELIEVED_PERCENT: u64 = 75;
/// The balancer fills a disk to this level with the replacements of lost and drained replicas.
pub const REPLACING_PERCENT: u64 = 85;

/// Log directories that share their space report free space that differs by less than this.
const SAME_DISK_BYTES: u64 = 64 << 20;

/// The file system of a log directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Disk {
    /// Its size.
    pub total_bytes: u64,
    /// Equal for the log directories of one broker that share it; `None` if the broker does not report it.
    pub file_system_id: Option<u64>,
    /// Its free space.
    pub free_bytes: u64,
    /// Segments that the broker removes when it needs their space. They count as free.
    pub evictable_bytes: u64,
    /// It takes no new replicas.
    pub is_cordoned: bool,
}

impl Disk {
    /// The bytes that cannot be freed.
    pub fn used_bytes(self) -> u64 {
        self.total_bytes.saturating_sub(self.free_bytes.saturating_add(self.evictable_bytes))
    }

    /// The bytes that it takes until it is this full.
    pub fn free_up_to(self, percent: u64) -> u64 {
        self.part(percent).saturating_sub(self.used_bytes())
    }

    /// The bytes by which it is fuller than this.
    pub fn used_above(self, percent: u64) -> u64 {
        self.used_bytes().saturating_sub(self.part(percent))
    }

    /// How full it is, rounded down.
    pub fn used_percent(self) -> u64 {
        (u128::from(self.used_bytes()) * 100 / u128::from(self.total_bytes.max(1))) as u64
    }

    /// Whether two log directories of one broker share their space. Quotas can divide a file system into parts, which
    /// count as separate if their sizes or their free space differ.
    pub fn is_same(self, other: Disk) -> bool {
        // Apache Kafka and earlier versions report no id, so only the figures decide for them.
        let has_other_id =
            matches!((self.file_system_id, other.file_system_id), (Some(own), Some(other)) if own != other);
        let has_same_free_space = self.free_bytes.abs_diff(other.free_bytes) < SAME_DISK_BYTES;
        !has_other_id && has_same_free_space && self.total_bytes == other.total_bytes
    }

    /// This percentage of its size.
    fn part(self, percent: u64) -> u64 {
        (u128::from(self.total_bytes) * u128::from(percent) / 100) as u64
    }
}

/// The file systems of one broker, each once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Disks(Vec<Disk>);

impl Disks {
    /// Takes one disk for each log directory.
    /// Directories that share a file system are merged, so that its space counts once.
    pub fn new(mut disks: Vec<Disk>) -> Disks {
        // The order is by size, file system id and free space, so directories that share their space become adjacent.
        disks.sort_unstable();
        disks.dedup_by(|next, kept| {
            if !next.is_same(*kept) {
                return false;
            }
            // The file system takes new replicas if any of its directories does.
            kept.is_cordoned &= next.is_cordoned;
            // Each directory has its own segments, so the evictable bytes add up. Without an id, `next` may be a
            // separate disk with similar figures, so its evictable bytes are left out.
            if next.file_system_id.is_some() {
                kept.evictable_bytes = kept.evictable_bytes.saturating_add(next.evictable_bytes);
            }
            true
        });
        Disks(disks)
    }

    /// The disks that are not cordoned, added up to one.
    pub fn sum(&self) -> Disk {
        sum_of(self.open().copied())
    }

    /// The sum that decides whether replicas must leave the broker. A cordoned disk offers no space to the others, so
    /// the cordoned ones count only if they make the broker fuller.
    pub fn fullest_sum(&self) -> Disk {
        let open = self.sum();
        let all = sum_of(self.0.iter().copied());
        if all.used_percent() > open.used_percent() { all } else { open }
    }

    /// How full the fullest one is.
    pub fn highest_used_percent(&self) -> u64 {
        self.0.iter().map(|disk| disk.used_percent()).max().unwrap_or(0)
    }

    /// The bytes that the uncordoned disks can take together until each is this full.
    pub fn free_up_to(&self, percent: u64) -> u64 {
        self.open().map(|disk| disk.free_up_to(percent)).fold(0, u64::saturating_add)
    }

    /// The most bytes that a single uncordoned disk can take until it is this full.
    pub fn most_free_up_to(&self, percent: u64) -> u64 {
        self.open().map(|disk| disk.free_up_to(percent)).max().unwrap_or(0)
    }

    fn open(&self) -> impl Iterator<Item = &Disk> {
        self.0.iter().filter(|disk| !disk.is_cordoned)
    }
}

/// These disks as one. Their evictable bytes become free bytes.
pub(crate) fn sum_of(disks: impl Iterator<Item = Disk>) -> Disk {
    let mut total_bytes: u64 = 0;
    let mut used_bytes: u64 = 0;
    for disk in disks {
        total_bytes = total_bytes.saturating_add(disk.total_bytes);
        used_bytes = used_bytes.saturating_add(disk.used_bytes());
    }
    Disk { total_bytes, free_bytes: total_bytes - used_bytes, ..Disk::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(file_system_id: Option<u64>, used_bytes: u64) -> Disk {
        Disk { total_bytes: 100, file_system_id, free_bytes: 100 - used_bytes, ..Disk::default() }
    }

    #[test]
    fn equal_disks_count_once_only_if_they_share_a_file_system_or_have_no_id() {
        let total = |ids: [Option<u64>; 3]| Disks::new(ids.map(|id| disk(id, 0)).to_vec()).sum().total_bytes;
        assert_eq!(total([Some(1), Some(2), Some(3)]), 300);
        assert_eq!(total([Some(1), Some(2), Some(1)]), 200);
        assert_eq!(total([None; 3]), 100);
    }

    #[test]
    fn equal_quotas_on_one_file_system_count_separately() {
        let part = |free_bytes| Disk { total_bytes: 1 << 40, free_bytes, ..disk(Some(1), 0) };
        assert_eq!(Disks::new(vec![part(1 << 30), part(1 << 39)]).sum().total_bytes, 2 << 40);
    }

    #[test]
    fn cordoned_disk_offers_no_space_and_counts_only_if_it_is_the_fuller_one() {
        let cordoned = |used_bytes| Disk { is_cordoned: true, ..disk(Some(1), used_bytes) };
        let figures = |disks: Disks| (disks.fullest_sum().used_percent(), disks.free_up_to(100));
        assert_eq!(figures(Disks::new(vec![cordoned(0), disk(Some(2), 90)])), (90, 10));
        assert_eq!(figures(Disks::new(vec![cordoned(90), disk(Some(2), 70)])), (80, 30));
        assert_eq!(figures(Disks::new(vec![cordoned(90)])), (90, 0));
        assert_eq!(figures(Disks::new(vec![cordoned(50), disk(Some(1), 50)])), (50, 50));
    }
}
