//! `OsFiles`: the files and the thread with which `tls` reloads its stores. That crate does no I/O itself.

use std::io;
use std::path::Path;
use std::sync::OnceLock;

use runtime::Disk;

/// The operating system's files. One thread reloads them for the whole process, from the first file to watch on.
#[derive(Clone, Copy, Debug)]
pub struct OsFiles;

impl tls::FileSystem for OsFiles {
    /// Fails for a device or a pipe, whose read may never end.
    fn read_regular(&self, location: &str, max_bytes: usize) -> io::Result<Vec<u8>> {
        Disk::os().read_at_most(Path::new(location), max_bytes)
    }

    /// Also reads a pipe.
    fn read_any(&self, location: &str, max_bytes: usize) -> io::Result<Vec<u8>> {
        Disk::os().read_bounded(Path::new(location), max_bytes)
    }

    fn start_reloading(&self) -> Result<(), String> {
        // Only the first call starts the thread. Later calls repeat its outcome.
        static STARTED: OnceLock<Result<(), String>> = OnceLock::new();
        let started = STARTED.get_or_init(|| match runtime::spawn_thread("tls-reload", keep_reloading) {
            Ok(_) => Ok(()),
            Err(error) => Err(format!("cannot start the thread that reloads certificates: {error}")),
        });
        started.clone()
    }
}

fn keep_reloading() {
    loop {
        // An early wake-up only causes an early check.
        std::thread::park_timeout(tls::RELOAD_INTERVAL);
        tls::reload_now();
    }
}
