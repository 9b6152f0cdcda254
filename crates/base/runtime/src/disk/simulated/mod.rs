//! A disk that remembers what was synced, for tests of what a crash leaves behind.
//!
//! ```text
//!  write ─▶ seen by readers ──sync_data──▶ on the platter       power cut: of what was not synced, anything from nothing to
//!  rename ─▶ seen by readers ──sync_dir──▶ on the platter       everything is there, sector by sector, under the seed
//! ```
//!
//! Every operation that changes something has a number. Before the n-th one the power can be cut, or it can fail; the same seed and
//! the same operations end in the same bytes.

mod chance;
mod content;
mod file;
mod gate;
mod names;

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::{Disk, Entry, FileStamp, Kind, Open, Space};
use chance::{Chance, Loss};
use content::Content;
pub(super) use file::SimulatedFile;
use gate::Gate;
use names::{Id, Names, ROOT};

/// Linux's EIO: the device failed.
const EIO: i32 = 5;
/// What the disk holds where nothing else is said.
const TOTAL: u64 = 1 << 40;

/// What befalls an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The device fails (EIO). A write may have happened in part; what a sync was to write may be lost for good.
    Io,
    /// No space is left (ENOSPC). A write may have happened in part. Passes by an operation that needs no room.
    Full,
    /// The power goes: this operation and all later ones fail until [`SimulatedDisk::restore_power`].
    PowerCut,
}

/// The owner's side of a simulated disk; [`SimulatedDisk::disk`] is what the code under test gets. Clones are the same disk.
#[derive(Clone)]
pub struct SimulatedDisk(Arc<Mutex<State>>, /* writes */ Arc<Gate>, /* reads */ Arc<Gate>);

struct State {
    chance: Chance,
    names: Names,
    files: BTreeMap<Id, Content>,
    next_id: Id,
    /// Locked files, with the process that holds each.
    locks: BTreeMap<PathBuf, u64>,
    /// Operations so far.
    operations: u64,
    faults: BTreeMap<u64, Fault>,
    /// What befalls the next operation with this in its path.
    aimed: Option<(String, Fault)>,
    full: bool,
    /// Bytes that fit on it.
    capacity: u64,
    powered: bool,
    faulted: bool,
    /// Counts the starts: handles of an earlier one are dead.
    start: u64,
    trace: Vec<String>,
}

/// Whether an operation can find the disk full.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Room {
    Needed,
    /// Put aside by the write before; a file system that does not keep that promise fails with it.
    Promised,
    NotNeeded,
}

/// A held lock.
#[derive(Debug)]
pub(super) struct HeldLock {
    disk: SimulatedDisk,
    path: PathBuf,
    start: u64,
}

impl fmt::Debug for SimulatedDisk {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("SimulatedDisk")
    }
}

impl Drop for HeldLock {
    fn drop(&mut self) {
        let mut state = self.disk.0.lock();
        if state.locks.get(&self.path) == Some(&self.start) {
            state.locks.remove(&self.path);
        }
    }
}

impl SimulatedDisk {
    /// A new, empty disk.
    pub fn new(seed: u64) -> SimulatedDisk {
        SimulatedDisk(
            Arc::new(Mutex::new(State {
                chance: Chance::new(seed),
                names: Names::default(),
                files: BTreeMap::new(),
                next_id: ROOT + 1,
                locks: BTreeMap::new(),
                operations: 0,
                faults: BTreeMap::new(),
                aimed: None,
                full: false,
                capacity: TOTAL,
                powered: true,
                faulted: false,
                start: 0,
                trace: Vec::new(),
            })),
            Arc::default(),
            Arc::default(),
        )
    }

    /// The file system on it.
    pub fn disk(&self) -> Disk {
        Disk(Kind::Simulated(self.clone()), None)
    }

    /// Changing operations so far: create, write, sync, rename, cut, remove.
    pub fn operations(&self) -> u64 {
        self.0.lock().operations
    }

    /// This befalls the operation that is `count` operations away; 0 is the next one.
    pub fn fail_after(&self, count: u64, fault: Fault) {
        let mut state = self.0.lock();
        let operation = state.operations + count;
        state.faults.insert(operation, fault);
    }

    /// This befalls the next operation with `part` in its path, whatever other threads do before.
    pub fn fail_next_on(&self, part: &str, fault: Fault) {
        self.0.lock().aimed = Some((part.to_owned(), fault));
    }

    /// Nothing befalls any later operation.
    pub fn clear_faults(&self) {
        let mut state = self.0.lock();
        state.faults.clear();
        state.aimed = None;
    }

    /// Everything that needs room fails with ENOSPC as long as this holds.
    pub fn set_full(&self, full: bool) {
        self.0.lock().full = full;
    }

