//! Resource usage and limits of this process.

use std::path::Path;
use std::time::Duration;

/// The resident memory of this process in bytes. `None` if the system does not report it.
pub fn resident_bytes() -> Option<u64> {
    #[cfg(target_os = "macos")]
    if let Some(usage) = crate::macos::resource_usage() {
        return Some(usage.ri_resident_size);
    }
    let statm = std::fs::read_to_string("/proc/self/statm").ok()?;
    // The second field is the resident size in pages.
    let pages: u64 = statm.split_whitespace().nth(1)?.parse().ok()?;
    Some(pages * rustix::param::page_size() as u64)
}

/// The memory available to this process in bytes: the machine's, or a lower cgroup limit, such as a container's. `None`
/// if the system does not report it.
pub fn machine_memory_bytes() -> Option<u64> {
    #[cfg(target_os = "macos")]
    if let Some(bytes) = crate::macos::memory_bytes() {
        return Some(bytes);
    }
    memory_limit_from(|path| std::fs::read_to_string(path).ok())
}

/// The lowest of the machine's memory and the limits of this process's cgroups. `read` returns a file's text.
/// The result is in bytes, and is `None` if `/proc/meminfo` does not give the machine's memory.
fn memory_limit_from(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let memory = read(Path::new("/proc/meminfo"))?;
    let kibibytes = memory.lines().find_map(|line| line.strip_prefix("MemTotal:")?.trim().strip_suffix(" kB"))?;
    let mut lowest = kibibytes.parse::<u64>().ok()? * 1024;
    // Each line is `id:controllers:path`. The list of controllers is empty for cgroup v2, and is `memory` for v1.
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let (root, names, group): (_, &[&str], _) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            // Above `memory.high` the kernel throttles the process, so that counts as a limit too.
            [_, "", group] => ("/sys/fs/cgroup", &["memory.max", "memory.high"], group),
            [_, "memory", group] => ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"], group),
            _ => continue,
        };
        // The limits of all ancestor cgroups apply too. A container may see its own cgroup as the root.
        let groups =
            Path::new(group.trim_start_matches('/')).ancestors().map(|ancestor| Path::new(root).join(ancestor));
        let files = groups.flat_map(|group| names.iter().map(move |name| group.join(name)));
        // A missing file or the value `max` sets no limit.
        lowest = files.filter_map(|file| read(&file)?.trim().parse().ok()).fold(lowest, u64::min);
    }
    Some(lowest)
}

/// The resource usage of this process. A field is `None` if the system does not report it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// User and system CPU time.
    pub cpu_time: Option<Duration>,
    /// Files and sockets that are open.
    pub open_files: Option<u64>,
    /// Bytes read from disks.
    pub read_bytes: Option<u64>,
    /// Bytes written to disks.
    pub written_bytes: Option<u64>,
}

impl Usage {
    /// The usage so far.
    pub fn now() -> Usage {
        #[cfg(target_os = "macos")]
        if let Some(usage) = crate::macos::resource_usage() {
            return Usage {
                cpu_time: crate::macos::cpu_time(),
                open_files: std::fs::read_dir("/dev/fd").ok().map(|entries| entries.count() as u64),
                read_bytes: Some(usage.ri_diskio_bytesread),
                written_bytes: Some(usage.ri_diskio_byteswritten),
            };
        }

        let disk = std::fs::read_to_string("/proc/self/io").unwrap_or_default();
        let bytes = |name: &str| disk.lines().find_map(|line| line.strip_prefix(name))?.trim().parse().ok();
        Usage {
            cpu_time: cpu_time(),
            open_files: open_files(),
            read_bytes: bytes("read_bytes:"),
            written_bytes: bytes("write_bytes:"),
        }
    }
}

fn cpu_time() -> Option<Duration> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // utime and stime are fields 14 and 15. The program name precedes them in parentheses, and may contain any
    // character.
    let (_, fields) = stat.rsplit_once(')')?;
    // The fields after the name start at number 3, so 11 of them precede utime.
    let ticks: u64 = fields.split_whitespace().skip(11).take(2).filter_map(|ticks| ticks.parse::<u64>().ok()).sum();
    Some(Duration::from_secs_f64(ticks as f64 / rustix::param::clock_ticks_per_second() as f64))
}

