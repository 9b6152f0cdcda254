//! Files and directories: the operating system's, an in-memory disk, or one that simulates power cuts and failures.

mod calls;
mod identity;
mod lock;
mod memory;
mod os;
mod simulated;
mod sleeps;

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use calls::InFlight;
use memory::{MemoryDisk, MemoryFile};
use os::OsFile;
use simulated::SimulatedFile;

use crate::Descriptors;

pub(crate) use calls::mark_low_priority;
pub use calls::{Call, Calls, DeviceWork};
pub use simulated::{Fault, SimulatedDisk};

/// A file system. Cheap to clone; clones see the same files.
#[derive(Clone, Debug)]
pub struct Disk(Kind, /* the watched directories */ Option<Arc<[Arc<Calls>]>>);

#[derive(Clone, Debug)]
enum Kind {
    Os,
    Memory(Arc<MemoryDisk>),
    Simulated(SimulatedDisk),
}

/// How to open a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Open {
    /// For reading; it must exist.
    Read,
    /// For reading and writing; it must exist.
    ReadWrite,
    /// For reading and writing; it is created if it is missing.
    Create,
    /// For reading and writing; it must not exist.
    CreateNew,
}

/// A directory entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The name without the path.
    pub name: String,
    /// Whether the entry is a directory.
    pub is_dir: bool,
    /// Length in bytes; 0 for directories.
    pub length: u64,
}

/// Changes when a file is replaced or written, so that a caller can detect both without reading the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileStamp {
    /// The inode number.
    pub id: u64,
    /// The modification time in nanoseconds since 1970. Always 0 on an in-memory disk, which has no clock.
    pub modified_ns: i64,
}

/// The size and free space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// The total size in bytes.
    pub total: u64,
    /// Bytes that this process may still use.
    pub available: u64,
}

