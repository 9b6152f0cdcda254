//! `SlowDisk`: ext4 on the emulated device of `bench/devices/slow_disk.c`, visible only in the run's mount namespace.

use std::fs;
use std::path::Path;

use crate::failure::{Failure, Within};
use crate::network;
use crate::tool::{self, Tool, run};

const LATENCY_US: &str = "2000";
const MEGABYTES_PER_SECOND: &str = "250";

/// A mounted disk. Dropping it unmounts it and frees its memory.
pub struct SlowDisk {
    mount_point: String,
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
        Ok(SlowDisk { mount_point, _device: device })
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        // If this fails, the mount ends with the namespace.
        let _ = run("umount", &[&self.mount_point]);
    }
}
