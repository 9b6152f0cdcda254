//! What shows whether files are still those that an earlier process left: the boot id, the mount, and a file's
//! identity and change time.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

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

    /// A number that changes when the file system of this path is mounted again, which drops its unflushed writes. Unlike
    /// a mount's id, it is the same in each container. `None` for file systems other than ext4, XFS and F2FS on Linux.
    pub fn mount_generation(&self, path: &Path) -> Option<u64> {
        if self.is_memory() {
            return None;
        }
        let device = std::fs::metadata(path).ok()?.dev();
        let major = (device >> 8) & 0xfff;
        let minor = (device & 0xff) | ((device >> 12) & 0xfff00);
        let link = std::fs::read_link(format!("/sys/dev/block/{major}:{minor}")).ok()?;
        let name = link.file_name()?;

        // The kernel creates this directory at the first mount, and does not reuse its inode number.
        let directories = ["/sys/fs/ext4", "/sys/fs/xfs", "/sys/fs/f2fs"].map(|it| Path::new(it).join(name));
        directories.iter().find_map(|it| std::fs::metadata(it).ok()).map(|it| it.ino())
    }

    /// Tells a file from its copies: its creation time, or else its inode number. `chown` and `chmod` do not change it.
    /// Always 0 for a file on a disk in memory.
    pub fn file_identity(&self, path: &Path) -> io::Result<u64> {
        if self.is_memory() {
            return if self.exists(path) { Ok(0) } else { Err(io::ErrorKind::NotFound.into()) };
        }
        let metadata = std::fs::metadata(path)?;
        let created = metadata.created().ok().and_then(|it| it.duration_since(UNIX_EPOCH).ok());
        Ok(created.filter(|it| !it.is_zero()).map_or(metadata.ino(), |it| it.as_nanos() as u64))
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
