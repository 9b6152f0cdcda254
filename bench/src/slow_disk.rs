//! `SlowDisk`: ext4 on the emulated device of `bench/devices/slow_disk.c`, visible only in the run's mount namespace.

use std::fs;
use std::path::{Path, PathBuf};

use crate::failure::{Failure, Within};
use crate::network;
use crate::tool::{self, Tool, run};

const LATENCY_US: &str = "2000";
const MEGABYTES_PER_SECOND: &str = "250";

/// A mounted disk. Dropping it unmounts it and frees its memory.
pub struct SlowDisk {
    mount_point: String,
    /// The write-back settings of the device, in sysfs.
    settings: PathBuf,
    _device: Tool,
}

impl SlowDisk {
    /// Mounts a new disk at `name` below `directory`.
    pub fn mount(directory: &Path, name: &str) -> Result<SlowDisk, Failure> {
        network::require_namespace()?;
        let (file, mount_point) = (directory.join("device"), directory.join(name).display().to_string());
        fs::write(&file, "").and(fs::create_dir_all(&mount_point)).within(directory.display())?;
        let mut command = tool::compile("devices/slow_disk.c", None, directory)?;
        let device = Tool::spawn("slow_disk", command.arg(file).args([LATENCY_US, MEGABYTES_PER_SECOND]), directory)?;
        let path = device.next_line()?;
        // The device starts with zeros, so nothing needs to be cleared, now or in the background.
        run("mkfs.ext4", &["-q", "-E", "nodiscard,lazy_itable_init=1,lazy_journal_init=1", &path])?;
        run("mount", &["-o", "noinit_itable", &path, &mount_point])?;
        let settings = Path::new("/sys/block").join(path.trim_start_matches("/dev/")).join("bdi");
        Ok(SlowDisk { mount_point, settings, _device: device })
    }

    /// Makes Linux throttle the writers of this disk alone at this many dirty bytes, until the result is dropped.
    pub fn limit_dirty_bytes(&self, bytes: u64) -> Result<DirtyLimit<'_>, Failure> {
        let limit = DirtyLimit(self);
        // Without `strict_limit`, the limit applies only while the whole machine has many dirty pages.
        let limited = self.set("max_bytes", bytes).and_then(|()| self.set("strict_limit", 1));
        limited.within("limiting the device's dirty pages, which needs Linux 6.2")?;
        Ok(limit)
    }

    fn set(&self, name: &str, value: u64) -> Result<(), Failure> {
        let path = self.settings.join(name);
        fs::write(&path, value.to_string()).within(path.display())
    }
}

/// Restores the kernel's defaults, because a loop device keeps its settings for its next user.
pub struct DirtyLimit<'d>(&'d SlowDisk);

impl Drop for DirtyLimit<'_> {
    fn drop(&mut self) {
        for (name, default) in [("strict_limit", 0), ("max_ratio", 100)] {
            if let Err(failure) = self.0.set(name, default) {
                eprintln!("cannot restore the default {default}: {failure}");
            }
        }
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        // If this fails, the mount ends with the namespace.
        let _ = run("umount", &[&self.mount_point]);
    }
}
