//! `SimulatedFile`: reads, writes and fsyncs, and the partial effect of each after a fault.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use super::tree::Id;
use super::{Fault, SimulatedDisk, SpaceNeed, State, power_off_error};

/// An open file.
#[derive(Debug)]
pub(crate) struct SimulatedFile {
    pub(super) disk: SimulatedDisk,
    pub(super) id: Id,
    /// The path that was used to open it.
    pub(super) path: PathBuf,
    /// The disk's restart count when the file was opened. After another restart, the handle is invalid.
    pub(super) boot: u64,
}

impl SimulatedFile {
    /// Whether a test blocks reads of this file, as if its bytes were not in the page cache.
    pub(crate) fn is_cold(&self) -> bool {
        self.disk.2.is_closed_for(&self.path)
    }

    pub(crate) fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        // Field 2 is the gate with which a test blocks reads.
        self.disk.2.wait_until_open(&self.path);
        self.disk.read_state(|state| {
            let content = state.content(self)?.bytes();
            let rest = usize::try_from(offset).ok().and_then(|offset| content.get(offset..)).unwrap_or_default();
            let count = rest.len().min(buffer.len());
            buffer[..count].copy_from_slice(&rest[..count]);
            Ok(count)
        })
    }

    /// Writes the pieces contiguously. After a fault, or on a full disk, it writes a random prefix of them and fails.
    /// The bytes are visible at once, and durable only after `sync_data`.
    pub(crate) fn write_all_at(&self, pieces: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        // Field 1 is the gate with which a test blocks writes.
        self.disk.1.wait_until_open(&self.path);
        let mut bytes = Vec::new();
        for piece in pieces.iter() {
            bytes.extend_from_slice(piece);
        }

        let length = bytes.len();
        let description = || format!("write {} bytes at {offset} of {}", length, self.path.display());
        // `operate` numbers and traces the operation, and passes the fault that a test has scheduled for it, if any.
        // With `SpaceNeed::Needed`, it also passes `Fault::Full` while a test has marked the disk as full.
        self.disk.operate(description, SpaceNeed::Needed, |state, fault| {
            let growth = (offset + length as u64).saturating_sub(state.content(self)?.bytes().len() as u64);
            // Without such a fault, the write still fails if the file would outgrow the free space.
            let fault = fault.or((growth > state.available()).then_some(Fault::Full));
            if fault.is_some() {
                let done = state.random.below(bytes.len() as u64 + 1) as usize;
                bytes.truncate(done);
            }
            state.content_mut(self)?.write(offset, &bytes);
            fault.map_or(Ok(()), |fault| Err(fault.error()))
        })
    }

    /// Truncates the file or extends it with zeros. A fault leaves it unchanged.
    pub(crate) fn set_len(&self, length: u64) -> io::Result<()> {
        let space_need = if length > self.len()? { SpaceNeed::Needed } else { SpaceNeed::NotNeeded };
        self.disk.operate_atomically(
            || format!("cut {} to {length}", self.path.display()),
            space_need,
            |state| {
                if length.saturating_sub(state.content(self)?.bytes().len() as u64) > state.available() {
                    return Err(Fault::Full.error());
                }
                state.content_mut(self)?.set_len(length);
                Ok(())
            },
        )
    }

    /// Makes the file's pending changes durable, unless a fault is injected.
    pub(crate) fn sync_data(&self) -> io::Result<()> {
        // The writes have reserved the space, so a full disk does not fail an fsync. An injected `Fault::Full` still
        // does.
        self.disk.operate(
            || format!("sync {}", self.path.display()),
            SpaceNeed::Reserved,
            |state, fault| {
                let Some(fault) = fault else {
                    state.content_mut(self)?.sync();
                    return Ok(());
                };
                // A failed fsync persists some changes and drops the others for good. After a power cut they stay
                // pending, and the restart decides which of them survive.
                if fault != Fault::PowerCut {
                    let State { files, random, .. } = state;
                    files.get_mut(&self.id).ok_or_else(power_off_error)?.fail_sync(random);
                }
                Err(fault.error())
            },
        )
    }

    /// The id and the length, if the file was opened below `directory` and no directory entry refers to it any more.
    pub(crate) fn deleted_in(&self, directory: &Path) -> Option<(u64, u64)> {
        // Field 0 is the disk's state.
        let is_linked = self.disk.0.lock().tree.linked_ids().any(|id| id == self.id);
        let length = self.len().ok()?;
        (self.path.starts_with(directory) && !is_linked).then_some((self.id as u64, length))
    }

    pub(crate) fn len(&self) -> io::Result<u64> {
        self.disk.read_state(|state| Ok(state.content(self)?.bytes().len() as u64))
    }
}
