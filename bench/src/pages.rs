//! Makes the host back enough memory: right before a leg, the harness writes and deletes as much as the leg will write.
//!
//! On a virtual machine, the first touch of a page can cost ten times the write itself, and freed memory returns to the
//! host within seconds. Without this step, the first server to run would pay that cost. A leg that writes fast for
//! seconds holds the pages as [`Ballast`] until it needs them. So does one that measures latency, because the host may
//! stop the whole machine for tens of milliseconds while it reclaims gigabytes.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::failure::{Failure, Within};
use crate::machine;

const GIGABYTE: u64 = 1_000_000_000;
/// The minimum for a leg.
pub const LEAST: u64 = GIGABYTE;
/// No leg gets, or writes, more.
pub const MOST: u64 = 3 * GIGABYTE;

const CHUNK: usize = 1 << 20;

/// Writes a file of about this size in the directory and removes it; never more than half of the free memory.
pub fn back(directory: &Path, bytes: u64) -> Result<(), Failure> {
    let bytes = bytes.clamp(LEAST, MOST).min(machine::available_bytes() / 2);
    let path = directory.join("pages");
    let written = write(&path, bytes);
    let removed = fs::remove_file(&path);
    written.and(removed).within(format!("backing pages with {}", path.display()))
}

/// Pages that stay backed, because they are in use: those of a file of holes that was read. They need no disk.
pub struct Ballast {
    file: File,
    bytes: u64,
    written: AtomicU64,
}

impl Ballast {
    /// The bytes that are freed at a time.
    const PIECE: u64 = 32 << 20;

    /// Holds this many bytes, but never more than half of the free memory.
    pub fn take_on(directory: &Path, bytes: u64) -> std::io::Result<Ballast> {
        let path = directory.join("ballast");
        let mut file = File::create_new(&path)?;
        fs::remove_file(&path)?;
        let bytes = bytes.min(machine::available_bytes() / 2);
        file.set_len(bytes)?;
        let mut chunk = vec![0; CHUNK];
        while file.read(&mut chunk)? > 0 {}
        Ok(Ballast { file, bytes, written: AtomicU64::new(0) })
    }

    /// Frees the pages for this many more bytes, one piece in advance.
    pub fn make_room_for(&self, bytes: u64) -> std::io::Result<()> {
        let before = self.written.fetch_add(bytes, Ordering::Relaxed);
        let needed = (before + bytes).next_multiple_of(Self::PIECE);
        if needed == before.next_multiple_of(Self::PIECE) {
            return Ok(());
        }
        self.file.set_len(self.bytes.saturating_sub(needed + Self::PIECE))
    }
}

/// Evicts a directory's files from the page cache, so that the next reader waits for the disk.
pub fn evict(directory: &Path) -> Result<(), Failure> {
    for entry in fs::read_dir(directory).within(directory.display())? {
        let path = entry.within(directory.display())?.path();
        let file = match File::open(&path) {
            // The broker has deleted a snapshot meanwhile.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            opened => opened.within(path.display())?,
        };
        // Pages that are not written back yet cannot leave.
        file.sync_all().within(path.display())?;
        forget(&file).within(path.display())?;
    }
    Ok(())
}

#[cfg(target_os = "linux")]
fn forget(file: &File) -> std::io::Result<()> {
    Ok(rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?)
}

#[cfg(not(target_os = "linux"))]
fn forget(_: &File) -> std::io::Result<()> {
    Err(std::io::Error::other("only Linux takes a file out of memory when asked to"))
}

fn write(path: &Path, bytes: u64) -> std::io::Result<()> {
    let chunk = vec![0x5a; CHUNK];
    let mut file = File::create(path)?;
    for _ in 0..bytes / CHUNK as u64 {
        file.write_all(&chunk)?;
    }
    Ok(())
}