/// A lock on a file; released when dropped or when the process ends, however it ends.
#[derive(Debug)]
pub struct Lock(#[allow(dead_code)] LockKind);

#[derive(Debug)]
#[allow(dead_code)]
enum LockKind {
    Os(std::fs::File),
    Memory(memory::LockGuard),
    Simulated(simulated::LockGuard),
}

/// An open file, shared by its clones. All reads and writes are positional.
#[derive(Clone, Debug)]
pub struct File(FileKind);

#[derive(Clone, Debug)]
enum FileKind {
    Os(Arc<OsFile>),
    Memory(Arc<MemoryFile>),
    Simulated(Arc<SimulatedFile>),
}

impl Disk {
    /// The operating system's files.
    pub fn os() -> Disk {
        Disk(Kind::Os, None)
    }

    /// A new, empty in-memory disk.
    pub fn memory() -> Disk {
        Disk(Kind::Memory(Arc::default()), None)
    }

    /// Returns a handle to the same files that counts the system calls in flight under each of `directories`. An
    /// in-memory disk counts nothing.
    pub fn watching(&self, directories: &[PathBuf]) -> Disk {
        let watched = || directories.iter().map(|directory| Arc::new(Calls::new(directory))).collect();
        Disk(self.0.clone(), (!self.is_memory()).then(watched))
    }

    /// The call counters of the innermost watched directory that contains this path.
    pub fn calls(&self, path: &Path) -> Option<&Arc<Calls>> {
        let containing = self.1.as_ref()?.iter().filter(|watch| path.starts_with(watch.root()));
        containing.max_by_key(|watch| watch.root().as_os_str().len())
    }

    /// Counts a system call as in flight until the result is dropped, so that another thread can detect a hung disk.
    /// `call` says how long it may take on a healthy one. `None` if the path is in no watched directory.
    fn enter(&self, path: &Path, call: Call) -> Option<InFlight<'_>> {
        self.calls(path).map(|calls| calls.enter(call))
    }

    /// Returns true for an in-memory or simulated disk.
    pub fn is_memory(&self) -> bool {
        !matches!(self.0, Kind::Os)
    }

    /// The process's file descriptor usage. Always `Plenty` for an in-memory disk, which uses no descriptors.
    pub fn descriptors(&self) -> Descriptors {
        if self.is_memory() { Descriptors::Plenty } else { Descriptors::now() }
    }

    /// Runs work that may wait for a disk. On a worker of a multi-threaded runtime, the worker's other tasks continue
    /// on another thread. It must not be called from a task of a `LocalSet`.
    pub fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
        // The `Option`s let a `dyn FnMut` run a `FnOnce` and hand back its result.
        let mut work = Some(work);
        let mut result = None;
        block_in_place_dyn(&mut || result = work.take().map(|work| work()));
        result.unwrap_or_else(|| unreachable!("the work runs once"))
    }

    /// Opens a file.
    pub fn open(&self, path: &Path, mode: Open) -> io::Result<File> {
        let _call = self.enter(path, Call::Brief);
        Ok(File(match &self.0 {
            Kind::Os => FileKind::Os(Arc::new(OsFile::open(path, mode, self.calls(path).cloned())?)),
            Kind::Memory(disk) => FileKind::Memory(disk.open(path, mode)?),
            Kind::Simulated(disk) => FileKind::Simulated(Arc::new(disk.open(path, mode)?)),
        }))
    }

    /// The whole content of a file.
    pub fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let _call = self.enter(path, Call::Brief);
        match &self.0 {
            Kind::Os => std::fs::read(path),
            Kind::Memory(disk) => disk.read(path),
            Kind::Simulated(disk) => disk.read(path),
        }
    }

    /// Reads a whole file whose path comes from an untrusted source. Fails for a device, a pipe or a file above `limit`
    /// bytes, because reading these may never end.
    pub fn read_at_most(&self, path: &Path, limit: usize) -> io::Result<Vec<u8>> {
        // Check before opening, because opening a pipe blocks until it has a writer.
        if matches!(self.0, Kind::Os) && !std::fs::metadata(path)?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let file = self.open(path, Open::Read)?;
        let length = usize::try_from(file.len()?).ok().filter(|&length| length <= limit);
        let mut bytes = vec![0; length.ok_or_else(|| io::Error::other(format!("it is larger than {limit} bytes")))?];
        file.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    }

    /// Reads a whole file or pipe whose path the user has specified. Fails with
    /// [`io::ErrorKind::FileTooLarge`] as soon as it has read more than `limit` bytes.
    pub fn read_bounded(&self, path: &Path, limit: usize) -> io::Result<Vec<u8>> {
        // `None` means that the content exceeds the limit.
        let bytes = match &self.0 {
            Kind::Os => os::read_bounded(path, limit)?,
            Kind::Memory(_) | Kind::Simulated(_) => Some(self.read(path)?),
        };
        bytes.filter(|bytes| bytes.len() <= limit).ok_or_else(|| {
            io::Error::new(io::ErrorKind::FileTooLarge, format!("it is larger than the limit of {limit} bytes"))
        })
    }

    /// Replaces a file atomically and durably: writes a temporary file, fsyncs it, renames it, and fsyncs the
    /// directory. A crash during the call leaves the old or the new content, and a crash after it leaves the new
    /// content.
    pub fn write_durably(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        let _call = self.enter(path, Call::Lengthy);
        let durably = true;
        match &self.0 {
            Kind::Os => os::replace(path, content, durably),
            Kind::Memory(disk) => disk.write(path, content),
            Kind::Simulated(disk) => disk.replace(path, content, durably),
        }
    }

    /// Replaces a file atomically, without an fsync.
    pub fn write_replacing(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        let _call = self.enter(path, Call::Lengthy);
        let durably = false;
        match &self.0 {
            Kind::Os => os::replace(path, content, durably),
            Kind::Memory(disk) => disk.write(path, content),
            Kind::Simulated(disk) => disk.replace(path, content, durably),
        }
    }

    /// Creates a directory and its missing parents.
    pub fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let _call = self.enter(path, Call::Lengthy);
        match &self.0 {
            Kind::Os => std::fs::create_dir_all(path),
            Kind::Memory(disk) => disk.create_dir_all(path),
            Kind::Simulated(disk) => disk.create_dir_all(path),
        }
    }

    /// Like [`Disk::create_dir_all`], and fsyncs the parent of each new directory so that it survives a power loss.
    pub fn create_dir_all_durably(&self, path: &Path) -> io::Result<()> {
        let missing: Vec<&Path> = path.ancestors().take_while(|path| !self.exists(path)).collect();
        self.create_dir_all(path)?;
        missing.iter().filter_map(|path| path.parent()).try_for_each(|parent| self.sync_dir(parent))
    }

    /// The entries of a directory, sorted by name.
    pub fn list(&self, path: &Path) -> io::Result<Vec<Entry>> {
        Ok(self.list_with_stamps(path)?.into_iter().map(|(entry, _)| entry).collect())
    }

    /// Like [`Disk::list`], with the stamp of each file.
    pub fn list_with_stamps(&self, path: &Path) -> io::Result<Vec<(Entry, FileStamp)>> {
        let _call = self.enter(path, Call::Lengthy);
        let mut entries = match &self.0 {
            Kind::Os => os::list(path)?,
            Kind::Memory(disk) => disk.list(path)?,
            Kind::Simulated(disk) => disk.list(path)?,
        };
        entries.sort_by(|(a, _), (b, _)| a.name.cmp(&b.name));
        Ok(entries)
    }

    /// Renames a file or directory, replacing a file that has the new name.
    pub fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let _call = self.enter(from, Call::Lengthy);
        match &self.0 {
            Kind::Os => std::fs::rename(from, to),
            Kind::Memory(disk) => disk.rename(from, to),
            Kind::Simulated(disk) => disk.rename(from, to),
        }
    }

    /// Removes a file.
    pub fn remove_file(&self, path: &Path) -> io::Result<()> {
        let _call = self.enter(path, Call::Lengthy);
        match &self.0 {
            Kind::Os => std::fs::remove_file(path),
            Kind::Memory(disk) => disk.remove_file(path),
            Kind::Simulated(disk) => disk.remove_file(path),
        }
    }

    /// Removes a directory and its contents.
    pub fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let _call = self.enter(path, Call::Lengthy);
        match &self.0 {
            Kind::Os => std::fs::remove_dir_all(path),
            Kind::Memory(disk) => disk.remove_dir_all(path),
            Kind::Simulated(disk) => disk.remove_dir_all(path),
        }
    }

    /// Fsyncs a directory, which makes its created, renamed and removed entries durable.
    pub fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let _call = self.enter(path, Call::Lengthy);
        match &self.0 {
            Kind::Os => os::sync_dir(path),
            Kind::Memory(_) => Ok(()),
            Kind::Simulated(disk) => disk.sync_dir(path),
        }
    }

    /// Returns true if a file or directory exists at `path`.
    pub fn exists(&self, path: &Path) -> bool {
        match &self.0 {
            Kind::Os => path.exists(),
            Kind::Memory(disk) => disk.exists(path),
            Kind::Simulated(disk) => disk.exists(path),
        }
    }

    /// The size and free space of the file system that contains `path`.
    pub fn free_space(&self, path: &Path) -> io::Result<Space> {
        let _call = self.enter(path, Call::Brief);
        match &self.0 {
            Kind::Os => os::free_space(path),
            // An in-memory disk is never full, so it reports a constant 1 TiB.
            Kind::Memory(_) => Ok(Space { total: 1 << 40, available: 1 << 40 }),
            Kind::Simulated(disk) => Ok(disk.free_space()),
        }
    }

    /// Locks a file, creating it if it is missing. Returns `None` if it is already locked.
    pub fn lock(&self, path: &Path) -> io::Result<Option<Lock>> {
        Ok(match &self.0 {
            Kind::Os => lock::lock(path)?.map(|file| Lock(LockKind::Os(file))),
            Kind::Memory(disk) => disk.lock(path)?.map(|guard| Lock(LockKind::Memory(guard))),
            Kind::Simulated(disk) => disk.lock(path)?.map(|guard| Lock(LockKind::Simulated(guard))),
        })
    }
}

