//! System information on macOS, from `sysctl` and `libproc`. Linux provides the equivalent in `/proc`.
#![allow(unsafe_code, reason = "neither the standard library nor rustix has these calls")]

use std::ffi::CStr;
use std::time::Duration;

/// The value of a sysctl, if it fits into the buffer.
fn sysctl<'b>(name: &CStr, buffer: &'b mut [u8]) -> Option<&'b [u8]> {
    let mut length = buffer.len();
    // SAFETY: the name ends with a zero, the kernel writes at most `length` bytes, and no new value is passed.
    let result = unsafe {
        libc::sysctlbyname(name.as_ptr(), buffer.as_mut_ptr().cast(), &raw mut length, std::ptr::null_mut(), 0)
    };
    buffer.get(..length).filter(|_| result == 0)
}

/// The physical memory in bytes.
pub(crate) fn memory_bytes() -> Option<u64> {
    Some(u64::from_ne_bytes(sysctl(c"hw.memsize", &mut [0; 8])?.try_into().ok()?))
}

/// The kernel's limit on the open files of one process. It applies regardless of the resource limit.
pub(crate) fn max_files_per_process() -> Option<u64> {
    let limit = i32::from_ne_bytes(sysctl(c"kern.maxfilesperproc", &mut [0; 4])?.try_into().ok()?);
    u64::try_from(limit).ok()
}

/// A UUID that the kernel generates at each boot. Unlike `kern.boottime`, it does not change with the clock.
pub(crate) fn boot_id() -> Option<String> {
    let mut buffer = [0; 64];
    let text = CStr::from_bytes_until_nul(sysctl(c"kern.bootsessionuuid", &mut buffer)?).ok()?.to_str().ok()?;
    (!text.is_empty()).then(|| text.to_owned())
}

/// This process's memory and disk traffic.
pub(crate) fn resource_usage() -> Option<libc::rusage_info_v2> {
    // SAFETY: the struct consists of integers, for which zero is valid.
    let mut usage: libc::rusage_info_v2 = unsafe { std::mem::zeroed() };
    // SAFETY: the buffer has the type of this flavor, and outlives the call.
    let result = unsafe { libc::proc_pid_rusage(libc::getpid(), libc::RUSAGE_INFO_V2, (&raw mut usage).cast()) };
    (result == 0).then_some(usage)
}

/// This process's CPU time. The times of [`resource_usage`] are in ticks, which are not nanoseconds on Apple silicon.
pub(crate) fn cpu_time() -> Option<Duration> {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `time` outlives the call.
    let result = unsafe { libc::clock_gettime(libc::CLOCK_PROCESS_CPUTIME_ID, &raw mut time) };
    if result != 0 {
        return None;
    }
    Some(Duration::new(time.tv_sec.try_into().ok()?, time.tv_nsec.try_into().ok()?))
}
