//! A simulated disk for crash tests, which tracks what has been fsynced.
//!
//! ```text
//!  write  ─▶ visible to readers ──sync_data──▶ durable
//!  rename ─▶ visible to readers ──sync_dir───▶ durable
//! ```
//!
//! A power cut loses none, some or all of the unflushed changes, sector by sector, as the seed decides.
//!
//! Mutating operations are numbered. A test can fail the n-th one, or cut the power before it. The same seed and the
//! same operations always produce the same bytes.

mod content;
mod file;
mod gate;
mod random;
mod tree;

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::{Disk, Entry, FileStamp, Kind, Open, Space};
use content::Content;
pub(super) use file::SimulatedFile;
use gate::Gate;
use random::{Loss, SeededRandom};
use tree::{DirectoryTree, Id, ROOT};

/// Linux's EIO: the device failed.
const EIO: i32 = 5;
/// The default capacity in bytes.
const DEFAULT_CAPACITY: u64 = 1 << 40;

/// A fault to inject into an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The device fails (EIO). A write may be partial, and a failed fsync may lose its data permanently.
    Io,
    /// No space is left (ENOSPC). A write may be partial. Ignored by an operation that needs no disk space.
    Full,
    /// A power loss: this operation and all later ones fail until [`SimulatedDisk::restore_power`].
    PowerCut,
}

/// The test's handle to a simulated disk. The code under test gets [`SimulatedDisk::disk`]. Clones share the disk.
#[derive(Clone)]
pub struct SimulatedDisk(Arc<Mutex<State>>, /* writes */ Arc<Gate>, /* reads */ Arc<Gate>);

struct State {
    random: SeededRandom,
    tree: DirectoryTree,
    files: BTreeMap<Id, Content>,
    next_id: Id,
    /// The locked files, each with the value of `boot` at the time of locking.
    locks: BTreeMap<PathBuf, u64>,
    /// The number of mutating operations so far.
    operations: u64,
    /// The scheduled faults, by the number of the operation that they hit.
    faults: BTreeMap<u64, Fault>,
    /// A fault for the next operation whose path contains this string.
    path_fault: Option<(String, Fault)>,
    full: bool,
    /// The size of the disk in bytes.
    capacity: u64,
    powered: bool,
    faulted: bool,
    /// The number of restarts. File handles from before a restart are invalid.
    boot: u64,
    trace: Vec<String>,
}

/// Whether an operation needs disk space, and so can fail with ENOSPC.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SpaceNeed {
    Needed,
    /// An earlier write reserved the space, so `set_full` has no effect. An injected `Fault::Full` still has.
    Reserved,
    NotNeeded,
}

/// The lock on a path. Dropping it unlocks the path.
#[derive(Debug)]
pub(super) struct LockGuard {
    disk: SimulatedDisk,
    path: PathBuf,
    boot: u64,
}

impl fmt::Debug for SimulatedDisk {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("SimulatedDisk")
    }
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        let mut state = self.disk.0.lock();
        // A restart releases all locks. A guard from before it must not release a lock that was taken since.
        if state.locks.get(&self.path) == Some(&self.boot) {
            state.locks.remove(&self.path);
        }
    }
}

impl SimulatedDisk {
    /// A new, empty disk.
    pub fn new(seed: u64) -> SimulatedDisk {
        SimulatedDisk(
            Arc::new(Mutex::new(State {
                random: SeededRandom::new(seed),
                tree: DirectoryTree::default(),
                files: BTreeMap::new(),
                next_id: ROOT + 1,
                locks: BTreeMap::new(),
                operations: 0,
                faults: BTreeMap::new(),
                path_fault: None,
                full: false,
                capacity: DEFAULT_CAPACITY,
                powered: true,
                faulted: false,
                boot: 0,
                trace: Vec::new(),
            })),
            Arc::default(),
            Arc::default(),
        )
    }

    /// The file system on this disk.
    pub fn disk(&self) -> Disk {
        // `None` means that no directory is watched.
        Disk(Kind::Simulated(self.clone()), None)
    }

    /// The number of mutating operations so far: create, write, fsync, rename, truncate and remove.
    pub fn operations(&self) -> u64 {
        self.0.lock().operations
    }