fn open_files() -> Option<u64> {
    const DIRECTORY: &str = "/proc/self/fd";
    // Since Linux 6.2, the directory's size is the number of descriptors. Older kernels report 0.
    match std::fs::metadata(DIRECTORY).ok()?.len() {
        0 => Some(std::fs::read_dir(DIRECTORY).ok()?.count() as u64),
        count => Some(count),
    }
}

/// How many files and sockets this process may have open.
pub fn open_file_limit() -> u64 {
    let soft = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    lower_limit(soft, kernel_file_limit()).unwrap_or(u64::MAX)
}

/// Raises the soft open file limit to the hard limit, and returns the resulting limit. Shells set it too low for a
/// broker with many partitions.
pub fn raise_open_file_limit() -> u64 {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let now = getrlimit(Resource::Nofile);
    // On macOS the hard limit is "unlimited", which setrlimit(2) rejects as a soft limit.
    let highest = lower_limit(now.maximum, kernel_file_limit());
    // This holds only if the soft limit is below the highest possible one, so the limit is never lowered.
    if lower_limit(now.current, highest) != highest {
        // On failure the old limit stays in force, and is returned.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: highest, maximum: now.maximum });
    }
    open_file_limit()
}

/// The lower of two limits. `None` is unlimited.
fn lower_limit(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    one.into_iter().chain(other).min()
}

/// The kernel's limit for one process, which applies even if the resource limit is higher.
#[cfg(target_os = "macos")]
fn kernel_file_limit() -> Option<u64> {
    /// `OPEN_MAX`, which the manual of setrlimit(2) recommends.
    const FALLBACK: u64 = 10_240;

    static LIMIT: std::sync::OnceLock<u64> = std::sync::OnceLock::new();
    Some(*LIMIT.get_or_init(|| crate::macos::max_files_per_process().unwrap_or(FALLBACK)))
}

/// Always `None`, because Linux does not accept a hard limit above the kernel's limit.
#[cfg(not(target_os = "macos"))]
fn kernel_file_limit() -> Option<u64> {
    None
}

/// The host name, or `None` if it is empty.
pub fn host_name() -> Option<String> {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    (!name.is_empty()).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_cgroup_limit_applies() {
        let limit_of = |groups: &str, limits: &[(&str, &str)]| {
            let files = [&[("/proc/meminfo", "MemTotal:   8000 kB\n"), ("/proc/self/cgroup", groups)], limits].concat();
            memory_limit_from(|path| files.iter().find(|(name, _)| path == Path::new(name)).map(|it| it.1.to_owned()))
        };
        assert_eq!(limit_of("0::/\n", &[("/sys/fs/cgroup/memory.max", "max\n")]), Some(8_192_000));
        let nested = [("/sys/fs/cgroup/a/b/memory.max", "7000\n"), ("/sys/fs/cgroup/a/memory.max", "5000\n")];
        assert_eq!(limit_of("0::/a/b\n", &nested), Some(5000));
        let throttled = [nested[0], ("/sys/fs/cgroup/a/memory.high", "4000\n")];
        assert_eq!(limit_of("0::/a/b\n", &throttled), Some(4000));
        let older = [("/sys/fs/cgroup/memory/memory.limit_in_bytes", "3000\n")];
        assert_eq!(limit_of("5:cpu:/x\n4:memory:/docker/x\n", &older), Some(3000));
    }

    #[test]
    fn kernel_limit_caps_an_unlimited_hard_limit() {
        assert_eq!(lower_limit(None, Some(61_440)), Some(61_440));
        assert_eq!(lower_limit(Some(4_096), Some(61_440)), Some(4_096));
        assert_eq!(lower_limit(None, None), None);
    }

    #[test]
    fn process_usage_and_limits_are_reported() {
        assert!(raise_open_file_limit() > 0);
        if cfg!(any(target_os = "linux", target_os = "macos")) {
            assert!(machine_memory_bytes().is_some() && crate::Disk::os().boot_id().is_some());
            assert!(resident_bytes().expect("the system reports it") > 0);
            let usage = Usage::now();
            assert!(usage.open_files.expect("the system reports it") > 2 && usage.cpu_time.is_some(), "{usage:?}");
        }
    }
}
