//! An in-memory disk, for tests and for brokers without persistence.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};

use super::{Entry, FileStamp, Open};

#[derive(Debug, Default)]
pub(super) struct MemoryDisk {
    namespace: Mutex<Namespace>,
    locks: Arc<Mutex<BTreeSet<PathBuf>>>,
}

#[derive(Debug, Default)]
struct Namespace {
    files: BTreeMap<PathBuf, Arc<MemoryFile>>,
    directories: BTreeSet<PathBuf>,
    /// Numbers the files. The number serves as a file's inode number.
    files_created: u64,
}

#[derive(Debug)]
pub(super) struct MemoryFile {
    id: u64,
    content: RwLock<Vec<u8>>,
}

/// The lock on a path. Dropping it unlocks the path.
#[derive(Debug)]
pub(super) struct LockGuard {
    path: PathBuf,
    locks: Arc<Mutex<BTreeSet<PathBuf>>>,
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        self.locks.lock().remove(&self.path);
    }
}

fn not_found(path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("{} does not exist", path.display()))
}

impl MemoryDisk {
    pub(super) fn open(&self, path: &Path, mode: Open) -> io::Result<Arc<MemoryFile>> {
        let mut namespace = self.namespace.lock();
        match (namespace.files.get(path), mode) {
            (Some(_), Open::CreateNew) => Err(io::ErrorKind::AlreadyExists.into()),
            (Some(file), _) => Ok(file.clone()),
            (None, Open::Read | Open::ReadWrite) => Err(not_found(path)),
            (None, Open::Create | Open::CreateNew) => {
                namespace.require_parent(path)?;
                Ok(namespace.create(path, Vec::new()))
            }
        }
    }

    pub(super) fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let namespace = self.namespace.lock();
        Ok(namespace.files.get(path).ok_or_else(|| not_found(path))?.content.read().clone())
    }

    pub(super) fn write(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        let mut namespace = self.namespace.lock();
        namespace.require_parent(path)?;
        namespace.create(path, content.to_vec());
        Ok(())
    }

    pub(super) fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut namespace = self.namespace.lock();
        for directory in path.ancestors() {
            namespace.directories.insert(directory.to_owned());
        }
        Ok(())
    }

    /// The direct children of a directory, each with a stamp that changes when the file is replaced.
    pub(super) fn list(&self, path: &Path) -> io::Result<Vec<(Entry, FileStamp)>> {
        let namespace = self.namespace.lock();
        if !namespace.directories.contains(path) {
            return Err(not_found(path));
        }
        // Returns `None` for the directory itself and for deeper descendants.
        let entry = |child: &Path, is_dir: bool, length: u64, id: u64| {
            let name = child.file_name().filter(|_| child.parent() == Some(path))?.to_str()?.to_owned();
            Some((Entry { name, is_dir, length }, FileStamp { id, modified_ns: 0 }))
        };
        // Paths are ordered by component, so everything below a directory follows it without a gap.
        let directories = namespace.directories.range(path.to_owned()..).take_while(|child| child.starts_with(path));
        let files = namespace.files.range(path.to_owned()..).take_while(|(child, _)| child.starts_with(path));
        // A directory has the length 0 and no id.
        let directories = directories.filter_map(|child| entry(child, true, 0, 0));
        Ok(directories.chain(files.filter_map(|(child, file)| entry(child, false, file.len(), file.id))).collect())
    }

    /// Renames a file or a directory. A file replaces one that has the new name. A directory's new path is not checked:
    /// its parent need not exist, and an existing directory is merged with it.
    pub(super) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut namespace = self.namespace.lock();
        if let Some(file) = namespace.files.get(from).cloned() {
            namespace.require_parent(to)?;
            namespace.files.remove(from);
            namespace.files.insert(to.to_owned(), file);
            return Ok(());
        }

        if !namespace.directories.contains(from) {
            return Err(not_found(from));
        }
        // Renaming a directory changes the path of everything below it.
        let moved = |path: &Path| path.strip_prefix(from).ok().map(|rest| to.join(rest));
        let namespace = &mut *namespace;
        namespace.files = std::mem::take(&mut namespace.files)
            .into_iter()
            .map(|(path, file)| (moved(&path).unwrap_or(path), file))
            .collect();
        namespace.directories =
            std::mem::take(&mut namespace.directories).into_iter().map(|path| moved(&path).unwrap_or(path)).collect();
        Ok(())
    }

    pub(super) fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.namespace.lock().files.remove(path).map(|_| ()).ok_or_else(|| not_found(path))
    }

    pub(super) fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut namespace = self.namespace.lock();
        if !namespace.directories.contains(path) {
            return Err(not_found(path));
        }
        namespace.files.retain(|file, _| !file.starts_with(path));
        namespace.directories.retain(|directory| !directory.starts_with(path));
        Ok(())
    }

    pub(super) fn exists(&self, path: &Path) -> bool {
        let namespace = self.namespace.lock();
        namespace.files.contains_key(path) || namespace.directories.contains(path)
    }

    /// Returns `None` if the path is locked already. No file is created.
    pub(super) fn lock(&self, path: &Path) -> io::Result<Option<LockGuard>> {
        let is_acquired = self.locks.lock().insert(path.to_owned());
        Ok(is_acquired.then(|| LockGuard { path: path.to_owned(), locks: self.locks.clone() }))
    }
}

impl Namespace {
    fn create(&mut self, path: &Path, content: Vec<u8>) -> Arc<MemoryFile> {
        self.files_created += 1;
        let file = Arc::new(MemoryFile { id: self.files_created, content: RwLock::new(content) });
        self.files.insert(path.to_owned(), file.clone());
        file
    }

    fn require_parent(&self, path: &Path) -> io::Result<()> {
        match path.parent() {
            Some(parent) if !self.directories.contains(parent) => Err(not_found(parent)),
            _ => Ok(()),
        }
    }
}

impl MemoryFile {
    /// Returns the number of bytes read, which is 0 at or beyond the end of the file.
    pub(super) fn read_at(&self, buffer: &mut [u8], offset: u64) -> usize {
        let content = self.content.read();
        let Some(rest) = usize::try_from(offset).ok().and_then(|offset| content.get(offset..)) else { return 0 };
        let count = rest.len().min(buffer.len());
        buffer[..count].copy_from_slice(&rest[..count]);
        count
    }

    pub(super) fn write_all_at(&self, pieces: &[IoSlice<'_>], offset: u64) {
        let mut content = self.content.write();
        let mut position = offset as usize;
        // A write beyond the end leaves a gap of zeros, as in a sparse file.
        if content.len() < position {
            content.resize(position, 0);
        }
        for piece in pieces {
            // The start of the piece overwrites existing bytes, and the rest extends the file.
            let overlap = (content.len() - position).min(piece.len());
            content[position..position + overlap].copy_from_slice(&piece[..overlap]);
            content.extend_from_slice(&piece[overlap..]);
            position += piece.len();
        }
    }

    pub(super) fn set_len(&self, length: u64) {
        self.content.write().resize(length as usize, 0);
    }

    pub(super) fn len(&self) -> u64 {
        self.content.read().len() as u64
    }
}