    /// Injects a fault after `count` more operations. 0 selects the next one.
    pub fn fail_after(&self, count: u64, fault: Fault) {
        let mut state = self.0.lock();
        let operation = state.operations + count;
        state.faults.insert(operation, fault);
    }

    /// Injects a fault into the next operation with `part` in its path, regardless of operations on other paths.
    pub fn fail_next_on(&self, part: &str, fault: Fault) {
        self.0.lock().path_fault = Some((part.to_owned(), fault));
    }

    /// Cancels all scheduled faults.
    pub fn clear_faults(&self) {
        let mut state = self.0.lock();
        state.faults.clear();
        state.path_fault = None;
    }

    /// While `full` is set, every operation that needs disk space fails with ENOSPC.
    pub fn set_full(&self, full: bool) {
        self.0.lock().full = full;
    }

    /// Blocks file writes and directory fsyncs if the path contains `part`.
    pub fn block_writes_to(&self, part: &str) {
        self.1.close_for(part);
    }

    /// Unblocks writes.
    pub fn unblock_writes(&self) {
        self.1.open();
    }

    /// Blocks reads of open files whose path contains `part`, as if the bytes were not in the page cache.
    pub fn block_reads_of(&self, part: &str) {
        self.2.close_for(part);
    }

    /// Unblocks reads.
    pub fn unblock_reads(&self) {
        self.2.open();
    }

    /// The number of threads that are blocked in a read or write.
    pub fn blocked_threads(&self) -> usize {
        self.1.waiting() + self.2.waiting()
    }

    /// Sets the capacity for file data. Directory entries take no space.
    pub fn set_capacity(&self, bytes: u64) {
        self.0.lock().capacity = bytes;
    }

    /// Cuts the power if it is still on, and restarts the machine. Open files become invalid, locks are released, and
    /// unflushed changes may be lost.
    pub fn restore_power(&self) {
        let mut state = self.0.lock();
        let state = &mut *state;
        // One draw decides for the whole disk whether none, some or all of the unflushed changes are lost.
        let loss = Loss::draw(&state.random);
        state.tree.lose_power(&state.random, loss);
        for content in state.files.values_mut() {
            content.lose_power(&state.random, loss);
        }
        state.locks.clear();
        state.powered = true;
        state.boot += 1;
        state.trace.push(format!("restart {loss:?}"));
    }

    /// False after a fault has cut the power, until it is restored.
    pub fn is_powered(&self) -> bool {
        self.0.lock().powered
    }

    /// Whether any fault has been injected.
    pub fn faulted(&self) -> bool {
        self.0.lock().faulted
    }

    /// The operations so far, one per line.
    pub fn trace(&self) -> Vec<String> {
        self.0.lock().trace.clone()
    }

    /// Runs a mutating operation, and passes it the fault that is due, if any.
    /// `description` is the operation's line in the trace. `run` must apply the fault and return its error.
    fn operate<T>(
        &self,
        description: impl FnOnce() -> String,
        space_need: SpaceNeed,
        run: impl FnOnce(&mut State, Option<Fault>) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut state = self.0.lock();
        state.check_power()?;

        let number = state.operations;
        state.operations += 1;
        let description = description();

        // The description contains the operation's paths.
        let path_fault =
            state.path_fault.take_if(|(part, _)| description.contains(part.as_str())).map(|(_, fault)| fault);
        let mut fault = state.faults.remove(&number).or(path_fault);
        if fault == Some(Fault::Full) && space_need == SpaceNeed::NotNeeded {
            fault = None;
        }
        if fault.is_none() && space_need == SpaceNeed::Needed && state.full {
            fault = Some(Fault::Full);
        }

        state.faulted |= fault.is_some();
        state.trace.push(match fault {
            None => description,
            Some(fault) => format!("{description} {fault:?}"),
        });
        if fault == Some(Fault::PowerCut) {
            state.powered = false;
        }

        run(&mut state, fault)
    }

