//! The lock on a log directory, which must exclude both Apache Kafka and another Vltava.
//!
//! Java's `FileChannel.tryLock` takes an `fcntl` record lock. On Linux, record locks and `flock` locks do not conflict
//! with each other, so Vltava takes both: the record lock excludes Kafka, and `flock` excludes every version of Vltava.
//! On macOS and the BSDs the two kinds conflict, and `flock` is enough.

use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The maximum number of attempts to lock a file that other processes keep deleting.
const MAX_ATTEMPTS: usize = 8;

/// Creates and locks the file. Returns `None` if it is locked already, by this process or another.
pub(super) fn lock(path: &Path) -> io::Result<Option<File>> {
    for _ in 0..MAX_ATTEMPTS {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        if !(try_flock(&file)? && try_record_lock(&file)?) {
            return Ok(None);
        }
        // Kafka deletes the file when it stops. A lock on a deleted file excludes no other process, so try again then.
        if is_at_path(&file, path)? {
            return Ok(Some(file));
        }
    }
    // Other processes keep replacing the file, which counts as locked.
    Ok(None)
}

/// Takes an exclusive `flock` lock without waiting. Returns false if the file is locked already.
fn try_flock(file: &File) -> io::Result<bool> {
    match file.try_lock() {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Takes an `fcntl` record lock without waiting. Returns false if the file is locked already.
#[cfg(target_os = "linux")]
fn try_record_lock(file: &File) -> io::Result<bool> {
    use rustix::fs::{FlockOperation, fcntl_lock};

    let locked = match lock_open_file_description(file) {
        // Some sandboxes lack F_OFD_SETLK. A classic record lock is weaker: closing any descriptor of the file in this
        // process releases it.
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
            fcntl_lock(file, FlockOperation::NonBlockingLockExclusive).map_err(io::Error::from)
        }
        locked => locked,
    };
    match locked {
        Ok(()) => Ok(true),
        // POSIX allows either error for a conflicting lock.
        Err(error) if matches!(error.raw_os_error(), Some(libc::EAGAIN | libc::EACCES)) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Always succeeds, because `flock` excludes record locks on these systems.
#[cfg(not(target_os = "linux"))]
fn try_record_lock(_: &File) -> io::Result<bool> {
    Ok(true)
}

/// Takes a write lock on the whole file that lasts until this descriptor is closed.
#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "neither the standard library nor rustix has F_OFD_SETLK")]
fn lock_open_file_description(file: &File) -> io::Result<()> {
    use std::os::fd::AsRawFd;

    // SAFETY: `flock` consists of integers, for which zero is valid. Start 0 and length 0 select the whole file.
    let mut range: libc::flock = unsafe { std::mem::zeroed() };
    range.l_type = libc::F_WRLCK as libc::c_short;
    // SAFETY: the descriptor is open, and `range` outlives the call.
    match unsafe { libc::fcntl(file.as_raw_fd(), libc::F_OFD_SETLK, &raw const range) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}

/// Returns true if the path still refers to the open file.
fn is_at_path(file: &File, path: &Path) -> io::Result<bool> {
    let open = file.metadata()?;
    match std::fs::metadata(path) {
        Ok(at_path) => Ok((at_path.dev(), at_path.ino()) == (open.dev(), open.ino())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lock that Java takes. It conflicts with an open-file-description lock even within one process.
    #[cfg(target_os = "linux")]
    fn lock_as_kafka(path: &Path) -> Option<File> {
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(path).unwrap();
        rustix::fs::fcntl_lock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive).ok().map(|()| file)
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn kafka_and_vltava_exclude_each_other() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join(".lock");
        let kafka = lock_as_kafka(&path).unwrap();
        assert!(lock(&path).unwrap().is_none());
        drop(kafka);

        let vltava = lock(&path).unwrap().unwrap();
        assert!(lock(&path).unwrap().is_none());
        assert!(lock_as_kafka(&path).is_none(), "a failed attempt in this process must not release the lock");
        drop(vltava);
        assert!(lock_as_kafka(&path).is_some());
    }

    #[test]
    fn process_that_holds_only_flock_is_excluded() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join(".lock");
        let other = File::create(&path).unwrap();
        other.try_lock().unwrap();
        assert!(lock(&path).unwrap().is_none());
    }

    #[test]
    fn deleted_or_replaced_lock_file_is_detected() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join(".lock");
        let file = File::create(&path).unwrap();
        assert!(is_at_path(&file, &path).unwrap());
        std::fs::remove_file(&path).unwrap();
        assert!(!is_at_path(&file, &path).unwrap());
        File::create(&path).unwrap();
        assert!(!is_at_path(&file, &path).unwrap());
    }
}
