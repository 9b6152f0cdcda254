//! Named threads, and thread priority.

use std::io;

/// Starts a thread that appears as `name` in `top` and in stack traces.
pub fn spawn_thread<F>(name: &str, work: F) -> io::Result<std::thread::JoinHandle<()>>
where
    F: FnOnce() + Send + 'static,
{
    std::thread::Builder::new().name(name.to_owned()).spawn(work)
}

/// Gives the calling thread the lowest CPU priority (nice 19) for the rest of its life. Threads that it starts inherit
/// the priority. Does nothing on systems other than Linux, because their priority applies to the whole process.
pub fn lower_thread_priority() -> io::Result<()> {
    // This thread can wait seconds for a core, so its slow system calls must not be taken for a hung disk.
    crate::disk::mark_low_priority();
    if cfg!(target_os = "linux") {
        let calling_thread = None;
        rustix::process::setpriority_process(calling_thread, 19)?;
    }
    Ok(())
}