    /// Like `operate`, for an atomic operation: after a fault it has no effect.
    fn operate_atomically<T>(
        &self,
        description: impl FnOnce() -> String,
        space_need: SpaceNeed,
        run: impl FnOnce(&mut State) -> io::Result<T>,
    ) -> io::Result<T> {
        self.operate(description, space_need, |state, fault| match fault {
            Some(fault) => Err(fault.error()),
            None => run(state),
        })
    }

    /// Runs a read-only operation. It fails while the power is off, but is not numbered and gets no injected fault.
    fn read_state<T>(&self, run: impl FnOnce(&State) -> io::Result<T>) -> io::Result<T> {
        let state = self.0.lock();
        state.check_power()?;
        run(&state)
    }

    /// Opens a file. Only creating one counts as a mutating operation.
    pub(super) fn open(&self, path: &Path, mode: Open) -> io::Result<SimulatedFile> {
        let found = self.read_state(|state| Ok((state.tree.find(path).ok(), state.boot)));
        let (found, boot) = found?;
        let id = match (found, mode) {
            (Some(_), Open::CreateNew) => return Err(io::ErrorKind::AlreadyExists.into()),
            (Some(id), _) => id,
            (None, Open::Read | Open::ReadWrite) => {
                return Err(io::Error::new(io::ErrorKind::NotFound, format!("{} does not exist", path.display())));
            }
            (None, Open::Create | Open::CreateNew) => self.operate_atomically(
                || format!("create {}", path.display()),
                SpaceNeed::Needed,
                |state| {
                    let (parent, name) = state.tree.parent(path)?;
                    let id = state.allocate_id();
                    state.tree.link(parent, name, id);
                    state.files.insert(id, Content::default());
                    Ok(id)
                },
            )?,
        };
        Ok(SimulatedFile { disk: self.clone(), id, path: path.to_owned(), boot })
    }

    pub(super) fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.read_state(|state| {
            let id = state.tree.find(path)?;
            Ok(state.files.get(&id).ok_or(io::ErrorKind::IsADirectory)?.bytes().to_vec())
        })
    }

    /// Takes the same steps as on a real disk, so that each of them can fail.
    pub(super) fn replace(&self, path: &Path, content: &[u8], durably: bool) -> io::Result<()> {
        let mut temporary = path.to_owned().into_os_string();
        temporary.push(".tmp");
        let temporary = PathBuf::from(temporary);
        let file = self.open(&temporary, Open::Create)?;
        // Truncate a temporary file that an earlier failure has left behind.
        if file.len()? > 0 {
            file.set_len(0)?;
        }
        file.write_all_at(&[IoSlice::new(content)], 0)?;
        if durably {
            file.sync_data()?;
        }
        self.rename(&temporary, path)?;
        match path.parent() {
            Some(parent) if durably => self.sync_dir(parent),
            _ => Ok(()),
        }
    }

    pub(super) fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        // `ancestors` lists the innermost directory first, so `pop` creates parents before their children.
        let mut missing: Vec<&Path> =
            path.ancestors().filter(|path| path.file_name().is_some() && !self.exists(path)).collect();
        while let Some(path) = missing.pop() {
            self.operate_atomically(
                || format!("create {}/", path.display()),
                SpaceNeed::Needed,
                |state| {
                    let (parent, name) = state.tree.parent(path)?;
                    let id = state.allocate_id();
                    state.tree.make_directory(parent, name, id);
                    Ok(())
                },
            )?;
        }
        Ok(())
    }

    /// The entries of a directory. Their modification time is always 0, because the disk has no clock.
    pub(super) fn list(&self, path: &Path) -> io::Result<Vec<(Entry, FileStamp)>> {
        self.read_state(|state| {
            let id = state.tree.find(path)?;
            Ok(state
                .tree
                .entries(id)
                .map(|(name, id)| (state.entry(name, id), FileStamp { id: id as u64, modified_ns: 0 }))
                .collect())
        })
    }

    /// Renames an entry within one directory.
    pub(super) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.operate_atomically(
            || format!("rename {} {}", from.display(), to.display()),
            SpaceNeed::Needed,
            |state| {
                // Fail if the source does not exist.
                state.tree.find(from)?;
                let (parent, old) = state.tree.parent(from)?;
                let (target, new) = state.tree.parent(to)?;
                // The tree records each change in a single directory, so it cannot simulate a move between two.
                if parent != target {
                    return Err(io::ErrorKind::CrossesDevices.into());
                }
                state.tree.rename(parent, old, new);
                Ok(())
            },
        )
    }

    pub(super) fn remove_file(&self, path: &Path) -> io::Result<()> {
        // A missing file fails here, without counting as a mutating operation.
        self.read_state(|state| state.tree.find(path).map(|_| ()))?;
        self.operate_atomically(
            || format!("remove {}", path.display()),
            SpaceNeed::NotNeeded,
            |state| {
                let (parent, name) = state.tree.parent(path)?;
                state.tree.unlink(parent, name);
                Ok(())
            },
        )
    }

    /// Removes the entries one by one, so that a fault can leave a part of them.
    pub(super) fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        for (entry, _) in self.list(path)? {
            let path = path.join(&entry.name);
            if entry.is_dir { self.remove_dir_all(&path)? } else { self.remove_file(&path)? }
        }
        // `remove_file` unlinks any entry, including the emptied directory.
        self.remove_file(path)
    }

    pub(super) fn sync_dir(&self, path: &Path) -> io::Result<()> {
        // Field 1 is the gate with which a test blocks writes.
        self.1.wait_until_open(path);
        self.operate_atomically(
            || format!("sync {}/", path.display()),
            SpaceNeed::NotNeeded,
            |state| {
                let id = state.tree.find(path)?;
                state.tree.sync(id);
                Ok(())
            },
        )
    }

    pub(super) fn boot_count(&self) -> u64 {
        self.0.lock().boot
    }

    pub(super) fn exists(&self, path: &Path) -> bool {
        self.read_state(|state| state.tree.find(path)).is_ok()
    }

    pub(super) fn free_space(&self) -> Space {
        let state = self.0.lock();
        Space { total: state.capacity, available: if state.full { 0 } else { state.available() } }
    }

    /// Returns `None` if the path is locked already. No file is created.
    pub(super) fn lock(&self, path: &Path) -> io::Result<Option<LockGuard>> {
        let mut state = self.0.lock();
        state.check_power()?;
        let boot = state.boot;
        if state.locks.contains_key(path) {
            return Ok(None);
        }
        state.locks.insert(path.to_owned(), boot);
        Ok(Some(LockGuard { disk: self.clone(), path: path.to_owned(), boot }))
    }
}

