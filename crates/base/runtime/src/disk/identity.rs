//! Identifiers that show whether files are unchanged since an earlier process wrote them: the boot id, the mount, and a
//! file's identity and change time.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::OnceLock;
use std::time::UNIX_EPOCH;

use super::{Call, Disk, Kind};

impl Disk {
    /// An id that stays the same as long as unflushed writes survive, that is, until the machine restarts. `None` if
    /// the operating system has none.
    pub fn boot_id(&self) -> Option<String> {
        match &self.0 {
            #[cfg(target_os = "macos")]
            Kind::Os => crate::macos::boot_id(),
            #[cfg(not(target_os = "macos"))]
            Kind::Os => {
                let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
                text.split_whitespace().next().map(str::to_owned)
            }
            // This disk ends with its process, and never loses a write before that.
            Kind::Memory(_) => Some("memory".to_owned()),
            Kind::Simulated(disk) => Some(disk.boot_count().to_string()),
        }
    }

    /// A number that changes when the path's file system is remounted, which can lose its unflushed writes. Unlike a
    /// mount id, it is the same in each container. `None` if there is no such number, so that only `boot_id` shows a
    /// loss: for an in-memory or simulated disk, for Linux file systems other than ext4, XFS and F2FS, and for macOS's
    /// startup disk.
    pub fn mount_generation(&self, path: &Path) -> Option<u64> {
        if self.is_memory() {
            return None;
        }
        let device = std::fs::metadata(path).ok()?.dev();
        if cfg!(target_os = "macos") {
            return mount_generation_on_macos(device);
        }

        // Decode Linux's device number, to find the block device's name, such as `sda1`.
        let major = (device >> 8) & 0xfff;
        let minor = (device & 0xff) | ((device >> 12) & 0xfff00);
        let link = std::fs::read_link(format!("/sys/dev/block/{major}:{minor}")).ok()?;
        let name = link.file_name()?;

        // The kernel creates the device's directory when it mounts the file system, and a further mount of it, as in a
        // container, creates none. The directory's inode number is not reused, so it identifies the mount.
        let directories = ["/sys/fs/ext4", "/sys/fs/xfs", "/sys/fs/f2fs"].map(|root| Path::new(root).join(name));
        directories.iter().find_map(|directory| std::fs::metadata(directory).ok()).map(|metadata| metadata.ino())
    }

    /// A number that is equal for two paths on one file system of this machine. It may change when the file system is
    /// mounted again. An in-memory disk is one file system.
    pub fn file_system_id(&self, path: &Path) -> io::Result<u64> {
        if self.is_memory() {
            return Ok(0);
        }
        // The guard counts this call as in flight, so that a hung disk can be detected.
        let _call = self.enter(path, Call::Brief);
        Ok(std::fs::metadata(path)?.dev())
    }

    /// Distinguishes a file from its copies: its creation time, or else its inode number. `chown` and `chmod` do not
    /// change it. Always 0 for a file on an in-memory disk.
    pub fn file_identity(&self, path: &Path) -> io::Result<u64> {
        if self.is_memory() {
            return if self.exists(path) { Ok(0) } else { Err(io::ErrorKind::NotFound.into()) };
        }
        let metadata = std::fs::metadata(path)?;
        let created = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        // A creation time of zero counts as missing.
        Ok(created.filter(|created| !created.is_zero()).map_or(metadata.ino(), |created| created.as_nanos() as u64))
    }

    /// A file's change time (ctime) in nanoseconds since 1970. Unlike the modification time, a copy cannot preserve it.
    /// Always 0 on an in-memory disk.
    pub fn changed_ns(&self, path: &Path) -> io::Result<i64> {
        if self.is_memory() {
            return Ok(0);
        }
        let metadata = std::fs::metadata(path)?;
        Ok(metadata.ctime().saturating_mul(1_000_000_000).saturating_add(metadata.ctime_nsec()))
    }
}

/// macOS does not number its mounts. The startup disk stays mounted until the machine restarts. Any other disk may have
/// been unplugged since the last process ended, so each process gets its own number.
fn mount_generation_on_macos(device: u64) -> Option<u64> {
    static PROCESS_GENERATION: OnceLock<u64> = OnceLock::new();

    let is_on_device = |path: &&str| std::fs::metadata(path).is_ok_and(|metadata| metadata.dev() == device);
    let is_startup_disk = ["/", "/System/Volumes/Data"].iter().any(is_on_device);
    (!is_startup_disk).then(|| *PROCESS_GENERATION.get_or_init(|| u64::from_le_bytes(crate::random_bytes())))
}