    /// Writes to open files and syncs of directories with this in their path wait, and so do their threads.
    pub fn hold_writes_to(&self, part: &str) {
        self.1.close_to(part);
    }

    /// Writes go on.
    pub fn let_writes_go(&self) {
        self.1.open();
    }

    /// Reads of open files with this in their path block, as if the bytes were not in the page cache.
    pub fn hold_reads_of(&self, part: &str) {
        self.2.close_to(part);
    }

    /// Reads continue.
    pub fn let_reads_go(&self) {
        self.2.open();
    }

    /// The number of threads that are blocked in a held read or write.
    pub fn blocked_threads(&self) -> usize {
        self.1.waiting() + self.2.waiting()
    }

    /// So many bytes of files fit on it from now on; names take no room.
    pub fn set_capacity(&self, bytes: u64) {
        self.0.lock().capacity = bytes;
    }

    /// Cuts the power, if it is not gone already, and starts the machine again: open files and locks are gone, and so is some of
    /// what was not synced.
    pub fn restore_power(&self) {
        let mut state = self.0.lock();
        let state = &mut *state;
        let loss = Loss::draw(&state.chance);
        state.names.lose_power(&state.chance, loss);
        for content in state.files.values_mut() {
            content.lose_power(&state.chance, loss);
        }
        state.locks.clear();
        state.powered = true;
        state.start += 1;
        state.trace.push(format!("restart {loss:?}"));
    }

    /// Has a fault cut the power?
    pub fn is_powered(&self) -> bool {
        self.0.lock().powered
    }

    /// Has a fault struck?
    pub fn faulted(&self) -> bool {
        self.0.lock().faulted
    }

    /// What was done so far, an operation a line.
    pub fn trace(&self) -> Vec<String> {
        self.0.lock().trace.clone()
    }

    /// Runs an operation that changes something.
    fn operate<T>(
        &self,
        what: impl FnOnce() -> String,
        room: Room,
        run: impl FnOnce(&mut State, Option<Fault>) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut state = self.0.lock();
        state.check_power()?;
        let number = state.operations;
        state.operations += 1;
        let what = what();
        let aimed = state.aimed.take_if(|(part, _)| what.contains(part.as_str())).map(|(_, fault)| fault);
        let mut fault = state.faults.remove(&number).or(aimed);
        if fault == Some(Fault::Full) && room == Room::NotNeeded {
            fault = None;
        }
        if fault.is_none() && room == Room::Needed && state.full {
            fault = Some(Fault::Full);
        }
        state.faulted |= fault.is_some();
        state.trace.push(match fault {
            None => what,
            Some(fault) => format!("{what} {fault:?}"),
        });
        if fault == Some(Fault::PowerCut) {
            state.powered = false;
        }
        run(&mut state, fault)
    }

    /// The same where a fault leaves nothing behind.
    fn operate_whole<T>(
        &self,
        what: impl FnOnce() -> String,
        room: Room,
        run: impl FnOnce(&mut State) -> io::Result<T>,
    ) -> io::Result<T> {
        self.operate(what, room, |state, fault| match fault {
            Some(fault) => Err(fault.error()),
            None => run(state),
        })
    }

    fn read_state<T>(&self, run: impl FnOnce(&State) -> io::Result<T>) -> io::Result<T> {
        let state = self.0.lock();
        state.check_power()?;
        run(&state)
    }

    pub(super) fn open(&self, path: &Path, how: Open) -> io::Result<SimulatedFile> {
        let found = self.read_state(|state| Ok((state.names.find(path).ok(), state.start)));
        let (found, start) = found?;
        let id = match (found, how) {
            (Some(_), Open::CreateNew) => return Err(io::ErrorKind::AlreadyExists.into()),
            (Some(id), _) => id,
            (None, Open::Read | Open::ReadWrite) => {
                return Err(io::Error::new(io::ErrorKind::NotFound, format!("{} does not exist", path.display())));
            }
            (None, Open::Create | Open::CreateNew) => self.operate_whole(
                || format!("create {}", path.display()),
                Room::Needed,
                |state| {
                    let (parent, name) = state.names.parent(path)?;
                    let id = state.take_id();
                    state.names.link(parent, name, id);
                    state.files.insert(id, Content::default());
                    Ok(id)
                },
            )?,
        };
        Ok(SimulatedFile { disk: self.clone(), id, path: path.to_owned(), start })
    }

