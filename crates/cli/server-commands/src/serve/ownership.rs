//! Finds files in the log directories that the node cannot use because another user owns them, as after a start as root.
#![expect(clippy::disallowed_methods, reason = "runtime::Disk does not know who owns a file")]

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use config::{Settings, shell_word};
use rustix::fs::Access;
use rustix::process::{getegid, geteuid};

use super::roles;

/// The number of files that a message names. The others are counted.
const MAX_NAMED_FILES: usize = 5;

/// One message for each log directory with such files. This looks at every file, so a start calls it only after a failure.
pub(super) fn problems(settings: &Settings) -> Vec<String> {
    let user = geteuid().as_raw();
    let group = getegid().as_raw();
    // Another owner alone is no problem: a Kubernetes volume belongs to root, and is writable for the pod's group.
    let is_foreign = |path: &Path, owner: u32| {
        owner != user && rustix::fs::access(path, Access::READ_OK | Access::WRITE_OK) == Err(rustix::io::Errno::ACCESS)
    };

    let directories = roles::directories(settings).into_iter().filter_map(|path| std::path::absolute(path).ok());
    directories.filter_map(|directory| problem(&directory, (user, group), &is_foreign)).collect()
}

/// The message for one log directory, or `None` if the node can use all files in it. `is_foreign` takes a path and its
/// owner, and is true if the node cannot use it. `user` and `group` are the node's ids, for the `chown` command.
fn problem(directory: &Path, (user, group): (u32, u32), is_foreign: &dyn Fn(&Path, u32) -> bool) -> Option<String> {
    // The message must name the real directory, because `chown -R` does not follow a symbolic link that it is given.
    // A directory that cannot be resolved, such as a missing one, gives no message.
    let directory = directory.canonicalize().ok()?;

    let mut named = Vec::new();
    let mut count = 0_usize;
    let mut is_only_root = true;
    let mut pending = vec![directory.clone()];
    while let Some(path) = pending.pop() {
        let Ok(metadata) = path.symlink_metadata() else { continue };
        // `is_foreign` tests the access to a link's target, but the owner here is the link's. So links are skipped.
        if !metadata.is_symlink() && is_foreign(&path, metadata.uid()) {
            count += 1;
            is_only_root &= metadata.uid() == 0;
            if named.len() < MAX_NAMED_FILES {
                named.push(path.display().to_string());
            }
        }
        if metadata.is_dir() {
            // The stack is popped from its end, so reversing the entries visits them in sorted order.
            pending.extend(entries(&path).into_iter().rev());
        }
    }
    if count == 0 {
        return None;
    }

    let owner = if is_only_root { "root" } else { "another user" };
    let others = if count > named.len() { format!(" and {} more", count - named.len()) } else { String::new() };
    Some(format!(
        "{owner} owns files that this node cannot write, as after a start by that user: {}{others}; to return them, run \
         `chown -R {user}:{group} {}` as root",
        named.join(", "),
        shell_word(&directory.display().to_string())
    ))
}

/// The sorted entries of a directory, without `lost+found`, which always belongs to root.
fn entries(directory: &Path) -> Vec<PathBuf> {
    let listed = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> =
        listed.map(|entry| entry.path()).filter(|path| !path.ends_with("lost+found")).collect();
    paths.sort();
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_names_the_first_files_and_the_whole_command() {
        let temporary = tempfile::tempdir().unwrap();
        let data = temporary.path().canonicalize().unwrap().join("my data");
        for directory in ["orders-0", "lost+found"] {
            std::fs::create_dir_all(data.join(directory)).unwrap();
            for number in 0..7 {
                std::fs::write(data.join(format!("{directory}/{number}.log")), "").unwrap();
            }
        }
        assert_eq!(problem(&data, (7, 8), &|_, _| false), None);

        let message = problem(&data, (7, 8), &|path, _| path.is_file()).unwrap();
        assert!(message.contains(&format!(": {}/orders-0/0.log, ", data.display())), "{message}");
        assert!(message.contains("orders-0/4.log and 2 more;"), "{message}");
        assert!(message.contains(&format!("`chown -R 7:8 '{}'`", data.display())), "{message}");
    }
}
