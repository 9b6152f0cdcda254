//! What shows whether files are still those that an earlier process left: the boot id, and a file's change time.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::{Disk, Kind};

impl Disk {
    /// A word that stays the same as long as unflushed writes survive, that is, until the machine restarts. `None` if
    /// the operating system has none.
    pub fn boot_id(&self) -> Option<String> {
        match &self.0 {
            Kind::Os => {
                let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
                text.split_whitespace().next().map(str::to_owned)
            }
            Kind::Memory(_) => Some("memory".to_owned()),
            Kind::Simulated(disk) => Some(disk.starts().to_string()),
        }
    }

    /// A file's change time (ctime) in nanoseconds since 1970. Unlike the modification time, a copy cannot preserve it.
    /// Always 0 on a disk in memory.
    pub fn changed_ns(&self, path: &Path) -> io::Result<i64> {
        if self.is_memory() {
            return Ok(0);
        }
        let metadata = std::fs::metadata(path)?;
        Ok(metadata.ctime().saturating_mul(1_000_000_000).saturating_add(metadata.ctime_nsec()))
    }
}