    pub(super) fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.read_state(|state| {
            let id = state.names.find(path)?;
            Ok(state.files.get(&id).ok_or(io::ErrorKind::IsADirectory)?.bytes().to_vec())
        })
    }

    /// In the steps that a process takes on a real disk, so that each can fail.
    pub(super) fn replace(&self, path: &Path, content: &[u8], durably: bool) -> io::Result<()> {
        let mut temporary = path.to_owned().into_os_string();
        temporary.push(".tmp");
        let temporary = PathBuf::from(temporary);
        let file = self.open(&temporary, Open::Create)?;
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
        let mut missing: Vec<&Path> =
            path.ancestors().filter(|path| path.file_name().is_some() && !self.exists(path)).collect();
        while let Some(path) = missing.pop() {
            self.operate_whole(
                || format!("create {}/", path.display()),
                Room::Needed,
                |state| {
                    let (parent, name) = state.names.parent(path)?;
                    let id = state.take_id();
                    state.names.make_directory(parent, name, id);
                    Ok(())
                },
            )?;
        }
        Ok(())
    }

    pub(super) fn list(&self, path: &Path) -> io::Result<Vec<(Entry, FileStamp)>> {
        self.read_state(|state| {
            let id = state.names.find(path)?;
            Ok(state
                .names
                .entries(id)
                .map(|(name, id)| (state.entry(name, id), FileStamp { id: id as u64, modified_ns: 0 }))
                .collect())
        })
    }

    pub(super) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.operate_whole(
            || format!("rename {} {}", from.display(), to.display()),
            Room::Needed,
            |state| {
                state.names.find(from)?;
                let ((parent, old), (target, new)) = (state.names.parent(from)?, state.names.parent(to)?);
                if parent != target {
                    return Err(io::ErrorKind::CrossesDevices.into());
                }
                state.names.rename(parent, old, new);
                Ok(())
            },
        )
    }

    pub(super) fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.read_state(|state| state.names.find(path).map(|_| ()))?;
        self.operate_whole(
            || format!("remove {}", path.display()),
            Room::NotNeeded,
            |state| {
                let (parent, name) = state.names.parent(path)?;
                state.names.unlink(parent, name);
                Ok(())
            },
        )
    }

    pub(super) fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        for (entry, _) in self.list(path)? {
            let path = path.join(&entry.name);
            if entry.is_dir { self.remove_dir_all(&path)? } else { self.remove_file(&path)? }
        }
        self.remove_file(path)
    }

    pub(super) fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.1.pass(path);
        self.operate_whole(
            || format!("sync {}/", path.display()),
            Room::NotNeeded,
            |state| {
                let id = state.names.find(path)?;
                state.names.sync(id);
                Ok(())
            },
        )
    }

    pub(super) fn starts(&self) -> u64 {
        self.0.lock().start
    }

    pub(super) fn exists(&self, path: &Path) -> bool {
        self.read_state(|state| state.names.find(path)).is_ok()
    }

    pub(super) fn free_space(&self) -> Space {
        let state = self.0.lock();
        Space { total: state.capacity, available: if state.full { 0 } else { state.available() } }
    }

    pub(super) fn lock(&self, path: &Path) -> io::Result<Option<HeldLock>> {
        let mut state = self.0.lock();
        state.check_power()?;
        let start = state.start;
        if state.locks.contains_key(path) {
            return Ok(None);
        }
        state.locks.insert(path.to_owned(), start);
        Ok(Some(HeldLock { disk: self.clone(), path: path.to_owned(), start }))
    }
}

impl Fault {
    fn error(self) -> io::Error {
        match self {
            Fault::Io => io::Error::from_raw_os_error(EIO),
            Fault::Full => io::ErrorKind::StorageFull.into(),
            Fault::PowerCut => dead(),
        }
    }
}

/// What a process gets that outlives its machine.
fn dead() -> io::Error {
    io::Error::other("the power is off")
}

impl State {
    fn check_power(&self) -> io::Result<()> {
        if self.powered { Ok(()) } else { Err(dead()) }
    }

    fn available(&self) -> u64 {
        let length = |id: Id| self.files.get(&id).map_or(0, |content| content.bytes().len() as u64);
        self.capacity.saturating_sub(self.names.named().map(length).sum())
    }

    fn take_id(&mut self) -> Id {
        self.next_id += 1;
        self.next_id - 1
    }

    fn entry(&self, name: &str, id: Id) -> Entry {
        let length = self.files.get(&id).map_or(0, |content| content.bytes().len() as u64);
        Entry { name: name.to_owned(), is_dir: self.names.is_directory(id), length }
    }

    fn content(&self, file: &SimulatedFile) -> io::Result<&Content> {
        self.files.get(&file.id).filter(|_| file.start == self.start).ok_or_else(dead)
    }

    fn content_mut(&mut self, file: &SimulatedFile) -> io::Result<&mut Content> {
        let current = file.start == self.start;
        self.files.get_mut(&file.id).filter(|_| current).ok_or_else(dead)
    }
}

#[cfg(test)]
mod tests;
