//! Finds the Kafka files at or below a path.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use runtime::Disk;
use storage::inspect::{FileKind, relies_on_journal};
use terminal::exit::Failure;

/// How many levels of subdirectories are searched below a path.
const MAX_DEPTH: usize = 3;

/// The Kafka files at or below these paths, in the order of the paths, and sorted by name within a directory.
/// A Kafka file is one whose name `FileKind::of` recognizes, such as a segment, an index or a checkpoint. Any other
/// file is skipped in a directory, and is an error if it is named explicitly.
pub(super) fn find(paths: &[PathBuf]) -> Result<Vec<(PathBuf, FileKind)>, Failure> {
    let disk = Disk::os();
    let mut files = Vec::new();
    for path in paths {
        if path.is_dir() {
            walk(&disk, path, 0, &mut files)?;
            continue;
        }
        if !path.exists() {
            return Err(Failure::new(format!("{} does not exist", path.display())));
        }
        let kind = FileKind::of(path).ok_or_else(|| {
            Failure::new(format!(
                "{} does not have a Kafka file name; specify a segment or a directory",
                path.display()
            ))
        })?;
        files.push((path.clone(), kind));
    }

    warn_of_journal(&disk, &files);
    match files.is_empty() {
        true => {
            Err(Failure::new("no Kafka files were found: specify a log directory, a partition directory or a file"))
        }
        false => Ok(files),
    }
}

/// Warns once if a segment may lack records that are in the journal: the write-ahead log of its log directory, which
/// the node replays at its start.
fn warn_of_journal(disk: &Disk, files: &[(PathBuf, FileKind)]) {
    let segments = files.iter().filter(|(_, kind)| *kind == FileKind::Log);
    let partitions: BTreeSet<&Path> = segments.filter_map(|(path, _)| path.parent()).collect();
    if let Some(partition) = partitions.into_iter().find(|partition| relies_on_journal(disk, partition)) {
        terminal::warn(&format!(
            "the node of {} is running or did not stop cleanly; after a power failure, the newest records may be only \
             in its journal until you start the node",
            partition.display()
        ));
    }
}

/// Appends the Kafka files at or below `directory` to `files`, and skips other files. `depth` is 0 for the user's path.
fn walk(disk: &Disk, directory: &Path, depth: usize, files: &mut Vec<(PathBuf, FileKind)>) -> Result<(), Failure> {
    let entries = disk.list(directory).map_err(|error| {
        Failure::new(format!("cannot read {}: {error}; check its permissions", directory.display()))
    })?;
    let mut names: Vec<PathBuf> = entries.into_iter().map(|entry| directory.join(entry.name)).collect();
    names.sort();
    for path in names {
        if path.is_dir() {
            if depth < MAX_DEPTH {
                walk(disk, &path, depth + 1, files)?;
            }
        } else if let Some(kind) = FileKind::of(&path) {
            files.push((path, kind));
        }
    }
    Ok(())
}

/// The topic of a segment, from its directory: `orders` for `…/orders-0/….log`.
pub(crate) fn topic_of(path: &Path) -> Option<String> {
    // A file may be named from within its directory.
    let path = std::path::absolute(path).ok()?;
    let directory = path.parent()?.file_name()?.to_str()?;
    // A directory that waits for its removal is called <topic>-<partition>.<id>-delete, and a stray ends in -stray.
    let directory = directory
        .rsplit_once('.')
        .filter(|(_, rest)| rest.ends_with("-delete") || rest.ends_with("-stray"))
        .map_or(directory, |(name, _)| name);
    directory.rsplit_once('-').map(|(topic, _)| topic.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_are_known_by_their_directories() {
        assert_eq!(topic_of(Path::new("/d/orders-0/00000000000000000000.log")).as_deref(), Some("orders"));
        assert_eq!(topic_of(Path::new("/d/__cluster_metadata-0/x.log")).as_deref(), Some("__cluster_metadata"));
        assert_eq!(topic_of(Path::new("/d/a.b-1.0f-stray/x.log")).as_deref(), Some("a.b"));
        assert_eq!(topic_of(Path::new("/d/a-b-12/x.log")).as_deref(), Some("a-b"));
    }
}
