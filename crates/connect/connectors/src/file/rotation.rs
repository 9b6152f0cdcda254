//! Finds the file that the source was reading, after a log rotation has renamed or copied it while the task was down.

use std::path::{Path, PathBuf};

use connect_api::FileAccess;
use tokio::fs::File;

use super::FILE;
use super::head::Head;

pub(super) struct Rotated {
    pub file: File,
    pub head: Head,
    /// A file from a further rotation, which has lines between this file's and the present one's.
    pub later: Option<PathBuf>,
}

/// Looks beside `path` among the names that contain its stem, such as `app.log.1` or `app-2026-01-31.log` for
/// `app.log`. Returns `None` unless exactly one of them has the `fingerprint` and reaches the `position`.
pub(super) async fn find(path: &Path, fingerprint: &str, position: u64, files: &dyn FileAccess) -> Option<Rotated> {
    let stem = path.file_stem()?.to_str()?;
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut entries = tokio::fs::read_dir(directory).await.ok()?;
    let mut found = None;
    let mut others = Vec::new();

    while let Some(entry) = entries.next_entry().await.ok()? {
        let name = entry.file_name();
        if Some(&*name) == path.file_name() || !name.to_string_lossy().contains(stem) {
            continue;
        }
        let Some(metadata) = entry.metadata().await.ok().filter(|metadata| metadata.is_file()) else { continue };
        let modified = metadata.modified().ok()?;
        let opened = if metadata.len() >= position { open(&entry.path(), files).await } else { None };
        match opened.filter(|(_, head)| head.starts_with(fingerprint)) {
            Some(_) if found.is_some() => return None,
            Some((file, head)) => found = Some((file, head, modified, numberless(&name.to_string_lossy()))),
            None if metadata.len() > 0 => others.push((entry.path(), modified, numberless(&name.to_string_lossy()))),
            None => {}
        }
    }

    let (file, head, modified, pattern) = found?;
    // Another log, such as `app-errors.log`, has another pattern.
    let later = others.into_iter().find(|(_, time, other)| *time >= modified && *other == pattern);
    Some(Rotated { file, head, later: later.map(|(path, ..)| path) })
}

/// Opens a file if the worker allows it, and reads its start.
async fn open(path: &Path, files: &dyn FileAccess) -> Option<(File, Head)> {
    let mut file = File::open(files.resolve(FILE, path.to_str()?).ok()?).await.ok()?;
    let head = Head::read(&mut file, 0).await.ok()?;
    Some((file, head))
}

/// The name without its counter or date, which is the same for all rotated files of one log.
fn numberless(name: &str) -> String {
    name.replace(|letter: char| letter.is_ascii_digit(), "")
}
