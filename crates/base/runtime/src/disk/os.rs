//! File operations on the operating system's file system.

use std::fs::{DirEntry, File, Metadata, OpenOptions};
use std::io::{self, IoSlice, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use super::{Calls, Entry, FileStamp, Open, Space};

/// The maximum number of pieces in one vectored write on Linux (`IOV_MAX`).
const MAX_PIECES: usize = 1024;
/// Pieces up to this total size are copied into one buffer, which is cheaper than the kernel's cost per piece.
const MAX_GATHERED_BYTES: usize = 2048;
/// The size of each write when a file is filled because `fallocate` is not supported.
const FILL_CHUNK_BYTES: u64 = 1024 * 1024;

/// An open file, and the counters of calls in flight for its directory, if that is watched for a hung disk.
#[derive(Debug)]
pub(super) struct OsFile(File, Option<Arc<Calls>>);

impl OsFile {
    /// Opens a file without truncating it. `calls` are the counters of its directory, which the file keeps for its
    /// users.
    pub(super) fn open(path: &Path, mode: Open, calls: Option<Arc<Calls>>) -> io::Result<OsFile> {
        let mut options = OpenOptions::new();
        options.read(true).write(mode != Open::Read);
        match mode {
            Open::Read | Open::ReadWrite => {}
            Open::Create => {
                options.create(true);
            }
            Open::CreateNew => {
                options.create_new(true);
            }
        }
        let file = options.open(path)?;
        // A read after a write would update the access time. That can wait for the file system's journal, even if the
        // bytes are cached. Only the file's owner may set `O_NOATIME`, so passing the flag to `open` could make that
        // call fail.
        // A failure is ignored, because the flag is only an optimization.
        #[cfg(target_os = "linux")]
        let _ = rustix::fs::fcntl_setfl(&file, rustix::fs::OFlags::NOATIME);
        Ok(OsFile(file, calls))
    }

    pub(super) fn calls(&self) -> Option<&Calls> {
        self.1.as_deref()
    }

    #[cfg(target_os = "linux")]
    pub(super) fn file(&self) -> &File {
        &self.0
    }

    /// Reads until the buffer is full or the file ends. Returns the number of bytes read.
    pub(super) fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.0.read_at(&mut buffer[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }

    /// Reads only the bytes that are in the page cache. `None` if the system does not support such a read.
    #[cfg(target_os = "linux")]
    pub(super) fn read_cached_at(&self, buffer: &mut [u8], offset: u64) -> Option<usize> {
        let flags = rustix::io::ReadWriteFlags::NOWAIT;
        match rustix::io::preadv2(&self.0, &mut [io::IoSliceMut::new(buffer)], offset, flags) {
            // Not even the first byte is cached.
            Err(rustix::io::Errno::AGAIN) => Some(0),
            read => read.ok(),
        }
    }

    #[cfg(not(target_os = "linux"))]
    pub(super) fn read_cached_at(&self, _: &mut [u8], _: u64) -> Option<usize> {
        None
    }

    /// Writes the pieces contiguously from `offset`, in as few system calls as possible.
    pub(super) fn write_all_at(&self, pieces: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        if let [piece] = pieces {
            return self.0.write_all_at(piece, offset);
        }
        let mut offset = offset;
        for group in pieces.chunks(MAX_PIECES) {
            let total: usize = group.iter().map(|piece| piece.len()).sum();
            let written = if total <= MAX_GATHERED_BYTES {
                self.write_gathered_at(group, offset)?
            } else {
                self.write_some_at(group, offset)?
            };
            if written < total {
                self.write_rest(group, written, offset)?;
            }
            offset += total as u64;
        }
        Ok(())
    }

    /// Copies the pieces, which must total at most `MAX_GATHERED_BYTES`, into one buffer and writes all of it. Returns
    /// its length.
    fn write_gathered_at(&self, pieces: &[IoSlice<'_>], offset: u64) -> io::Result<usize> {
        let mut buffer = [0; MAX_GATHERED_BYTES];
        let length = buffer.as_mut_slice().write_vectored(pieces)?;
        self.0.write_all_at(&buffer[..length], offset).map(|()| length)
    }

    /// Makes one `pwritev` call. Returns the bytes written, which may be fewer than the pieces have.
    #[cfg(target_os = "linux")]
    fn write_some_at(&self, pieces: &[IoSlice<'_>], offset: u64) -> io::Result<usize> {
        loop {
            match rustix::io::pwritev(&self.0, pieces, offset) {
                Ok(written) => return Ok(written),
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Writes nothing on systems without `pwritev`. The caller then writes the pieces one by one.
    #[cfg(not(target_os = "linux"))]
    fn write_some_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<usize> {
        Ok(0)
    }

    /// Completes a short write of `written` bytes, caused by a nearly full disk or a signal. The rest is written piece
    /// by piece, which surfaces the underlying error.
    fn write_rest(&self, pieces: &[IoSlice<'_>], written: usize, offset: u64) -> io::Result<()> {
        let mut position = 0;
        for piece in pieces {
            let done = written.saturating_sub(position).min(piece.len());
            if done < piece.len() {
                self.0.write_all_at(&piece[done..], offset + (position + done) as u64)?;
            }
            position += piece.len();
        }
        Ok(())
    }

    pub(super) fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    pub(super) fn set_len(&self, length: u64) -> io::Result<()> {
        self.0.set_len(length)
    }

    /// Allocates blocks for this range without changing the file's length.
    #[cfg(target_os = "linux")]
    pub(super) fn preallocate(&self, offset: u64, length: u64) -> io::Result<()> {
        Ok(rustix::fs::fallocate(&self.0, rustix::fs::FallocateFlags::KEEP_SIZE, offset, length)?)
    }

    #[cfg(not(target_os = "linux"))]
    pub(super) fn preallocate(&self, _: u64, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Extends the file to `length` with allocated blocks: by `fallocate` where that works, and otherwise by writing.
    pub(super) fn allocate(&self, length: u64) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        {
            use rustix::io::Errno;
            match rustix::fs::fallocate(&self.0, rustix::fs::FallocateFlags::empty(), 0, length) {
                Ok(()) if self.is_allocated()? => return Ok(()),
                // Writing would fail with these errors too.
                Err(error @ (Errno::NOSPC | Errno::DQUOT | Errno::IO)) => return Err(error.into()),
                // The file system does not support it, or reports success and leaves the file sparse, as ZFS does.
                Ok(()) | Err(_) => {}
            }
        }
        self.fill(length)
    }

    /// Writes random bytes, which occupy blocks even on a file system that compresses or deduplicates.
    fn fill(&self, length: u64) -> io::Result<()> {
        let random = crate::Random::seeded(u64::from_le_bytes(crate::random_bytes()));
        let mut position = 0;
        while position < length {
            let count = (length - position).min(FILL_CHUNK_BYTES);
            let chunk: Vec<u8> = (0..count.div_ceil(8)).flat_map(|_| random.next_u64().to_le_bytes()).collect();
            self.0.write_all_at(&chunk[..count as usize], position)?;
            position += count;
        }
        Ok(())
    }

    pub(super) fn is_allocated(&self) -> io::Result<bool> {
        let metadata = self.0.metadata()?;
        // `st_blocks` counts units of 512 bytes, whatever the file system's block size is.
        Ok(metadata.len() > 0 && metadata.blocks().saturating_mul(512) >= metadata.len())
    }

    pub(super) fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    /// The inode number and the length, if the file was opened in this watched directory and has been deleted since.
    pub(super) fn deleted_in(&self, directory: &Path) -> Option<(u64, u64)> {
        self.calls().filter(|calls| calls.root() == directory)?;
        let metadata = self.0.metadata().ok()?;
        (metadata.nlink() == 0).then(|| (metadata.ino(), metadata.len()))
    }

    pub(super) fn modified_ms(&self) -> io::Result<i64> {
        let since_1970 = self.0.metadata()?.modified()?.duration_since(UNIX_EPOCH);
        Ok(since_1970.map_or(0, |time| time.as_millis() as i64))
    }
}

/// The entries of a directory, in no particular order, without those whose names are not UTF-8. A stamp changes when
/// its file is replaced or written. A directory has the default stamp.
pub(super) fn list(path: &Path) -> io::Result<Vec<(Entry, FileStamp)>> {
    let mut entries = Vec::new();
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        let Ok(name) = entry.file_name().into_string() else { continue };
        // Skip an entry that `stat` fails on, such as a file that was deleted after `readdir`, or a dangling link.
        let Ok(file) = metadata_of_file(&entry) else { continue };
        let stamp = file.as_ref().map_or_else(FileStamp::default, |file| FileStamp {
            id: file.ino(),
            modified_ns: file.mtime().wrapping_mul(1_000_000_000).wrapping_add(file.mtime_nsec()),
        });
        entries.push((Entry { name, is_dir: file.is_none(), length: file.map_or(0, |file| file.len()) }, stamp));
    }
    Ok(entries)
}

/// Returns a file's metadata, or `None` for a directory. Follows symbolic links, the only entries that need a lookup of
/// the whole path.
fn metadata_of_file(entry: &DirEntry) -> io::Result<Option<Metadata>> {
    let metadata = match entry.file_type()? {
        kind if kind.is_dir() => return Ok(None),
        kind if kind.is_symlink() => std::fs::metadata(entry.path())?,
        _ => entry.metadata()?,
    };
    Ok((!metadata.is_dir()).then_some(metadata))
}

/// Replaces a file atomically, by renaming a temporary file. If `durably`, it fsyncs the content before the rename and
/// the directory after it.
pub(super) fn replace(path: &Path, content: &[u8], durably: bool) -> io::Result<()> {
    let mut temporary = PathBuf::from(path).into_os_string();
    temporary.push(".tmp");
    let temporary = PathBuf::from(temporary);
    let file = File::create(&temporary)?;
    file.write_all_at(content, 0)?;
    if durably {
        file.sync_all()?;
    }
    drop(file);
    std::fs::rename(&temporary, path)?;
    match path.parent() {
        Some(parent) if durably => sync_dir(parent),
        _ => Ok(()),
    }
}

/// The content of a file or a pipe, or `None` if it has more than `limit` bytes.
pub(super) fn read_bounded(path: &Path, limit: usize) -> io::Result<Option<Vec<u8>>> {
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    if metadata.is_file() && metadata.len() > limit as u64 {
        return Ok(None);
    }
    // A pipe has no length, so the whole limit is reserved for it. Reserved pages cost nothing until they are written,
    // while a growing buffer is copied. If the reservation fails, the buffer grows as usual.
    let mut bytes = Vec::new();
    let _ = bytes.try_reserve_exact(if metadata.is_file() { metadata.len() as usize } else { limit }.saturating_add(1));
    // One byte beyond the limit shows that the input is too large.
    io::Read::read_to_end(&mut io::Read::take(file, (limit as u64).saturating_add(1)), &mut bytes)?;
    if bytes.len() > limit {
        return Ok(None);
    }
    bytes.shrink_to_fit();
    Ok(Some(bytes))
}

pub(super) fn sync_dir(path: &Path) -> io::Result<()> {
    // The parent of a bare file name is the empty path, which cannot be opened.
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    File::open(path)?.sync_all()
}

pub(super) fn free_space(path: &Path) -> io::Result<Space> {
    let status = rustix::fs::statvfs(path)?;
    Ok(Space { total: status.f_blocks * status.f_frsize, available: status.f_bavail * status.f_frsize })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[test]
    fn reads_do_not_update_the_access_time() {
        let directory = tempfile::tempdir().unwrap();
        let file = OsFile::open(&directory.path().join("a.log"), Open::Create, None).unwrap();
        file.write_all_at(&[IoSlice::new(b"hello")], 0).unwrap();
        file.0.set_times(std::fs::FileTimes::new().set_accessed(UNIX_EPOCH)).unwrap();

        assert_eq!(file.read_at(&mut [0; 5], 0).unwrap(), 5);
        assert_eq!(file.0.metadata().unwrap().accessed().unwrap(), UNIX_EPOCH);
    }

    #[test]
    fn open_file_is_known_as_deleted_only_in_its_own_directory() {
        let directory = tempfile::tempdir().unwrap();
        let disk = crate::Disk::os().watching(&[directory.path().to_owned()]);
        let path = directory.path().join("a.log");
        let file = disk.open(&path, Open::Create).unwrap();
        file.set_len(5).unwrap();
        assert_eq!(file.deleted_in(directory.path()), None);

        disk.remove_file(&path).unwrap();
        assert_eq!(file.deleted_in(directory.path()).map(|(_, length)| length), Some(5));
        assert_eq!(file.deleted_in(Path::new("/other")), None);
    }

    #[test]
    fn a_sparse_file_is_filled_with_blocks_that_all_differ() {
        let (directory, length) = (tempfile::tempdir().unwrap(), 2 * FILL_CHUNK_BYTES + 3);
        let path = directory.path().join("reserve");
        let file = OsFile::open(&path, Open::Create, None).unwrap();
        file.0.set_len(length).unwrap();
        assert!(!file.is_allocated().unwrap());
        file.fill(length).unwrap();
        let bytes = std::fs::read(path).unwrap();
        let distinct: std::collections::BTreeSet<_> = bytes.chunks(512).collect();
        assert_eq!((bytes.len() as u64, distinct.len() as u64), (length, length.div_ceil(512)));
    }
}