impl Fault {
    fn error(self) -> io::Error {
        match self {
            Fault::Io => io::Error::from_raw_os_error(EIO),
            Fault::Full => io::ErrorKind::StorageFull.into(),
            Fault::PowerCut => power_off_error(),
        }
    }
}

/// The error of an operation during a power cut, or on a file that was opened before one.
fn power_off_error() -> io::Error {
    io::Error::other("the power is off")
}

impl State {
    fn check_power(&self) -> io::Result<()> {
        if self.powered { Ok(()) } else { Err(power_off_error()) }
    }

    /// The capacity minus the lengths of all linked files. A deleted file takes no space, even while it is open.
    fn available(&self) -> u64 {
        let length = |id: Id| self.files.get(&id).map_or(0, |content| content.bytes().len() as u64);
        self.capacity.saturating_sub(self.tree.linked_ids().map(length).sum())
    }

    fn allocate_id(&mut self) -> Id {
        self.next_id += 1;
        self.next_id - 1
    }

    fn entry(&self, name: &str, id: Id) -> Entry {
        let length = self.files.get(&id).map_or(0, |content| content.bytes().len() as u64);
        Entry { name: name.to_owned(), is_dir: self.tree.is_directory(id), length }
    }

    /// The content of an open file. Fails for a handle from before a restart.
    fn content(&self, file: &SimulatedFile) -> io::Result<&Content> {
        self.files.get(&file.id).filter(|_| file.boot == self.boot).ok_or_else(power_off_error)
    }

    fn content_mut(&mut self, file: &SimulatedFile) -> io::Result<&mut Content> {
        let current = file.boot == self.boot;
        self.files.get_mut(&file.id).filter(|_| current).ok_or_else(power_off_error)
    }
}

#[cfg(test)]
mod tests;