/// Calls tokio's `block_in_place`. This function is not generic, so that tokio's code is compiled only once.
fn block_in_place_dyn(work: &mut dyn FnMut()) {
    match tokio::runtime::Handle::try_current().map(|handle| handle.runtime_flavor()) {
        Ok(tokio::runtime::RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        // Tokio's function panics on a current-thread runtime, and is not needed outside a runtime.
        _ => work(),
    }
}

impl File {
    /// Counts a call, if the file is in a watched directory.
    #[inline]
    pub(crate) fn enter(&self, call: Call) -> Option<InFlight<'_>> {
        match &self.0 {
            FileKind::Os(file) => file.calls().map(|calls| calls.enter(call)),
            FileKind::Memory(_) | FileKind::Simulated(_) => None,
        }
    }

    /// Like [`File::read_at`], but bytes that are not in the page cache are read in [`Disk::block_in_place`].
    pub fn read_cooperatively_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        // `done` is the number of leading bytes that were in the page cache.
        match self.read_cached_at(buffer, offset) {
            None => self.read_at(buffer, offset),
            Some(done) if done == buffer.len() => Ok(done),
            Some(done) => Ok(done + Disk::block_in_place(|| self.read_at(&mut buffer[done..], offset + done as u64))?),
        }
    }

    /// Like [`File::read_exact_at`], but returns false if the read would wait for the disk or the file is too short.
    pub fn read_exact_if_cached_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<bool> {
        match self.read_cached_at(buffer, offset) {
            Some(done) => Ok(done == buffer.len()),
            // Without a way to ask the page cache, the read counts as cached.
            None => self.read_exact_at(buffer, offset).map(|()| true),
        }
    }

    /// Reads only the bytes that are in the page cache. `None` if a plain read must be used.
    fn read_cached_at(&self, buffer: &mut [u8], offset: u64) -> Option<usize> {
        match &self.0 {
            FileKind::Os(file) => file.read_cached_at(buffer, offset),
            FileKind::Memory(_) => None,
            // A test can make a simulated file cold, which means that none of its bytes are cached.
            FileKind::Simulated(file) => file.is_cold().then_some(0),
        }
    }

    /// Reads up to `buffer.len()` bytes; fewer only at the end of the file.
    pub fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let _call = self.enter(Call::Brief);
        match &self.0 {
            FileKind::Os(file) => file.read_at(buffer, offset),
            FileKind::Memory(file) => Ok(file.read_at(buffer, offset)),
            FileKind::Simulated(file) => file.read_at(buffer, offset),
        }
    }

    /// Fills the buffer, or fails with `UnexpectedEof`.
    pub fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        if self.read_at(buffer, offset)? == buffer.len() { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }

    /// Writes the pieces contiguously from `offset`, in one system call where possible. After an error, any part of
    /// them may be in the file.
    pub fn write_all_at(&self, pieces: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        let _call = self.enter(Call::Brief);
        match &self.0 {
            FileKind::Os(file) => file.write_all_at(pieces, offset),
            FileKind::Memory(file) => {
                file.write_all_at(pieces, offset);
                Ok(())
            }
            FileKind::Simulated(file) => file.write_all_at(pieces, offset),
        }
    }

    /// Flushes the file's data and length to disk (`fdatasync`).
    pub fn sync_data(&self) -> io::Result<()> {
        let _call = self.enter(Call::Fsync);
        match &self.0 {
            FileKind::Os(file) => file.sync_data(),
            FileKind::Memory(_) => Ok(()),
            FileKind::Simulated(file) => file.sync_data(),
        }
    }

    /// Truncates the file to `length`, or extends it with zeros.
    pub fn set_len(&self, length: u64) -> io::Result<()> {
        let _call = self.enter(Call::Lengthy);
        match &self.0 {
            FileKind::Os(file) => file.set_len(length),
            FileKind::Memory(file) => {
                file.set_len(length);
                Ok(())
            }
            FileKind::Simulated(file) => file.set_len(length),
        }
    }

    /// Preallocates blocks for this range (`fallocate`), which makes writing it cheaper. The length does not change,
    /// and [`File::set_len`] frees the blocks beyond it. This is only an optimization, and fails where it is not
    /// supported.
    pub fn preallocate(&self, offset: u64, length: u64) -> io::Result<()> {
        let _call = self.enter(Call::Lengthy);
        match &self.0 {
            FileKind::Os(file) => file.preallocate(offset, length),
            FileKind::Memory(_) | FileKind::Simulated(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Whether the whole file has allocated blocks. False for an empty or sparse file of the operating system.
    pub fn is_allocated(&self) -> io::Result<bool> {
        match &self.0 {
            FileKind::Os(file) => file.is_allocated(),
            FileKind::Memory(_) | FileKind::Simulated(_) => Ok(true),
        }
    }

    /// Extends the file to `length` and allocates all its blocks, so that removing it frees that much disk space.
    pub fn allocate(&self, length: u64) -> io::Result<()> {
        let _call = self.enter(Call::Lengthy);
        match &self.0 {
            FileKind::Os(file) => file.allocate(length),
            // An in-memory disk is never full.
            FileKind::Memory(_) => Ok(()),
            FileKind::Simulated(file) => file.set_len(length),
        }
    }

    /// Length in bytes.
    pub fn len(&self) -> io::Result<u64> {
        match &self.0 {
            FileKind::Os(file) => file.len(),
            FileKind::Memory(file) => Ok(file.len()),
            FileKind::Simulated(file) => file.len(),
        }
    }

    /// The modification time in milliseconds since 1970. `None` for an in-memory disk.
    pub fn modified_ms(&self) -> io::Result<Option<i64>> {
        match &self.0 {
            FileKind::Os(file) => file.modified_ms().map(Some),
            FileKind::Memory(_) | FileKind::Simulated(_) => Ok(None),
        }
    }

    /// The inode number and the length, if the file was opened in this [watched](Disk::watching) directory and has been
    /// deleted since. It then takes disk space until it is closed.
    pub fn deleted_in(&self, directory: &Path) -> Option<(u64, u64)> {
        match &self.0 {
            FileKind::Os(file) => file.deleted_in(directory),
            FileKind::Memory(_) => None,
            FileKind::Simulated(file) => file.deleted_in(directory),
        }
    }

    /// Whether the length is 0.
    pub fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// The underlying file. `None` for an in-memory disk.
    #[cfg(target_os = "linux")]
    pub(crate) fn os_file(&self) -> Option<&std::fs::File> {
        match &self.0 {
            FileKind::Os(file) => Some(file.file()),
            FileKind::Memory(_) | FileKind::Simulated(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the behaviour that all kinds of disk share.
    fn check_disk_contract(disk: &Disk, root: PathBuf) {
        let dir = root.join("t-0");
        disk.create_dir_all(&dir).unwrap();

        let path = dir.join("a.log");
        assert!(disk.open(&path, Open::Read).is_err());
        let file = disk.open(&path, Open::CreateNew).unwrap();
        assert!(disk.open(&path, Open::CreateNew).is_err());
        assert!(disk.rename(&path, &root.join("absent/a.log")).is_err() && disk.exists(&path));

        file.write_all_at(&[IoSlice::new(b"hello "), IoSlice::new(b""), IoSlice::new(b"world")], 0).unwrap();
        file.write_all_at(&[IoSlice::new(b"W")], 6).unwrap();
        file.sync_data().unwrap();
        assert_eq!(disk.read(&path).unwrap(), b"hello World");

        let mut buffer = [0u8; 20];
        assert_eq!(file.read_at(&mut buffer, 6).unwrap(), 5);
        assert_eq!(file.read_at(&mut buffer, 99).unwrap(), 0);
        assert!(file.read_exact_at(&mut buffer, 0).is_err());

        file.set_len(5).unwrap();
        assert_eq!(file.len().unwrap(), 5);

        disk.write_durably(&dir.join("b"), b"1").unwrap();
        let before = disk.list_with_stamps(&dir).unwrap();
        disk.write_replacing(&dir.join("b"), b"22").unwrap();
        let after = disk.list_with_stamps(&dir).unwrap();
        assert!(before[0] == after[0] && before[1].1 != after[1].1, "only the replaced file has a new stamp");
        let names: Vec<_> = disk.list(&dir).unwrap().into_iter().map(|e| (e.name, e.is_dir, e.length)).collect();
        assert_eq!(names, [("a.log".to_owned(), false, 5), ("b".to_owned(), false, 2)]);

        let moved = root.join("moved");
        disk.rename(&dir, &moved).unwrap();
        assert!(!disk.exists(&path) && disk.exists(&moved.join("a.log")));
        assert_eq!(file.len().unwrap(), 5, "an open file survives the rename of its directory");

        let lock = disk.lock(&root.join(".lock")).unwrap().expect("free");
        assert!(disk.lock(&root.join(".lock")).unwrap().is_none());
        drop(lock);
        assert!(disk.lock(&root.join(".lock")).unwrap().is_some());

        disk.remove_file(&moved.join("b")).unwrap();
        disk.remove_dir_all(&moved).unwrap();
        assert!(!disk.exists(&moved));
        assert!(disk.free_space(&root).unwrap().available > 0);
    }

    #[test]
    fn memory_disk_meets_the_disk_contract() {
        let disk = Disk::memory();
        disk.create_dir_all(Path::new("/data")).unwrap();
        check_disk_contract(&disk, "/data".into());
    }

    #[test]
    fn simulated_disk_meets_the_disk_contract() {
        let disk = SimulatedDisk::new(1).disk();
        disk.create_dir_all(Path::new("/data")).unwrap();
        check_disk_contract(&disk, "/data".into());
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn preallocation_keeps_the_length_and_truncation_frees_it() {
        use std::os::unix::fs::MetadataExt;
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("a.log");
        let file = Disk::os().open(&path, Open::Create).unwrap();
        file.write_all_at(&[IoSlice::new(b"hello")], 0).unwrap();
        let blocks = || std::fs::metadata(&path).unwrap().blocks();
        if file.preallocate(5, 1 << 20).is_err() {
            return; // The file system does not support preallocation.
        }
        assert_eq!(file.len().unwrap(), 5);
        assert!(blocks() * 512 >= 1 << 20);
        file.set_len(5).unwrap();
        assert!(blocks() * 512 < 1 << 20, "the unused blocks are freed");
        assert_eq!(Disk::os().read(&path).unwrap(), b"hello");
    }

    #[test]
    fn os_disk_meets_the_disk_contract() {
        let root = tempfile::tempdir().unwrap();
        check_disk_contract(&Disk::os(), root.path().to_owned());
    }
}
