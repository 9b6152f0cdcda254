//! The disk space of a broker, and the limits to which moves fill it.

/// A broker whose disks are this full gives replicas away.
pub const FULL_PERCENT: u64 = 80;
/// It does so until they are this full. A move that only evens out the load fills a disk no further.
pub const RELIEVED_PERCENT: u64 = 75;
/// The balancer fills a disk to this level with the replacements of lost and drained replicas.
pub const REPLACING_PERCENT: u64 = 85;

/// Log directories of one broker whose size is equal, and whose free space differs by less, share a file system.
const SAME_DISK_BYTES: u64 = 64 << 20;

/// The file system of a log directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Disk {
    /// Its size.
    pub total_bytes: u64,
    /// Its free space.
    pub free_bytes: u64,
    /// Segments that the broker removes when it needs their space. They count as free.
    pub evictable_bytes: u64,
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

    /// Whether two log directories of one broker are on the same file system.
    pub fn is_same(self, other: Disk) -> bool {
        self.total_bytes == other.total_bytes && self.free_bytes.abs_diff(other.free_bytes) < SAME_DISK_BYTES
    }

    fn part(self, percent: u64) -> u64 {
        (u128::from(self.total_bytes) * u128::from(percent) / 100) as u64
    }
}

/// The file systems of one broker, each once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Disks(Vec<Disk>);

impl Disks {
    /// Takes one disk for each log directory.
    pub fn new(mut disks: Vec<Disk>) -> Disks {
        disks.sort_unstable();
        disks.dedup_by(|next, kept| next.is_same(*kept));
        Disks(disks)
    }

    /// All of them as one.
    pub fn sum(&self) -> Disk {
        let total_bytes = self.0.iter().map(|it| it.total_bytes).fold(0, u64::saturating_add);
        let used_bytes = self.0.iter().map(|it| it.used_bytes()).fold(0, u64::saturating_add);
        Disk { total_bytes, free_bytes: total_bytes - used_bytes, evictable_bytes: 0 }
    }

    /// The bytes that they take together until each is this full.
    pub fn free_up_to(&self, percent: u64) -> u64 {
        self.0.iter().map(|it| it.free_up_to(percent)).fold(0, u64::saturating_add)
    }

    /// The most that one of them takes until it is this full.
    pub fn most_free_up_to(&self, percent: u64) -> u64 {
        self.0.iter().map(|it| it.free_up_to(percent)).max().unwrap_or(0)
    }
}
