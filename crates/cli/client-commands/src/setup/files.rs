//! Reads and writes files that contain keys. A file or a new directory appears whole or not at all.
#![expect(clippy::disallowed_methods, reason = "runtime::Disk has no owners and no modes")]

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use runtime::Disk;
use terminal::exit::Failure;

/// The contents of the files of one directory, by name.
pub(super) type Files = BTreeMap<String, Vec<u8>>;

/// Who may read a file. Its owner always may.
#[derive(Clone, Copy, Debug)]
pub(super) enum Readers {
    Owner,
    Group(u32),
    All,
}

/// The failure of an operation on a path.
pub(super) fn cannot(action: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::new(format!("cannot {action} {}: {error}", path.display()))
}

/// Whether a name is that of a visible file, and needs no quotes in a message.
pub(super) fn is_plain_name(name: &str) -> bool {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || "._-".contains(character);
    !name.is_empty() && !name.starts_with(['.', '-']) && name.chars().all(is_allowed)
}

pub(super) fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    terminal::input::bytes(path, config::MAX_FILE_BYTES)
}

pub(super) fn read_text(path: &Path) -> Result<String, Failure> {
    String::from_utf8(read(path)?).map_err(|_| Failure::new(format!("{} is not UTF-8", path.display())))
}

/// `None` only if the file does not exist. Any other error is a failure.
pub(super) fn read_if_present(path: &Path) -> Result<Option<Vec<u8>>, Failure> {
    match Disk::os().read_bounded(path, config::MAX_FILE_BYTES) {
        Ok(content) => Ok(Some(content)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(cannot("read", path, &error)),
    }
}

/// The sorted names in a directory, without hidden files and editors' backups. A missing directory has none.
pub(super) fn names(directory: &Path) -> Result<Vec<String>, Failure> {
    let entries = match std::fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        listed => listed.map_err(|error| cannot("list", directory, &error))?,
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry.map_err(|error| cannot("list", directory, &error))?;
        names.push(entry.file_name().to_string_lossy().into_owned());
    }
    names.retain(|name| !name.starts_with('.') && !name.ends_with('~'));
    names.sort();
    Ok(names)
}

/// Reads the files that `names` lists. Fails for a subdirectory, or for a name that is not plain.
pub(super) fn read_all(directory: &Path) -> Result<Files, Failure> {
    let mut files = Files::new();
    for name in names(directory)? {
        let path = directory.join(&name);
        if !is_plain_name(&name) || path.is_dir() {
            return Err(Failure::new(format!(
                "{} cannot be deployed: it must be a file whose name has only letters, digits, '.', '_' and '-'",
                path.display()
            )));
        }
        files.insert(name, read(&path)?);
    }
    Ok(files)
}

/// Creates a directory and its missing parents, for their owner alone.
pub(super) fn create_private_directory(path: &Path) -> Result<(), Failure> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(|error| cannot("create", path, &error))
}

/// Creates or replaces a file in one step, and flushes it to disk.
pub(super) fn write(path: &Path, content: &[u8], readers: Readers) -> Result<(), Failure> {
    let staged = stage(path, content, readers)?;
    rename(&staged, path)
}

/// Writes the next version of a file beside it under a hidden name, and flushes it to disk. Returns that path, which
/// the caller passes to `rename`. The hidden name is always the same, so the caller must hold a lock that keeps other
/// commands from writing this file.
pub(super) fn stage(path: &Path, content: &[u8], readers: Readers) -> Result<PathBuf, Failure> {
    let staged = staging_path(path);
    // A killed command may have left one behind.
    remove(&staged)?;

    let write = || {
        // The file is private from its creation on, and gets further readers only when it is complete.
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&staged)?;
        file.write_all(content)?;
        match readers {
            Readers::Owner => {}
            Readers::Group(group) => {
                std::os::unix::fs::fchown(&file, None, Some(group))?;
                file.set_permissions(Permissions::from_mode(0o640))?;
            }
            Readers::All => file.set_permissions(Permissions::from_mode(0o644))?,
        }
        file.sync_all()
    };
    write().map_err(|error| cannot("write", path, &error))?;
    Ok(staged)
}

/// Creates a directory with these files, whose names may contain subdirectories. The caller must hold a lock.
pub(super) fn create_directory_with(path: &Path, files: &Files) -> Result<(), Failure> {
    let staged = staging_path(path);
    // A killed command may have left one behind.
    if staged.exists() {
        std::fs::remove_dir_all(&staged).map_err(|error| cannot("remove", &staged, &error))?;
    }
    for (name, content) in files {
        let file = staged.join(name);
        create_private_directory(file.parent().unwrap_or(&staged))?;
        write(&file, content, Readers::Owner)?;
    }
    rename(&staged, path)
}

fn staging_path(path: &Path) -> PathBuf {
    path.with_file_name(format!(".{}.new", path.file_name().unwrap_or_default().to_string_lossy()))
}

/// Renames within a directory, and fsyncs it.
pub(super) fn rename(from: &Path, to: &Path) -> Result<(), Failure> {
    std::fs::rename(from, to)
        .and_then(|()| File::open(to.parent().unwrap_or(to))?.sync_all())
        .map_err(|error| cannot("write", to, &error))
}

/// Removes a file if it exists.
pub(super) fn remove(path: &Path) -> Result<(), Failure> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(cannot("remove", path, &error)),
        _ => Ok(()),
    }
}

/// Locks a file until the result is dropped or the process ends. It waits for another holder.
pub(super) fn lock(path: &Path) -> Result<File, Failure> {
    let opened = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path);
    let file = opened.map_err(|error| cannot("open", path, &error))?;
    // The first attempt does not block, so that the note appears only if there is a wait.
    if file.try_lock().is_err() {
        terminal::note(&format!("waiting for another command, which has locked {}", path.display()));
        file.lock().map_err(|error| cannot("lock", path, &error))?;
    }
    Ok(file)
}
